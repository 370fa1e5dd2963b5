package main

import (
	"context"

	"commitsend/consumer"
	"github.com/jackc/pgx/v5"

	"shop/db"
)

// Invoices is a service that knows nothing of the outbox.
type Invoices struct{ queries *db.Queries }

// Create bills an order.
func (i Invoices) Create(ctx context.Context, orderID, amountCents int64) error {
	return i.queries.CreateInvoice(ctx, db.CreateInvoiceParams{OrderID: orderID, AmountCents: amountCents})
}

func billing(invoices Invoices) consumer.Handler[pgx.Tx] {
	var handlers consumer.Handlers[pgx.Tx]
	consumer.On(&handlers, "order.placed",
		func(ctx context.Context, _ pgx.Tx, order OrderPlaced, _ consumer.Message) error {
			return invoices.Create(ctx, order.ID, order.AmountCents) // Commits exactly once.
		})
	return handlers.Handle
}
