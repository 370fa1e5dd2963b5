package consumer

import (
	"context"
	"slices"

	"commitsend/internal/store"
)

// delivery is an attempt whose handler runs without a transaction. Its jobs are claimed afterwards,
// by the handler's closing transaction or else by complete.
type delivery struct {
	*state
	kind claimKind
	// jobs are those that the handler sees.
	jobs []*job
	// limit ends when the handler has returned or is abandoned.
	limit context.Context
	// closed receives the outcome of the closing transaction.
	closed chan outcome
}

// claimKind is what the jobs of one claim have in common.
type claimKind struct {
	deferred, recorded bool
	attempts           int
}

// outcome is the end of a delivery. One field is set.
type outcome struct {
	// verdicts are those of a claim that has committed.
	verdicts []store.Verdict
	failure  *store.Failure
	// unclaimed is an error for which the message is not to blame.
	unclaimed error
}

func (s *state) attemptWithoutTransaction(jobs []*job, recorded bool) bool {
	d := &delivery{state: s, kind: claimKind{jobs[0].Deferred, recorded, jobs[0].Attempts}}
	peeked, err := d.peek(jobs)
	switch {
	case err != nil:
		s.stall(jobs, err)
		return false
	case s.running.Err() != nil || slices.ContainsFunc(jobs, (*job).isRevoked):
		return false
	case d.kind.deferred && s.lease.age() > maxLeaseAge:
		waitAll(jobs)
		return false
	}
	var skipped []*job
	var reasons []store.Verdict
	for i, j := range jobs {
		if peeked[i] == store.Apply {
			d.jobs = append(d.jobs, j)
		} else {
			skipped, reasons = append(skipped, j), append(reasons, peeked[i])
		}
	}
	// A skipped job must not reach the queue before an earlier one of its key that has failed.
	if len(d.jobs) == 0 || d.settle(d.run()) {
		s.committed(skipped, reasons)
	}
	return len(d.jobs) > 0
}

// peek returns the verdicts that a claim would get. A job from the queue usually needs only its lease.
func (d *delivery) peek(jobs []*job) ([]store.Verdict, error) {
	inDoubt := func(j *job) bool { return j.contested || j.suspectedCommit != nil || j.pauses > 0 }
	if d.kind.deferred && !d.kind.recorded && !slices.ContainsFunc(jobs, inDoubt) {
		return slices.Repeat([]store.Verdict{store.Apply}, len(jobs)), nil
	}
	return d.peeks.call(d.transactions, d.connections, d.kind, recordsOf(jobs),
		func(records []*store.Record) ([]store.Verdict, error) {
			return d.store.Peek(d.transactions, records, d.kind.recorded)
		})
}

// run calls the handler, and claims the jobs unless it has done so or has failed.
func (d *delivery) run() outcome {
	d.closed = make(chan outcome, 1)
	closing, messages := store.NewClosing(d.transact), messagesOf(d.jobs)
	end := d.activity.start(d.jobs)
	err := d.call("handler", func(ctx context.Context) error {
		d.limit = ctx
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		for i, j := range d.jobs {
			if i == 0 || j.owned != d.jobs[i-1].owned {
				defer context.AfterFunc(j.owned, func() { cancel(ErrReassigned) })()
			}
		}
		return d.handler(store.WithHandled(ctx, messages...), closing, messages)
	})
	end()
	if !closing.Seal() {
		if err != nil {
			return outcome{failure: &store.Failure{Err: err}}
		}
		return d.complete()
	}
	result := <-d.closed
	if err != nil && result.verdicts != nil {
		d.Logger.Warn("the handler failed after its transaction had committed; the message is applied",
			"id", d.jobs[0].Message.ID, "error", err)
	} else if err != nil && result.failure != nil && !result.failure.Ended {
		// The handler may have classified the transaction's error.
		result.failure.Err = err
	}
	return result
}

// settle acts on the outcome, and returns whether a claim has committed.
func (d *delivery) settle(result outcome) bool {
	switch {
	case result.failure != nil:
		d.failed(d.jobs, result.failure)
	case result.unclaimed == ErrReassigned:
		for _, j := range d.jobs {
			if j.contested {
				j.wait()
			}
			j.contested = true
		}
	case result.unclaimed != nil:
		d.stall(d.jobs, result.unclaimed)
	default:
		d.committed(d.jobs, result.verdicts)
	}
	return result.verdicts != nil
}
