package tests

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"commitsend"
	"commitsend/consumer"
	"commitsend/internal/source"
	"commitsend/pgxoutbox"
)

type order struct {
	ID int `json:"id"`
}

func placed(id int) commitsend.Message {
	return commitsend.Message{Topic: "orders", Key: id, Payload: order{id}}.WithType("order.placed")
}

func TestTypeSetsOnlyItsHeader(t *testing.T) {
	undo := errors.New("roll back")
	equal(t, pgxoutbox.Transact(ctx, admin, func(tx pgxoutbox.Tx) error {
		mark, message := must(pgxoutbox.Mark(ctx, tx)), placed(1)
		equal(t, message.WithType("other").Headers, map[string]string{"ce_type": "other"})
		equal(t, message.Headers, map[string]string{"ce_type": "order.placed"})
		equal(t, errors.Is(tx.SendEvent(ctx, "orders", "", 1, 1), commitsend.ErrInvalidMessage), true)

		must(pgxoutbox.EnqueueMany(ctx, tx, []commitsend.Message{message, placed(2)}))
		must(pgxoutbox.EnqueueOnce(ctx, tx, placed(3), commitsend.Dedup{Key: "k", Window: time.Hour}))
		must(0, tx.SendEvent(ctx, "orders", "order.placed", 4, order{4}))
		must(0, tx.Send(ctx, "orders", 5, order{5}))
		must(pgxoutbox.SetTimer(ctx, tx, commitsend.Timer{Name: "n", After: time.Hour, Message: placed(6)}))

		stored := must(pgxoutbox.EnqueuedSince(ctx, tx, mark))
		for _, m := range append(stored[:4:4], *must(pgxoutbox.PendingTimer(ctx, tx, "n"))) {
			equal(t, []any{m.Type(), m.Headers}, []any{"order.placed", message.Headers})
		}
		equal(t, []any{stored[4].Type(), len(stored[4].Headers)}, []any{"orders", 0})
		return undo
	}), undo)
}

func TestTypeSurvivesARetryAndAnUnknownTypeIsDead(t *testing.T) {
	var handlers consumer.Handlers[pgx.Tx]
	applied, dead := make(chan order, 1), make(chan consumer.DeadLetter, 1)
	consumer.On(&handlers, "order.placed", func(_ context.Context, _ pgx.Tx, o order, m consumer.Message) error {
		if m.Attempt == 1 {
			return errors.New("not yet")
		}
		applied <- o
		return nil
	})
	b := start(t, pgxoutbox.NewInbox(admin), consumer.Config{
		Name: unique(), InitialBackoff: time.Millisecond, OnUnknownType: consumer.DeadLetterUnknown,
		OnDeadLetter: consumer.DeadLetterFunc(func(_ context.Context, letter consumer.DeadLetter) error {
			dead <- letter
			return nil
		}),
	}, handlers.Handle)
	for _, eventType := range []string{"order.placed", "order.paid"} {
		headers := map[string]string{"ce_type": eventType}
		b.deliver(ctx, source.Message{Topic: "orders", Headers: headers, Payload: []byte(`{"id":42}`)})
	}
	equal(t, await(t, applied), order{42})
	letter := await(t, dead)
	equal(t, []any{letter.Message.Type(), letter.Attempts}, []any{"order.paid", 1})
}
