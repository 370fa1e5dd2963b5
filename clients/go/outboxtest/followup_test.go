package outboxtest_test

import (
	"context"
	"database/sql"
	"slices"
	"testing"

	"commitsend"
	"commitsend/consumer"
	"commitsend/outboxtest"
	"commitsend/sqloutbox"
)

func TestFollowUpHasItsParentsTypeOnlyIfItAsks(t *testing.T) {
	ctx, box := outboxtest.Fake[*sql.Tx](t, nil)
	handler := func(ctx context.Context, tx *sql.Tx, m consumer.Message) error {
		copied := commitsend.Message{Topic: "invoices", Payload: 2, Headers: m.Headers}
		_, err := sqloutbox.EnqueueMany(ctx, tx, []commitsend.Message{copied, copied.WithType(m.Type())})
		return err
	}
	parent := commitsend.Message{Topic: "orders", Payload: 1, Headers: map[string]string{"ce_type": "placed"}}
	box.Subscribe(handler, "orders")
	if _, err := sqloutbox.Enqueue(ctx, nil, parent); err != nil {
		t.Fatal(err)
	}
	if _, err := box.Drain(ctx); err != nil {
		t.Fatal(err)
	}
	if err := outboxtest.RunHandler(ctx, handler, nil, parent); err != nil {
		t.Fatal(err)
	}
	var types []string
	for _, m := range box.Enqueued() {
		types = append(types, m.Type())
	}
	if want := []string{"placed", "invoices", "placed", "invoices", "placed"}; !slices.Equal(types, want) {
		t.Errorf("got %v, want %v", types, want)
	}
}
