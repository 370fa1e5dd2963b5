package rabbitmq

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/google/uuid"
	amqp "github.com/rabbitmq/amqp091-go"

	"commitsend/internal/source"
)

// idNamespace derives a UUID from any other message_id. All consumers share it, and it must never
// change: inboxes would no longer recognize old messages.
var idNamespace = uuid.MustParse("3c1e0d62-7a4f-5b8e-9d17-52c8e06b41fa")

// maxDeliveries is well below 20, the default delivery limit of a quorum queue.
const maxDeliveries = 5

func isNearLimit(m source.Message) bool {
	count, err := strconv.Atoi(m.Headers["x-delivery-count"])
	return err == nil && count >= maxDeliveries
}

func toMessage(d amqp.Delivery, queue, idHeader string) source.Message {
	headers := make(map[string][]byte, len(d.Headers))
	for name, value := range d.Headers {
		if raw, ok := headerValue(value); ok {
			headers[name] = raw
		}
	}
	envelope := source.Unwrap(headers, d.ContentType, d.Body, "cloudEvents:", idHeader, "")
	m := envelope.Message
	m.Topic = cmp.Or(m.Topic, source.Text(d.RoutingKey))
	m.Tombstone = source.IsTombstone(m.Payload, m.Headers)
	// The relay sends these headers as AMQP properties.
	for name, value := range map[string]string{"reply-to": d.ReplyTo, "correlation-id": d.CorrelationId} {
		if value != "" && m.Headers[name] == "" {
			m.Headers[name] = source.Text(value)
		}
	}
	if m.ID == uuid.Nil {
		m.ID = idOf(d.MessageId, queue)
	}
	if m.Time.IsZero() {
		m.Time = time.Now()
	}
	return m
}

func idOf(messageID, queue string) uuid.UUID {
	if id, ok := source.ParseID(messageID); ok {
		return id
	}
	// The only valid UUID that ParseID rejects is the nil UUID.
	if messageID == "" || uuid.Validate(messageID) == nil {
		return uuid.New()
	}
	return uuid.NewSHA1(idNamespace, []byte(queue+"\n"+messageID))
}

// headerValue returns false for arrays and tables, such as the server's x-death.
func headerValue(value any) ([]byte, bool) {
	switch value := value.(type) {
	case nil:
		return nil, true
	case []byte:
		return value, true
	case time.Time:
		return strconv.AppendInt(nil, value.Unix(), 10), true
	case []any, amqp.Table, amqp.Decimal:
		return nil, false
	}
	return fmt.Append(nil, value), true
}
