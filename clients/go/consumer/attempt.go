package consumer

import (
	"context"
	"fmt"
	"time"

	"commitsend/internal/store"
)

// A claim or a commit may take as long as a handler, because it can wait for another process's
// handler. It always gets this long.
const minStatementTimeout = time.Minute

// The search for a message that kills the process logs each suspect limit once in this time.
const searchLogInterval = 15 * time.Minute

// The jobs of a paused consumer check this often whether it is resumed.
const resumePoll = 500 * time.Millisecond

// attempt runs the handler once for jobs. Afterwards each is finished, has a deferral, or stays in
// its lane to be tried again. It returns whether the handler ran.
func (s *state) attempt(jobs []*job, c class) bool {
	recorded := c.alone || c.suspectLimit > 0 || s.careful.Load()
	switch {
	case s.activity.isPaused():
		for _, j := range jobs {
			j.pause = resumePoll
		}
		return false
	case s.running.Err() != nil || recorded && !s.record(jobs, c):
		return false
	case s.withoutTransaction:
		return s.attemptWithoutTransaction(jobs, recorded)
	}
	return s.attemptInTransaction(jobs, recorded)
}

// record notes the attempt, and returns whether it may begin.
func (s *state) record(jobs []*job, c class) bool {
	limits, err := s.records.call(s.transactions, s.connections, c, recordsOf(jobs),
		func(records []*store.Record) ([]int, error) {
			return s.store.Record(s.transactions, records, c.suspectLimit, c.alone)
		})
	if err != nil {
		s.stall(jobs, err)
		return false
	}
	for i, limit := range limits {
		if jobs[i].suspectLimit = limit; limit > 0 && s.mayLog(limit, searchLogInterval) {
			s.Logger.Warn(fmt.Sprintf("a process crashed while it ran messages; to find the cause, "+
				"at most %d of these suspects run at a time", limit))
		}
	}
	return limits == nil
}

func (s *state) attemptInTransaction(jobs []*job, recorded bool) bool {
	ctx, cancel := s.statementContext()
	claim, err := s.store.Claim(ctx, recordsOf(jobs), recorded, s.HandlerTimeout, s.Isolation)
	cancel()
	if err != nil {
		s.stall(jobs, err)
		return false
	}
	claimed := toApply(jobs, claim.Verdicts)
	if len(claimed) > 0 {
		messages, end := messagesOf(claimed), s.activity.start(claimed)
		err = s.call("handler", func(ctx context.Context) error {
			ctx = store.WithHandled(ctx, messages...)
			tx := s.handlerTx(ctx, claim.Native())
			return s.handler(store.WithTx(ctx, tx), tx, messages)
		})
		end()
	}
	if failure := s.finish(claim, err); failure == nil {
		s.committed(jobs, claim.Verdicts)
	} else if len(claimed) == 0 {
		s.stall(jobs, failure.Err)
	} else {
		s.failed(claimed, failure)
	}
	return len(claimed) > 0
}

// finish ends a transaction according to the result of the user's code.
func (s *state) finish(claim *store.Attempt, result error) *store.Failure {
	if cut, ok := result.(interruption); ok {
		return claim.Abandon(result, cut.returned)
	}
	ctx, cancel := s.statementContext()
	defer cancel()
	return claim.Finish(ctx, result)
}

func (s *state) statementContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(s.transactions, max(s.HandlerTimeout, minStatementTimeout))
}
