package consumer

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"

	"commitsend/internal/source"
	"commitsend/internal/store"
	"commitsend/internal/tracehook"
)

// maxDisconnects is how often one message's transaction may lose its connection, without a reason
// from the server, before that uses attempts. A real outage also prevents new transactions, so it
// does not reach this number. A handler that breaks its own connection does.
const maxDisconnects = 5

func (r *runner[Tx]) work() {
	for {
		l, j := r.scheduler.next()
		if l == nil {
			return
		}
		switch {
		case j.Owned.Err() != nil:
			// The broker redelivers it. Later jobs of its partition or channel are revoked too.
			r.scheduler.advance(l)
		case r.attempt(j):
			j.Done()
			r.scheduler.advance(l)
		default:
			r.scheduler.pause(l, j, source.Backoff(max(j.failures, 1), r.MinBackoff, r.MaxBackoff))
		}
	}
}

// attempt runs the handler, and returns whether the message is finished: applied, a duplicate or
// dead-lettered.
func (r *runner[Tx]) attempt(j *job) bool {
	message := j.Message
	message.Attempt = j.failures + 1
	ctx := tracehook.Extract(r.transactions, message.Headers)
	handle := func(ctx context.Context, tx Tx) error { return r.call(ctx, tx, Message(message)) }

	var outcome store.Outcome
	var err error
	ran := r.persist(j.Owned, func() (store.Outcome, error) {
		outcome, err = store.Apply(ctx, r.inbox, r.Name, message.ID, handle)
		if outcome == store.Disconnected {
			if j.disconnects++; j.disconnects > maxDisconnects {
				outcome = store.Failed
			}
		}
		return outcome, err
	})
	if !ran {
		return false
	}
	if outcome != store.Failed {
		return true
	}
	if ctx.Err() != nil || j.Owned.Err() != nil {
		// Shutdown cancelled the handler, or the message has a new owner.
		return false
	}

	j.failures++
	log := r.Logger.With(
		"id", message.ID, "topic", message.Topic, "attempt", message.Attempt, "error", err)
	if j.failures < r.MaxAttempts && !errors.As(err, new(permanentError)) {
		log.Warn("handler failed; the message will be retried")
		return false
	}
	stored := r.persist(j.Owned, func() (store.Outcome, error) {
		return store.DeadLetter(ctx, r.inbox, r.Name, message, err)
	})
	if stored {
		log.Error("message dead-lettered")
	}
	return stored
}

// call runs the handler, and converts a panic to an error.
func (r *runner[Tx]) call(ctx context.Context, tx Tx, message Message) (err error) {
	defer func() {
		if value := recover(); value != nil {
			r.Logger.Error("handler panicked", "id", message.ID, "stack", string(debug.Stack()))
			err = fmt.Errorf("handler panicked: %v", value)
		}
	}()
	return r.handler(ctx, tx, message)
}

// persist repeats a transaction while the database is unavailable. It keeps the worker meanwhile,
// which limits the connection attempts. It returns false at shutdown or if owned ends first.
func (r *runner[Tx]) persist(owned context.Context, transact func() (store.Outcome, error)) bool {
	for failures := 1; ; failures++ {
		outcome, err := transact()
		switch outcome {
		case store.Misconfigured:
			r.fail(err)
			return false
		case store.Unavailable, store.Disconnected:
			if r.running.Err() != nil {
				return false
			}
			r.Logger.Warn("database unavailable; no retry attempt is used", "error", err)
			if !source.Sleep(r.running, source.OutageBackoff(failures)) || owned.Err() != nil {
				return false
			}
		default:
			return true
		}
	}
}
