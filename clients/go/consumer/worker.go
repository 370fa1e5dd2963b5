package consumer

import (
	"slices"
	"time"

	"commitsend/internal/metrichook"
	"commitsend/internal/store"
)

// work runs batches until shutdown.
func (s *state) work() {
	for s.awaitDatabase() {
		if b := s.scheduler.next(); b != nil {
			s.scheduler.release(b, s.process(b))
		}
	}
}

// process returns the time that the batch took, or 0 if no handler ran.
func (s *state) process(b *batch) time.Duration {
	began := time.Now()
	jobs := make([]*job, 0, b.size)
	for _, run := range b.runs {
		for _, j := range run.jobs {
			// A revoked job comes again, with the later ones of its key. A failure needs no lease.
			if j.finished = j.isRevoked() && !(j.Deferred && b.requeues); !j.finished {
				jobs = append(jobs, j)
			}
		}
	}
	if err := s.identify(jobs); err != nil {
		s.stall(jobs, err)
		return 0
	}
	ran := len(jobs) > 0 && !b.requeues && !deferOverdue(jobs, began) && s.attempt(jobs, b.class)
	s.drainOrSpill(b)
	for _, run := range b.runs {
		s.deferAll(run.jobs)
	}
	if !ran {
		return 0
	}
	return time.Since(began)
}

// deferOverdue sends a batch to the queue if the broker has waited too long for one of its jobs.
func deferOverdue(jobs []*job, now time.Time) bool {
	if !slices.ContainsFunc(jobs, func(j *job) bool { return j.isOverdue(now) }) ||
		slices.ContainsFunc(jobs, func(j *job) bool { return j.suspectedCommit != nil }) {
		return false
	}
	for _, j := range jobs {
		j.deferral = &store.Deferral{}
	}
	return true
}

// identify settles the ids that are derived from a position in Kafka.
func (s *state) identify(jobs []*job) error {
	var positional []*job
	for _, j := range jobs {
		if j.positional {
			positional = append(positional, j)
		}
	}
	if len(positional) == 0 {
		return nil
	}
	err := s.connections.with(s.transactions, func() error {
		return s.store.Identify(s.transactions, recordsOf(positional))
	})
	if err == nil {
		for _, j := range positional {
			j.positional, j.Reference = false, store.Reference(s.Name, j.Message)
		}
	}
	return err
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
			j.deferral, j.behindQueue = &store.Deferral{}, !j.Deferred
			continue
		case repeated && j.suspectedCommit != nil:
			j.deferral = s.store.Suspected(j.suspectedCommit, s.backoff(j))
			continue
		case verdicts[i] == store.Apply:
			s.activity.count(j, true)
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
		j.blocks = j.Deferred && !verdicts[i].Advances()
	}
	if applied > 0 {
		s.metrics.Count(metrichook.Applied, applied)
		s.metrics.Lag(max(time.Since(oldest), 0))
	}
	if duplicates > 0 {
		s.metrics.Count(metrichook.Duplicates, duplicates)
	}
}
