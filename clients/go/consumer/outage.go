package consumer

import (
	"context"
	"errors"

	"commitsend/internal/metrichook"
	"commitsend/internal/source"
	"commitsend/internal/store"
)

// probe reports whether the database works.
func (s *state) probe(ctx context.Context) bool {
	_, err := s.store.Probe(ctx)
	return ctx.Err() == nil && s.observe(err)
}

// probeForWorker is probe for workers, of which hundreds may fail at once.
func (s *state) probeForWorker(ctx context.Context) bool {
	_, err := s.probes.call(ctx, s.connections, ctx, nil, func([]*store.Record) ([]struct{}, error) {
		if !s.probe(ctx) {
			return nil, errors.New("the probe failed")
		}
		return nil, nil
	})
	return err == nil
}

// observe records the result of a step that fails only if the database is unavailable or is not
// set up. It returns whether the step succeeded.
func (s *state) observe(err error) bool {
	switch {
	case err == nil:
		if s.Health.databaseDown.Swap(false) {
			s.Logger.Info("database available again")
		}
	case store.IsMisconfigured(err):
		s.fail(err)
	default:
		if !s.Health.databaseDown.Swap(true) {
			s.metrics.Count(metrichook.InboxOutages, 1)
		}
		if !s.logExhaustion(err) {
			s.Logger.Warn("database unavailable", "error", err)
		}
	}
	return err == nil
}

// retryUntilDone repeats a step until it succeeds. It returns false if shutdown starts first.
func (s *state) retryUntilDone(step func() error) bool {
	for failures := 1; s.running.Err() == nil; failures++ {
		err := step()
		if err != nil && s.running.Err() != nil {
			break
		}
		if s.observe(err) {
			return true
		}
		source.Sleep(s.running, source.OutageBackoff(failures))
	}
	return false
}

// check waits until the consumer can apply messages. It returns false if shutdown starts first.
func (s *state) check() bool {
	return s.retryUntilDone(func() error {
		warning, err := s.store.Probe(s.running)
		if warning != "" {
			s.Logger.Warn(warning)
		}
		return err
	})
}

// awaitDatabase waits out a known outage. It returns false once shutdown has started.
func (s *state) awaitDatabase() bool {
	if s.Health.databaseDown.Load() {
		s.recovery.Lock()
		defer s.recovery.Unlock()
		if s.Health.databaseDown.Load() {
			s.check()
		}
	}
	return s.running.Err() == nil
}
