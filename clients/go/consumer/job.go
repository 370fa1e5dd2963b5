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
	// owned ends when the broker will deliver the message again.
	owned       context.Context
	acknowledge func()
	// positional means that the id must still pass through inbox_identify.
	positional bool
	// limit is the size of the largest batch that the job may join.
	limit int
	// deferral, if set, is the job's only remaining step.
	deferral *store.Deferral
	// suspectedCommit is a failure during which the handler may have committed by itself.
	suspectedCommit *store.Failure
	// pauses counts the failures that used no attempt. pause is the wait after the last one.
	pauses int
	pause  time.Duration
	// finished removes the job from its lane. blocks removes the jobs after it too.
	finished, blocks bool
}

func (j *job) batchLimit() int {
	if j.deferral != nil {
		return 1
	}
	return j.limit
}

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
