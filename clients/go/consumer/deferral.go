package consumer

import (
	"context"
	"time"

	"commitsend/internal/metrichook"
	"commitsend/internal/source"
	"commitsend/internal/store"
)

const (
	unavailableLogInterval = 10 * time.Second
	// The backoff during a handler's outage, where the database cannot choose it.
	minOutagePause = time.Second
	maxOutagePause = 30 * time.Second
)

// postpone makes jobs wait without using an attempt. On an older schema, they wait in memory.
func (s *state) postpone(jobs []*job, failure *store.Failure, p *source.Postponement) {
	if p.Outage {
		s.logUnavailable(failure.Err)
	}
	if s.store.HasQueue {
		for _, j := range jobs {
			j.deferral = &store.Deferral{Err: failure.Err, Ticket: failure.Ticket, Postponement: p}
		}
		return
	}
	s.metrics.Count(metrichook.Postponed, int64(len(jobs)))
	for _, j := range jobs {
		if j.pause = p.Delay; p.Outage {
			j.pauses++
			j.pause = source.Backoff(j.pauses, minOutagePause, maxOutagePause)
		}
	}
}

func (s *state) logUnavailable(err error) {
	now, last := time.Now(), s.unavailableLogged.Load()
	if (last == nil || now.Sub(*last) >= unavailableLogInterval) && s.unavailableLogged.CompareAndSwap(last, &now) {
		s.Logger.Warn("the handler reported that a service is unavailable; no attempt is used", "error", err)
	}
}

// deferAll stores the deferrals of one lane's jobs. It stops at one that must be repeated.
func (s *state) deferAll(jobs []*job) {
	for _, j := range jobs {
		if !j.finished && j.deferral != nil && !s.deferJob(j) {
			j.wait()
			return
		}
	}
}

// deferJob returns whether the database has taken the job over.
func (s *state) deferJob(j *job) bool {
	result, err := s.store.Defer(s.transactions, &j.Record, *j.deferral)
	log := s.Logger.With("id", j.Message.ID, "topic", j.Message.Topic)
	if err != nil {
		log.Warn("cannot defer the message", "error", err)
		s.probe(s.running)
		return false
	}
	if result.Outcome == store.OutcomeFull {
		if j.pauses == 0 {
			log.Warn("handler failed while MaxPending messages are retrying; the message waits in memory",
				"error", j.deferral.Err)
		}
		return false
	}
	j.finish()
	switch result.Outcome {
	case store.OutcomeWaiting:
		j.blocks = j.Deferred
		if p := j.deferral.Postponement; p != nil {
			s.metrics.Count(metrichook.Postponed, 1)
			if !p.Outage {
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
		return s.OnDeadLetter.HandleDeadLetter(ctx, letter)
	})
	if err != nil {
		s.Logger.Error("dead-letter callback failed", "id", letter.Message.ID, "error", err)
	}
}
