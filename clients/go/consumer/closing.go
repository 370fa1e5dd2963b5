package consumer

import (
	"context"
	"errors"
	"time"

	"commitsend/internal/store"
)

// A closing transaction tries this long to begin, so that a short outage does not repeat the handler.
const beginTimeout = 30 * time.Second

var errUnfinished = errors.New("the handler ended before its transaction. " +
	"Hint: wait for Delivery.Transaction, and return its error")

// transact is the closing transaction. It runs in the handler's goroutine, which may be stuck or may
// panic. In any case, d.closed receives an outcome soon after d.limit has ended.
func (d *delivery) transact(ctx context.Context, write func(context.Context, any) error) error {
	if err := interrupted(ctx); err != nil {
		// A handler whose own deadline always passes must run out of attempts.
		d.closed <- outcome{failure: &store.Failure{Err: err}}
		return err
	}
	claim, err := d.begin(ctx)
	if err != nil {
		d.closed <- outcome{unclaimed: err}
		return err
	}
	returned := make(chan struct{})
	defer close(returned)
	keep := context.AfterFunc(d.limit, func() { _ = d.end(claim, interruption{errUnfinished, returned}) })
	if context.Cause(ctx) == ErrReassigned {
		// The claim has shown that no other process has applied the message.
		var cancel context.CancelCauseFunc
		ctx, cancel = context.WithCancelCause(context.WithoutCancel(ctx))
		context.AfterFunc(d.limit, func() { cancel(context.Cause(d.limit)) })
	}
	err = write(ctx, d.handlerTx(ctx, claim.Native()))
	if d.limit.Err() != nil || !keep() {
		return context.Cause(d.limit)
	}
	return d.end(claim, err)
}

// interrupted returns why ctx has ended, unless the claim is to decide that.
func interrupted(ctx context.Context) error {
	if cause := context.Cause(ctx); cause != ErrReassigned {
		return cause
	}
	return nil
}

// begin claims the jobs. After a success, it holds one of the connections until end.
func (d *delivery) begin(ctx context.Context) (*store.Attempt, error) {
	for failures, began := 1, time.Now(); ; failures++ {
		if err := d.connections.acquire(d.limit); err != nil {
			return nil, err
		}
		claim, err := d.claim(ctx)
		if err == nil {
			return claim, nil
		}
		d.connections.release()
		if err == ErrReassigned || interrupted(ctx) != nil || time.Since(began) >= beginTimeout ||
			!d.awaitRetry(d.limit, failures, err) {
			return nil, err
		}
	}
}

func (d *delivery) claim(ctx context.Context) (*store.Attempt, error) {
	claim, err := d.store.Claim(d.limit, recordsOf(d.jobs), d.kind.recorded, d.HandlerTimeout, d.Isolation)
	if err != nil {
		return nil, err
	}
	if err = interrupted(ctx); len(toApply(d.jobs, claim.Verdicts)) < len(d.jobs) {
		err = ErrReassigned
	}
	if err != nil {
		claim.Rollback(ctx)
	}
	return claim, err
}

func (d *delivery) end(claim *store.Attempt, result error) error {
	failure := d.finish(claim, result)
	d.connections.release()
	if failure == nil {
		d.closed <- outcome{verdicts: claim.Verdicts}
		return nil
	}
	// The worker may change the failure once it has received it.
	err := failure.Err
	d.closed <- outcome{failure: failure}
	return err
}
