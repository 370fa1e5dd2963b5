package consumer

import (
	"fmt"
	"slices"
	"time"

	"commitsend/internal/metrichook"
	"commitsend/internal/source"
	"commitsend/internal/store"
)

const (
	// The backoff during a handler's outage, where the database cannot choose it.
	minOutagePause = time.Second
	maxOutagePause = 30 * time.Second
	// A longer delay than longDelay is logged. One over maxDelay is probably a timestamp.
	longDelay = 24 * time.Hour
	maxDelay  = 365 * longDelay
	// A message of an unknown type waits for a newer process until it is this old.
	deployDuration = 15 * time.Minute
)

// failed decides what happens to the jobs that a handler has seen and that did not commit.
func (s *state) failed(claimed []*job, failure *store.Failure) {
	for _, j := range claimed {
		if j.suspectedCommit = nil; failure.Ticket != "" && !failure.Intact {
			j.suspectedCommit = failure
		}
	}
	if len(claimed) == 1 {
		s.activity.count(claimed[0], false)
	}
	unknownType := s.OnUnknownType == RetryUnknown && isUnknownType(failure.Err)
	if unknownType {
		s.warnOfUnknownType(failure.Err)
	}
	s.store.NoteRefusal(failure.Err)
	conflict := store.IsConflict(failure.Err) && !source.IsPermanent(failure.Err)
	age := time.Since(claimed[0].Message.Time)
	switch postponement := source.PostponementOf(failure.Err); {
	case s.transactions.Err() != nil:
		// Shutdown has cancelled the handler, and the messages are delivered again.
	case failure.Ended:
		for _, j := range claimed {
			j.deferral = &store.Deferral{Err: failure.Err, Ticket: failure.Ticket}
		}
	case postponement != nil:
		s.postpone(claimed, failure, s.boundDelay(claimed[0], postponement))
	case conflict && s.Isolation != 0:
		s.postpone(claimed, failure, &source.Postponement{Delay: source.OutageBackoff(1)})
	case conflict && len(claimed) == 1 && claimed[0].Attempts+1 >= s.MaxAttempts:
		// Another transaction is no reason for a dead letter.
		s.postpone(claimed, failure, &source.Postponement{Delay: s.backoff(claimed[0])})
	case unknownType && len(claimed) > 1:
		split(claimed)
	case unknownType && age.Abs() <= deployDuration:
		s.warnRarely("unknown event type; the message waits for a newer process, and no attempt is used",
			"id", claimed[0].Message.ID, "error", failure.Err)
		delay := min(max(age/4, minOutagePause), maxOutagePause)
		s.postpone(claimed, failure, &source.Postponement{Delay: delay, ForOthers: true})
	case s.withoutTransaction && slices.ContainsFunc(claimed, (*job).isRevoked),
		!s.probeForWorker(s.transactions):
		for _, j := range claimed {
			s.Logger.Warn(fmt.Sprintf("message %s used no attempt", j.Message.ID), "error", failure.Err)
			j.wait()
		}
	case len(claimed) > 1:
		s.Logger.Warn("batch failed; its messages are tried in smaller batches",
			"messages", len(claimed), "error", failure.Err)
		split(claimed)
	default:
		j := claimed[0]
		j.deferral = &store.Deferral{Err: failure.Err, Ticket: failure.Ticket}
		if unknownType || !source.IsPermanent(failure.Err) {
			j.deferral.Retry = s.backoff(j)
		}
	}
}

func split(jobs []*job) {
	for _, j := range jobs {
		j.limit, j.split = max(len(jobs)/2, 1), true
	}
}

func (s *state) backoff(j *job) time.Duration {
	return source.Backoff(j.Attempts+1, s.InitialBackoff, s.MaxBackoff)
}

// stall makes jobs wait after an error that no handler has caused.
func (s *state) stall(jobs []*job, err error) {
	if s.transactions.Err() == nil && !store.IsConflict(err) {
		s.Logger.Warn("cannot start a transaction; no attempt is used", "id", jobs[0].Message.ID, "error", err)
	}
	waitAll(jobs)
	s.probeForWorker(s.running)
}

// postpone makes jobs wait without using an attempt.
func (s *state) postpone(jobs []*job, failure *store.Failure, p *source.Postponement) {
	if p.Outage {
		s.warnRarely("the handler reported that a service is unavailable; no attempt is used",
			"error", failure.Err)
	}
	deferral := s.store.Postponed(failure, p)
	for _, j := range jobs {
		if j.deferral = deferral; deferral != nil {
			continue
		}
		s.metrics.Count(metrichook.Postponed, 1)
		if j.pause = p.Delay; p.Outage {
			j.pauses++
			j.pause = source.Backoff(j.pauses, minOutagePause, maxOutagePause)
		}
	}
}

// boundDelay replaces a delay that cannot be meant. The handler may reuse p, so that stays as it is.
func (s *state) boundDelay(j *job, p *source.Postponement) *source.Postponement {
	if p.Delay > maxDelay {
		s.warnRarely("the handler asked for a retry after more than 365 days; the delay is MaxBackoff "+
			"instead. Hint: pass RetryAfter a duration, and not a timestamp",
			"id", j.Message.ID, "delay", p.Delay, "max_backoff", s.MaxBackoff)
		return &source.Postponement{Err: p.Err, Delay: s.MaxBackoff}
	}
	if p.Delay > longDelay {
		s.warnRarely("the handler asked for a retry after more than a day; the message's key waits that long",
			"id", j.Message.ID, "delay", p.Delay)
	}
	return p
}
