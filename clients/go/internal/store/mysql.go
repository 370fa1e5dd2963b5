package store

import (
	"context"
	"database/sql"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"commitsend"
)

// MySQL calls the outbox's procedures in the current database of a MySQL or MariaDB connection.
type MySQL struct{}

// MySQLNumber returns the number of a MySQL server's error, or 0. Package mysqloutbox sets it, so
// that other programs do not link the driver.
var MySQLNumber = func(error) uint16 { return 0 }

const (
	// mysqlDoesNotExist is the error for a missing procedure or savepoint.
	mysqlDoesNotExist = 1305
	// mysqlRejected is a procedure's error for an invalid argument.
	mysqlRejected = 1644
)

var (
	mysqlMissing = []uint16{1046, 1146, mysqlDoesNotExist}
	mysqlDenied  = []uint16{1044, 1142, 1143, 1370}
)

func hasNumber(err error, numbers []uint16) bool {
	return slices.Contains(numbers, MySQLNumber(err))
}

func (MySQL) hint(err error, role string) error {
	switch {
	case hasNumber(err, mysqlMissing):
		return fmt.Errorf("commitsend: the outbox is missing or out of date: %w. "+
			"Hint: run `outbox migrate` or `outbox init` on this database", err)
	case hasNumber(err, mysqlDenied):
		return fmt.Errorf("commitsend: the login lacks a privilege: %w. "+
			"Hint: grant it the role DATABASE_%s as a default role", err, role)
	}
	return HintSQLite(err)
}

// call runs a procedure, and stores its result in dest if it has one.
func (d MySQL) call(ctx context.Context, q Query, dest any, procedure string, args ...any) error {
	s := d.statement(procedure, args...)
	return q.scan(ctx, dest, s.SQL, s.Args...)
}

// statement sends text and bytes as base64, which no character set changes.
func (MySQL) statement(procedure string, args ...any) Statement {
	places, values := make([]string, len(args)), make([]any, len(args))
	for i, arg := range args {
		switch value := arg.(type) {
		case string:
			arg = []byte(value)
		case time.Time:
			arg = []byte(value.UTC().Format(time.RFC3339Nano))
		}
		places[i], values[i] = "?", arg
		if value, ok := arg.([]byte); ok {
			places[i], values[i] = "from_base64(?)", base64.StdEncoding.EncodeToString(value)
		}
	}
	return Statement{"call outbox_" + procedure + "(" + strings.Join(places, ", ") + ")", values}
}

// mysqlMessage is an element of the argument of outbox_enqueue_many.
type mysqlMessage struct {
	Topic        string          `json:"topic"`
	Payload      []byte          `json:"payload_base64"`
	ContentType  string          `json:"content_type"`
	Key          string          `json:"key,omitzero"`
	Headers      json.RawMessage `json:"headers,omitzero"`
	DeliverAfter time.Time       `json:"deliver_after,omitzero"`
	ExpiresAt    time.Time       `json:"expires_at,omitzero"`
	ID           uuid.UUID       `json:"id"`
}

// arguments returns those of outbox_enqueue_bytes.
func (m mysqlMessage) arguments() []any {
	return []any{
		m.Topic, m.Payload, m.ContentType, orNull(m.Key), orNull(string(m.Headers)),
		orNull(m.DeliverAfter), orNull(m.ExpiresAt), m.ID[:],
	}
}

// Enqueue writes one message and returns its id.
func (d MySQL) Enqueue(
	ctx context.Context, q Query, m commitsend.Message, check TxCheck,
) (uuid.UUID, error) {
	e, err := encode(ctx, m)
	if err != nil {
		return uuid.Nil, invalid(err)
	}
	ids, err := d.enqueue(ctx, q, []encoded{e}, check)
	if err != nil {
		return uuid.Nil, err
	}
	return ids[0], nil
}

// EnqueueMany writes messages in one call and returns their ids in the same order.
func (d MySQL) EnqueueMany(
	ctx context.Context, q Query, messages []commitsend.Message, check TxCheck,
) ([]uuid.UUID, error) {
	batch, err := encodeAll(ctx, messages)
	if len(batch) == 0 {
		return nil, err
	}
	return d.enqueue(ctx, q, batch, check)
}

func (d MySQL) enqueue(ctx context.Context, q Query, batch []encoded, check TxCheck) ([]uuid.UUID, error) {
	rows, err := d.prepare(ctx, q, batch, check)
	if err != nil {
		return nil, err
	}
	if len(rows) == 1 {
		err = d.call(ctx, q, nil, "enqueue_bytes", rows[0].arguments()...)
	} else if document, failure := json.Marshal(rows); failure != nil {
		err = invalid(failure)
	} else {
		err = d.call(ctx, q, nil, "enqueue_many", document)
	}
	if err != nil {
		return nil, d.hint(err, writerRole)
	}
	ids := make([]uuid.UUID, len(rows))
	for i, row := range rows {
		ids[i] = row.ID
	}
	return ids, nil
}

// verify fails with VerifyTx if the transaction has ended.
func (MySQL) verify(ctx context.Context, q Query, check TxCheck) error {
	if check == TrustTx {
		return nil
	}
	// Outside a transaction, a savepoint ends with its statement.
	if err := q.exec(ctx, "savepoint commitsend_enqueue"); err != nil {
		return err
	}
	return releaseSavepoint(ctx, q, "commitsend_enqueue")
}

// prepare verifies the transaction, and gives each message an id and absolute times.
func (d MySQL) prepare(ctx context.Context, q Query, batch []encoded, check TxCheck) ([]mysqlMessage, error) {
	if err := d.verify(ctx, q, check); err != nil {
		return nil, err
	}
	var now int64
	if slices.ContainsFunc(batch, func(e encoded) bool { return e.DelayMicros|e.ExpiryMicros != 0 }) {
		if err := q.scan(ctx, &now, "select "+micros("utc_timestamp(6)")); err != nil {
			return nil, err
		}
	}
	instant := func(at time.Time, after int64) time.Time {
		if after == 0 {
			return at
		}
		return time.UnixMicro(now + after).UTC()
	}
	rows := make([]mysqlMessage, len(batch))
	for i, e := range batch {
		if e.ID == uuid.Nil {
			// The source of randomness never fails.
			e.ID = uuid.Must(uuid.NewV7())
		}
		rows[i] = mysqlMessage{
			Topic: e.Topic, Payload: e.Payload, ContentType: e.ContentType, Key: e.Key, ID: e.ID,
			DeliverAfter: instant(e.DeliverAfter, e.DelayMicros),
			ExpiresAt:    instant(e.ExpiresAt, e.ExpiryMicros),
		}
		if e.Headers != "{}" {
			rows[i].Headers = json.RawMessage(e.Headers)
		}
	}
	return rows, nil
}

// micros converts a time to a number, which the driver's parseTime and loc do not affect.
func micros(expression string) string {
	return "timestampdiff(microsecond, '1970-01-01', " + expression + ")"
}

// Mark returns the position of the last message that q can see.
func (d MySQL) Mark(ctx context.Context, q Query) (commitsend.Mark, error) {
	var n int64
	err := q.scan(ctx, &n, "select coalesce(max(n), 0) from outbox_message")
	return commitsend.Mark(n), d.hint(err, readerRole)
}

// EnqueuedSince returns the messages after mark that q can see, oldest first.
func (d MySQL) EnqueuedSince(
	ctx context.Context, q Query, mark commitsend.Mark,
) ([]commitsend.Enqueued, error) {
	statement := mysqlColumns + micros("deliver_after") + ", " + micros("expires_at") +
		" from outbox_message where n > ? order by n"
	messages, err := readEnqueued(ctx, q, statement, int64(mark), fromMicros)
	return messages, d.hint(err, readerRole)
}

// PendingTimer returns the message of a timer that q can see, or nil.
func (d MySQL) PendingTimer(ctx context.Context, q Query, name string) (*commitsend.Enqueued, error) {
	statement := mysqlColumns + micros("fire_at") + ", null from outbox_timer where name = unhex(?)"
	messages, err := readEnqueued(ctx, q, statement, hex.EncodeToString([]byte(name)), fromMicros)
	return first(messages), d.hint(err, readerRole)
}

const mysqlColumns = `select id, topic, coalesce(message_key, ''), payload,
	coalesce(content_type, 'application/json'), coalesce(headers, '{}'), `

func fromMicros(at sql.NullInt64) time.Time {
	if !at.Valid {
		return time.Time{}
	}
	return time.UnixMicro(at.Int64).UTC()
}
