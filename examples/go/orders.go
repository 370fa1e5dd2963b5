package main

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"strings"

	"commitsend"
	"commitsend/pgxoutbox"
	"github.com/jackc/pgx/v5"

	"shop/db"
)

// OrderPlaced is the payload of the event order.placed.
type OrderPlaced struct {
	ID          int64  `json:"id"`
	Customer    string `json:"customer"`
	AmountCents int64  `json:"amount_cents"`
}

// Orders serves POST /orders.
type Orders struct{ pool pgxoutbox.DB }

func (o Orders) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var order OrderPlaced
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 4096)).Decode(&order)
	if err != nil || order.Customer == "" || strings.ContainsRune(order.Customer, 0) || order.AmountCents <= 0 {
		http.Error(w, "an order needs a customer and a positive amount_cents", http.StatusBadRequest)
		return
	}
	if err := o.Place(r.Context(), &order); err != nil {
		slog.Error("cannot place the order", "error", err)
		http.Error(w, "cannot place the order", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusCreated)
	_ = json.NewEncoder(w).Encode(order)
}

// Place stores the order and its event together, and sets its ID.
func (o Orders) Place(ctx context.Context, order *OrderPlaced) error {
	return pgx.BeginFunc(ctx, o.pool, func(tx pgx.Tx) (err error) {
		row := db.CreateOrderParams{Customer: order.Customer, AmountCents: order.AmountCents}
		if order.ID, err = db.New(tx).CreateOrder(ctx, row); err != nil {
			return err
		}
		event := commitsend.Message{Topic: "orders", Key: order.ID, Payload: order}
		_, err = pgxoutbox.Enqueue(ctx, tx, event.WithType("order.placed"))
		return err
	})
}
