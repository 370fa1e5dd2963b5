package main

import (
	"os"
	"slices"
	"testing"

	"commitsend/outboxtest/pgxtest"
	"commitsend/pgxoutbox"
	"github.com/jackc/pgx/v5"

	"shop/db"
)

func TestOrderIsBilledOnce(t *testing.T) {
	ctx := t.Context()
	conn, err := pgx.Connect(ctx, os.Getenv("DATABASE_URL"))
	check(t, err)
	defer conn.Close(ctx)
	tx, err := conn.Begin(ctx)
	check(t, err)
	defer tx.Rollback(ctx)

	outbox := pgxtest.Start(t, tx)
	outbox.Subscribe(billing(Invoices{db.New(pgxoutbox.ContextDB(tx))}), "orders")
	order := OrderPlaced{Customer: "ann", AmountCents: 1200}
	check(t, Orders{tx}.Place(ctx, &order))
	_, err = outbox.DrainTwice(ctx) // Rolls each handler back once, as a crash would.
	check(t, err)

	amounts, err := db.New(tx).InvoicedAmounts(ctx, order.ID)
	check(t, err)
	if !slices.Equal(amounts, []int64{1200}) {
		t.Fatalf("got the invoices %v", amounts)
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
