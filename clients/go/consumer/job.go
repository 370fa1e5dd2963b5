package consumer

import (
	"context"
	"time"

	"commitsend/internal/source"
	"commitsend/internal/store"
)

// job is a message from the broker or from the queue. Only the worker that holds its lane changes it.
type job struct {
	store.Record
	// owned ends when the broker will deliver the message again, or the lease that it needs is lost.
	owned       context.Context
	acknowledge func()
	// startBy, unless it is zero, is when a broker's job that has not started moves to the queue.
	startBy time.Time
	// positional means that the id must still pass through inbox_identify.
	positional bool
	// limit is the size of the largest batch that the job may join.
	limit int
	// split means that a failed batch has lowered limit.
	split bool
	// suspectLimit, unless it is 0, is how many messages with this limit may run at a time.
	suspectLimit int
	// contested means that a closing transaction could not claim the job's batch.
	contested bool
	// behindQueue means that the last verdict for a broker's job was to defer it. drainingSince is
	// when it began to wait in memory instead.
	behindQueue   bool
	drainingSince time.Time
	// deferral, if set, is the job's only remaining step.
	deferral *store.Deferral
	// suspectedCommit is a failure during which the handler may have committed by itself.
	suspectedCommit *store.Failure
	// pauses counts the failures that used no attempt. pause is the wait after the last one.
	pauses int
	pause  time.Duration
	// spent is its share of the last handler's time.
	spent time.Duration
	// finished removes the job from its lane. blocks removes the jobs after it too.
	finished, blocks bool
}

// class is what the jobs of a batch have in common.
type class struct {
	deferred, alone, requeues bool
	suspectLimit              int
}

func (j *job) class() class {
	if j.deferral != nil {
		return class{requeues: true}
	}
	return class{deferred: j.Deferred, alone: j.Alone, suspectLimit: j.suspectLimit}
}

func (j *job) batchLimit() int {
	switch {
	case j.deferral == nil:
		return j.limit
	case j.onlyMoves():
		return maxRequeued
	}
	return 1
}

// onlyMoves reports whether the job goes from the broker to the queue without having failed.
func (j *job) onlyMoves() bool {
	return !j.finished && !j.Deferred && j.deferral != nil && j.deferral.Err == nil
}

// mustStay reports whether the job has made progress that another fetch would lose.
func (j *job) mustStay() bool {
	return j.deferral != nil || j.suspectedCommit != nil || j.split || j.contested || j.Alone
}

func (j *job) isOverdue(now time.Time) bool { return !j.startBy.IsZero() && now.After(j.startBy) }

func (j *job) isRevoked() bool { return j.owned.Err() != nil }

func (j *job) wait() {
	j.pauses++
	j.pause = source.OutageBackoff(j.pauses)
}

func (j *job) finish() {
	j.finished = true
	if j.acknowledge != nil {
		j.acknowledge()
	}
}

func recordsOf(jobs []*job) []*store.Record {
	records := make([]*store.Record, len(jobs))
	for i, j := range jobs {
		records[i] = &j.Record
	}
	return records
}

func messagesOf(jobs []*job) []Message {
	messages := make([]Message, len(jobs))
	for i, j := range jobs {
		messages[i] = Message(j.Message)
		messages[i].Attempt = j.Attempts + 1
	}
	return messages
}

// toApply returns the jobs whose handler must run.
func toApply(jobs []*job, verdicts []store.Verdict) (chosen []*job) {
	for i, j := range jobs {
		if verdicts[i] == store.Apply {
			chosen = append(chosen, j)
		}
	}
	return chosen
}

func waitAll(jobs []*job) {
	for _, j := range jobs {
		j.wait()
	}
}
