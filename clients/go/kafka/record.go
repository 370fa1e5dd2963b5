package kafka

import (
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kgo"

	"commitsend/internal/source"
)

// positionNamespace derives the id of a record that has none. All consumers share it, and it must
// never change: inboxes would no longer recognize old records.
var positionNamespace = uuid.MustParse("8f1f53b4-91d3-5f7e-a1d2-6c1b7c0e42aa")

func toDelivery(record *kgo.Record, idHeader string) source.Delivery {
	headers := make(map[string][]byte, len(record.Headers))
	for _, header := range record.Headers {
		headers[header.Key] = header.Value
	}
	envelope := source.Unwrap(
		headers, string(headers["content-type"]), record.Value, "ce_", idHeader, record.Topic)
	m := envelope.Message
	delete(m.Headers, "content-type")
	m.Partition, m.Offset = record.Partition, record.Offset
	m.Key = record.Key
	m.Tombstone = record.Value == nil
	if m.Tombstone {
		// A dead letter keeps only this header, and a redrive needs it to send a null value.
		m.Headers[source.TombstoneHeader] = "true"
	}
	positional := m.ID == uuid.Nil
	if positional {
		position := fmt.Appendf(nil, "%s\n%d\n%d", record.Topic, record.Partition, record.Offset)
		m.ID = uuid.NewSHA1(positionNamespace, position)
	}
	if m.Time.IsZero() {
		m.Time = record.Timestamp
		// Kafka writes -1 for a record without a timestamp.
		if m.Time.UnixMilli() < 0 {
			m.Time = time.Now()
		}
	}
	return source.Delivery{Message: m, Positional: positional, Timestamp: record.Timestamp}
}

func sizeOf(record *kgo.Record) int {
	size := len(record.Key) + len(record.Value)
	for _, header := range record.Headers {
		size += len(header.Key) + len(header.Value)
	}
	return size
}
