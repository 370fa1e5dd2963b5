package consumer

import (
	"cmp"
	"context"
	"slices"
	"time"

	"commitsend/internal/metrichook"
	"commitsend/internal/store"
)

const (
	// A broker's job waits in memory for its key's queued messages, with pauses in this range.
	minDrainPause = 10 * time.Millisecond
	maxDrainPause = 500 * time.Millisecond
	drainTimeout  = 5 * time.Second
	// maxRequeued is the most jobs that move to the queue in one transaction.
	maxRequeued = 64
)

// drainOrSpill decides about the broker's lanes whose key has queued messages. If those are about to
// be applied, the lane waits for that. A busy key would otherwise never leave the queue.
func (s *state) drainOrSpill(b *batch) {
	var runs []*laneRun
	var heads []*job
	for i, run := range b.runs {
		if at := slices.IndexFunc(run.jobs, func(j *job) bool { return j.behindQueue }); at >= 0 {
			runs, heads = append(runs, &b.runs[i]), append(heads, run.jobs[at])
		}
	}
	if len(runs) == 0 {
		return
	}
	var draining []bool
	// After an error the jobs move to the queue, which is always correct, and reports an outage.
	err := s.connections.with(s.transactions, func() (err error) {
		draining, err = s.store.Draining(s.transactions, recordsOf(heads))
		return err
	})
	for i, run := range runs {
		head := heads[i]
		head.drainingSince = cmp.Or(head.drainingSince, time.Now())
		waited := time.Since(head.drainingSince)
		if run.spills = err != nil || !draining[i] || waited >= drainTimeout; !run.spills {
			head.pause = min(waited+minDrainPause, maxDrainPause)
			s.pollNow()
		}
		for _, j := range run.jobs {
			if j.behindQueue && !run.spills {
				j.deferral = nil
			}
			j.behindQueue = false
		}
	}
}

// deferAll stores the deferrals of one lane's jobs. It stops at one that must be repeated.
func (s *state) deferAll(jobs []*job) {
	for len(jobs) > 0 {
		first, n := jobs[0], 1
		// After an error, each job needs its own outcome.
		if first.onlyMoves() && first.pauses == 0 {
			for n < min(len(jobs), maxRequeued) && jobs[n].onlyMoves() {
				n++
			}
		}
		if !first.finished && first.deferral != nil && !s.requeue(jobs[:n]) {
			jobs[slices.IndexFunc(jobs, func(j *job) bool { return !j.finished })].wait()
			return
		}
		jobs = jobs[n:]
	}
}

// requeue stores jobs that have the same deferral, and returns whether the database has taken them.
func (s *state) requeue(jobs []*job) bool {
	var results []store.Deferred
	err := s.connections.with(s.transactions, func() (err error) {
		results, err = s.store.DeferAll(s.transactions, recordsOf(jobs), *jobs[0].deferral)
		return err
	})
	if err != nil {
		s.Logger.Warn("cannot defer the message",
			"id", jobs[0].Message.ID, "topic", jobs[0].Message.Topic, "error", err)
		s.probeForWorker(s.running)
		return false
	}
	for i, j := range jobs {
		if !s.requeued(j, results[i]) {
			return false
		}
	}
	return true
}

// requeued acts on a deferral's outcome, and returns whether the job is finished.
func (s *state) requeued(j *job, result store.Deferred) bool {
	log := s.Logger.With("id", j.Message.ID, "topic", j.Message.Topic, "type", Message(j.Message).Type())
	if trace := store.TraceOf(j.deferral.Err); trace != "" {
		log = log.With("stack", trace)
	}
	if result.Outcome == store.OutcomeFull {
		if j.pauses == 0 {
			log.Warn("handler failed while MaxPending messages are retrying; the message waits in memory",
				"error", j.deferral.Err)
		}
		return false
	}
	j.finish()
	// Without a transaction, no claim would stop the lane's next handler if the key is held up.
	advanced := result.Outcome == store.OutcomeDead && s.OnDead == Skip
	j.blocks = j.Deferred && s.withoutTransaction && !advanced
	switch result.Outcome {
	case store.OutcomeWaiting:
		j.blocks = j.Deferred
		if p := j.deferral.Postponement; p != nil {
			s.metrics.Count(metrichook.Postponed, 1)
			if !p.Outage && !p.ForOthers {
				s.pollAfter(p.Delay)
			}
		} else if j.deferral.Err != nil {
			log.Warn("handler failed; the message will be retried",
				"attempt", result.Attempts, "error", j.deferral.Err)
			s.metrics.Count(metrichook.Retries, 1)
			s.pollAfter(j.deferral.Retry)
		}
	case store.OutcomeDead:
		log.Error("message dead-lettered", "attempt", result.Attempts, "error", result.Error)
		s.metrics.Count(metrichook.Dead, 1)
		s.reportDeadLetter(DeadLetter{Message(j.Message), result.Attempts, result.Error})
	case store.OutcomeDone:
		if !j.Deferred {
			s.metrics.Count(metrichook.Duplicates, 1)
		}
	}
	return true
}

func (s *state) reportDeadLetter(letter DeadLetter) {
	if s.OnDeadLetter == nil {
		return
	}
	letter.Message.Attempt = letter.Attempts
	err := s.call("dead-letter callback", func(ctx context.Context) error {
		return s.OnDeadLetter.HandleDeadLetter(store.WithHandled(ctx, letter.Message), letter)
	})
	if err != nil {
		s.Logger.Error("dead-letter callback failed", "id", letter.Message.ID, "error", err)
	}
}
