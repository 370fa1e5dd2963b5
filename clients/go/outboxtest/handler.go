package outboxtest

import (
	"bytes"
	"context"
	"time"

	"commitsend"
	"commitsend/consumer"
	"commitsend/internal/source"
	"commitsend/internal/store"
	"commitsend/internal/tracehook"
)

// Option changes the message that [RunHandler] passes to a handler.
type Option func(*consumer.Message)

// WithAttempt sets the number of the attempt. The default is 1.
func WithAttempt(attempt int) Option {
	return func(m *consumer.Message) { m.Attempt = attempt }
}

// RunHandler encodes a message as an enqueue does, calls handler with it once, and returns the
// handler's error. It uses no inbox and does not touch tx, which may be nil.
func RunHandler[Tx any](
	ctx context.Context, handler consumer.Handler[Tx], tx Tx, message commitsend.Message, opts ...Option,
) error {
	stored, err := store.Preview(ctx, message)
	if err != nil {
		return err
	}
	m := received(stored, 1)
	for _, apply := range opts {
		apply(&m)
	}
	ctx = store.WithHandled(ctx, m)
	return handler(tracehook.Extract(store.WithTx(ctx, tx), m.Headers), tx, m)
}

// received returns a message as a consumer reads it from Kafka in the binary format.
func received(stored store.Stored, attempt int) consumer.Message {
	raw := map[string][]byte{source.TypeHeader: []byte(stored.Topic), "ce_source": []byte("outbox")}
	for name, value := range stored.Headers {
		raw[name] = []byte(value)
	}
	for name, value := range map[string]string{
		"ce_id": stored.ID.String(), "ce_time": stored.Created.UTC().Format(time.RFC3339Nano),
		"ce_topic": stored.Topic, "ce_specversion": "1.0", "content-type": stored.ContentType,
	} {
		raw[name] = []byte(value)
	}
	m := source.Unwrap(raw, stored.ContentType, bytes.Clone(stored.Payload), "ce_", "", stored.Topic).Message
	delete(m.Headers, "content-type")
	if m.Key = nil; stored.Key != "" {
		m.Key = []byte(stored.Key)
	}
	if m.Tombstone = stored.Tombstone; m.Tombstone {
		m.Payload = nil
	}
	m.Attempt = attempt
	return consumer.Message(m)
}
