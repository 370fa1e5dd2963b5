package consumer

import (
	"fmt"
	"time"

	"commitsend/internal/metrichook"
	"commitsend/internal/source"
	"commitsend/internal/store"
)

// work runs batches until shutdown.
func (s *state) work() {
	for s.awaitDatabase() {
		runs := s.scheduler.next()
		var jobs []*job
		for _, run := range runs {
			for _, j := range run.jobs {
				// The broker delivers a revoked job again, with the later ones of its partition or channel.
				if j.finished = j.owned.Err() != nil; !j.finished && j.deferral == nil {
					jobs = append(jobs, j)
				}
			}
		}
		if len(jobs) > 0 {
			s.attempt(jobs)
		}
		for _, run := range runs {
			s.deferAll(run.jobs)
		}
		// A lane that has run to its end may have more messages. A consumer without a broker polls
		// often enough.
		if drained, madeRoom := s.scheduler.release(runs); madeRoom || drained && s.hasBroker {
			s.pollNow.set()
		}
	}
}

// committed acts on the verdicts of a transaction that has committed.
func (s *state) committed(jobs []*job, verdicts []store.Verdict) {
	var applied, duplicates int64
	var oldest time.Time
	for i, j := range jobs {
		// A commit removes a deferred job's row, so that its next claim finds none.
		repeated := verdicts[i] == store.Duplicate || verdicts[i] == store.Waiting && j.Deferred
		switch {
		case verdicts[i] == store.Defer:
			j.deferral = &store.Deferral{}
			continue
		case repeated && j.suspectedCommit != nil:
			j.deferral = &store.Deferral{Err: j.suspectedCommit.Err, Retry: s.backoff(j), Ticket: j.suspectedCommit.Ticket}
			if s.store.HasQueue {
				// If the row is still there, the message has not failed alone.
				j.deferral.Postponement = &source.Postponement{}
			}
			continue
		case verdicts[i] == store.Apply:
			if applied++; applied == 1 || j.Message.Time.Before(oldest) {
				oldest = j.Message.Time
			}
		case !j.Deferred:
			duplicates++
		}
		if verdicts[i] == store.DeadLettered {
			s.Logger.Warn("skipped a message that was dead-lettered earlier",
				"id", j.Message.ID, "topic", j.Message.Topic)
		}
		j.finish()
		// Another process works on this lane, or the job was out of date.
		j.blocks = j.Deferred && verdicts[i] == store.Waiting
	}
	if applied > 0 {
		s.metrics.Count(metrichook.Applied, applied)
		s.metrics.Lag(max(time.Since(oldest), 0))
	}
	if duplicates > 0 {
		s.metrics.Count(metrichook.Duplicates, duplicates)
	}
}

// failed decides what happens to the jobs that a handler has seen and that did not commit.
func (s *state) failed(claimed []*job, failure *store.Failure) {
	for _, j := range claimed {
		if j.suspectedCommit = nil; failure.Ticket != "" && !failure.Intact {
			j.suspectedCommit = failure
		}
	}
	switch postponement := source.PostponementOf(failure.Err); {
	case s.transactions.Err() != nil:
		// Shutdown has cancelled the handler, and the messages are delivered again.
	case failure.Ended:
		for _, j := range claimed {
			j.deferral = &store.Deferral{Err: failure.Err, Ticket: failure.Ticket}
		}
	case postponement != nil:
		s.postpone(claimed, failure, postponement)
	case !s.probe(s.transactions):
		for _, j := range claimed {
			s.Logger.Warn(fmt.Sprintf("message %s used no attempt", j.Message.ID), "error", failure.Err)
			j.wait()
		}
	case len(claimed) > 1:
		s.Logger.Warn("batch failed; its messages are tried in smaller batches",
			"messages", len(claimed), "error", failure.Err)
		for _, j := range claimed {
			j.limit = (len(claimed) + 1) / 2
		}
	default:
		j := claimed[0]
		j.deferral = &store.Deferral{Err: failure.Err, Ticket: failure.Ticket}
		if !source.IsPermanent(failure.Err) {
			j.deferral.Retry = s.backoff(j)
		}
	}
}

func (s *state) backoff(j *job) time.Duration {
	return source.Backoff(j.Attempts+1, s.InitialBackoff, s.MaxBackoff)
}

// stall makes jobs wait after an error that no handler has caused.
func (s *state) stall(jobs []*job, err error) {
	if s.transactions.Err() == nil {
		s.Logger.Warn("cannot start a transaction; no attempt is used", "id", jobs[0].Message.ID, "error", err)
	}
	for _, j := range jobs {
		j.wait()
	}
}
