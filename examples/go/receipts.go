package main

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"commitsend/consumer"
	"github.com/jackc/pgx/v5"
)

type delivery = *consumer.Delivery[pgx.Tx]

// receipts calls an API at least once for each order, and holds no connection meanwhile.
func receipts(url string) consumer.Handler[delivery] {
	client := &http.Client{Timeout: 10 * time.Second}
	send := func(ctx context.Context, _ delivery, order OrderPlaced, message consumer.Message) error {
		if url == "" {
			slog.Info("receipt", "order", order.ID)
			return nil
		}
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(message.Payload))
		if err != nil {
			return err
		}
		request.Header.Set("Content-Type", "application/json")
		request.Header.Set("Idempotency-Key", message.ID.String())
		response, err := client.Do(request)
		if err != nil {
			return consumer.Unavailable(err) // Uses no attempt.
		}
		defer response.Body.Close()
		if response.StatusCode >= 300 {
			return fmt.Errorf("the receipts API returned %s", response.Status)
		}
		return nil
	}
	var handlers consumer.Handlers[delivery]
	consumer.On(&handlers, "order.placed", send)
	return handlers.Handle
}
