package outboxtest

import (
	"cmp"
	"context"
	"errors"
	"log/slog"

	"commitsend/consumer"
	"commitsend/internal/store"
)

var errUnfinished = errors.New("commitsend: the handler ended before its transaction. " +
	"Hint: wait for Delivery.Transaction, and return its error")

// NewDelivery returns the argument for one call of a handler without a transaction, as by
// [RunHandler]. Its closing transaction receives tx, which may be nil, and does not end it.
func NewDelivery[Tx any](tx Tx) *consumer.Delivery[Tx] {
	return (*consumer.Delivery[Tx])(store.NewClosing(store.NoTransactor[any](tx)))
}

// SubscribeWithoutTransaction is like [Outbox.Subscribe] for a handler of
// [consumer.RunWithoutTransaction]. A failure rolls back only its closing transaction. In
// [Outbox.DrainTwice], that fails the first time.
func (o *Outbox[Tx]) SubscribeWithoutTransaction(
	handler consumer.Handler[*consumer.Delivery[Tx]], topics ...string,
) {
	o.subscribe(1, topics, o.withoutTransaction(asBatch(handler)))
}

// SubscribeBatchWithoutTransaction is like [Outbox.SubscribeWithoutTransaction], but handler
// receives up to 256 due messages at once.
func (o *Outbox[Tx]) SubscribeBatchWithoutTransaction(
	handler consumer.BatchHandler[*consumer.Delivery[Tx]], topics ...string,
) {
	o.subscribe(maxBatch, topics, o.withoutTransaction(handler))
}

func (o *Outbox[Tx]) withoutTransaction(handler consumer.BatchHandler[*consumer.Delivery[Tx]]) attempt {
	return func(ctx context.Context, messages []consumer.Message, crash error) error {
		closed := make(chan error, 1)
		closing := store.NewClosing(func(ctx context.Context, write func(context.Context, any) error) error {
			err := o.transact(ctx, func(ctx context.Context, tx Tx) error {
				return cmp.Or(write(ctx, tx), crash)
			})
			closed <- err
			return err
		})
		err := handler(o.Context(ctx), (*consumer.Delivery[Tx])(closing), messages)
		if !closing.Seal() {
			return cmp.Or(err, crash)
		}
		if len(closed) == 0 {
			return cmp.Or(err, errUnfinished)
		}
		switch failure := <-closed; {
		case failure == errCrash:
			return failure
		case failure != nil:
			return cmp.Or(err, failure)
		case err != nil:
			slog.Warn("the handler failed after its transaction had committed", "error", err)
		}
		return nil
	}
}
