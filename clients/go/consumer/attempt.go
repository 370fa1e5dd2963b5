package consumer

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"commitsend/internal/store"
)

// A claim or a commit may take as long as a handler, because it can wait for another process's
// handler. It always gets this long.
const minStatementTimeout = time.Minute

// attempt runs one transaction for jobs. Afterwards each is finished, has a deferral, or stays in
// its lane to be tried again.
func (s *state) attempt(jobs []*job) {
	if jobs[0].Alone {
		s.attempts.Lock()
		defer s.attempts.Unlock()
	} else {
		s.attempts.RLock()
		defer s.attempts.RUnlock()
	}
	if s.running.Err() != nil {
		return
	}
	claim, err := s.claim(jobs)
	if err != nil {
		s.stall(jobs, err)
		s.probe(s.running)
		return
	}
	var claimed []*job
	for i, j := range jobs {
		if claim.Verdicts[i] == store.Apply {
			claimed = append(claimed, j)
		}
	}
	if failure := s.apply(claim, claimed); failure == nil {
		s.committed(jobs, claim.Verdicts)
	} else if len(claimed) == 0 {
		s.stall(jobs, failure.Err)
	} else {
		s.failed(claimed, failure)
	}
}

func (s *state) claim(jobs []*job) (*store.Attempt, error) {
	ctx, cancel := s.statementContext()
	defer cancel()
	records := make([]*store.Record, len(jobs))
	var positional []*store.Record
	for i, j := range jobs {
		if records[i] = &j.Record; j.positional {
			positional = append(positional, &j.Record)
		}
	}
	if len(positional) > 0 {
		if err := s.store.Identify(ctx, positional); err != nil {
			return nil, err
		}
		for _, j := range jobs {
			if j.positional {
				j.positional, j.Reference = false, store.Reference(s.Name, j.Message)
			}
		}
	}
	alone := jobs[0].Alone
	started := alone || s.careful.Load()
	if started {
		if err := s.store.Start(ctx, records, alone); err != nil {
			return nil, err
		}
	}
	return s.store.Claim(ctx, records, started, s.HandlerTimeout)
}

func (s *state) statementContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(s.transactions, max(s.HandlerTimeout, minStatementTimeout))
}

// apply runs the handler, if it has any message, and ends the transaction.
func (s *state) apply(claim *store.Attempt, claimed []*job) *store.Failure {
	var err error
	if len(claimed) > 0 {
		messages := make([]Message, len(claimed))
		for i, j := range claimed {
			messages[i] = Message(j.Message)
			messages[i].Attempt = j.Attempts + 1
		}
		err = s.call("handler", func(ctx context.Context) error {
			return s.handler(ctx, claim.Native(), messages)
		})
		if _, ok := err.(interruption); ok {
			return claim.Abandon(err)
		}
	}
	ctx, cancel := s.statementContext()
	defer cancel()
	return claim.Finish(ctx, err)
}

// interruption is the error of a function whose time has run out. It may still be running.
type interruption struct{ error }

// call runs the user's code within the handler's timeout, and converts a panic to an error.
func (s *state) call(name string, function func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(s.transactions, s.HandlerTimeout)
	defer cancel()
	result := make(chan error, 1)
	go func() {
		err := errors.New("its goroutine exited")
		defer func() {
			if value := recover(); value != nil {
				s.Logger.Error(name+" panicked", "stack", string(debug.Stack()))
				err = fmt.Errorf("%s panicked: %v", name, value)
			}
			result <- err
		}()
		err = function(ctx)
	}()
	select {
	case err := <-result:
		if err == nil || ctx.Err() == nil {
			return err
		}
	case <-ctx.Done():
	}
	if s.transactions.Err() != nil {
		return interruption{fmt.Errorf("shutdown cancelled the %s", name)}
	}
	return interruption{fmt.Errorf("the %s exceeded its timeout of %v", name, s.HandlerTimeout)}
}
