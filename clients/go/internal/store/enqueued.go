package store

import (
	"context"
	"database/sql"
	"encoding/json"
	"time"

	"commitsend"
	"commitsend/internal/source"
)

const readerRole = "outbox_reader"

const columnsSQL = `select id::text, topic, coalesce(key, ''), payload,
	coalesce(content_type, 'application/json'), coalesce(headers, '{}')::text, `

const enqueuedSQL = columnsSQL +
	"deliver_after, expires_at from {schema}.message where seq > $1::bigint order by seq"

const timerSQL = columnsSQL + "fire_at, null::timestamptz from {schema}.timer where name = $1::text"

// Mark returns the position of the last message that q can see.
func (s Schema) Mark(ctx context.Context, q Query) (commitsend.Mark, error) {
	var seq int64
	err := q.scan(ctx, &seq, s.sql("select coalesce(max(seq), 0) from {schema}.message"))
	return commitsend.Mark(seq), s.hint(err, readerRole)
}

// EnqueuedSince returns the messages after mark that q can see, oldest first.
func (s Schema) EnqueuedSince(
	ctx context.Context, q Query, mark commitsend.Mark,
) ([]commitsend.Enqueued, error) {
	messages, err := readEnqueued(ctx, q, s.sql(enqueuedSQL), int64(mark), fromNullTime)
	return messages, s.hint(err, readerRole)
}

// PendingTimer returns the message of a timer that q can see, or nil.
func (s Schema) PendingTimer(ctx context.Context, q Query, name string) (*commitsend.Enqueued, error) {
	messages, err := readEnqueued(ctx, q, s.sql(timerSQL), name, fromNullTime)
	return first(messages), s.hint(err, readerRole)
}

func fromNullTime(at sql.NullTime) time.Time { return at.Time }

func first(messages []commitsend.Enqueued) *commitsend.Enqueued {
	if len(messages) == 0 {
		return nil
	}
	return &messages[0]
}

// readEnqueued runs a statement with the columns of enqueuedSQL, whose times have the type T.
func readEnqueued[T any](
	ctx context.Context, q Query, statement string, arg any, toTime func(T) time.Time,
) ([]commitsend.Enqueued, error) {
	var messages []commitsend.Enqueued
	err := q.each(ctx, statement, []any{arg}, func(rows Rows) error {
		m, err := scanEnqueued(rows, toTime)
		messages = append(messages, m)
		return err
	})
	if err != nil {
		return nil, err
	}
	return messages, nil
}

// scanEnqueued reads the columns of enqueuedSQL, and stores those that follow in more.
func scanEnqueued[T any](rows Rows, toTime func(T) time.Time, more ...any) (commitsend.Enqueued, error) {
	var m commitsend.Enqueued
	var headers string
	var deliverAfter, expiresAt T
	columns := []any{&m.ID, &m.Topic, &m.Key, &m.Payload, &m.ContentType, &headers, &deliverAfter, &expiresAt}
	if err := rows.Scan(append(columns, more...)...); err != nil {
		return m, err
	}
	m.DeliverAfter, m.ExpiresAt = toTime(deliverAfter), toTime(expiresAt)
	return withHeaders(m, headers)
}

// withHeaders decodes a stored message's headers, and what depends on them.
func withHeaders(m commitsend.Enqueued, headers string) (commitsend.Enqueued, error) {
	err := json.Unmarshal([]byte(headers), &m.Headers)
	m.Key = string(source.DecodeKey(m.Key, m.Headers))
	m.Tombstone = source.IsTombstone(m.Payload, m.Headers)
	return m, err
}
