package store

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"commitsend/internal/source"
)

const (
	rollbackTimeout = 5 * time.Second
	// A dead letter's topic is indexed, and PostgreSQL limits the size of an index entry.
	maxTopicBytes = 255
	maxErrorBytes = 8192
)

// Transaction is an open transaction of any driver.
type Transaction struct {
	Query    Query
	Commit   func(context.Context) error
	Rollback func(context.Context) error
}

// Inbox is a database that holds an inbox. It has no methods, because package consumer exposes it.
type Inbox[Tx any] struct {
	schema Schema
	begin  func(context.Context) (Tx, Transaction, error)
}

// NewInbox returns the inbox in schema. begin must start a READ COMMITTED transaction.
func NewInbox[Tx any](
	schema Schema, begin func(context.Context) (Tx, Transaction, error),
) *Inbox[Tx] {
	return &Inbox[Tx]{schema: schema, begin: begin}
}

// Accept records id in the inbox, and returns false if it was there already.
func (s Schema) Accept(ctx context.Context, q Query, consumer string, id uuid.UUID) (bool, error) {
	var fresh bool
	err := q.scan(ctx, &fresh, s.sql("select {schema}.accept($1::text, $2::text::uuid)"),
		consumer, id.String())
	return fresh, s.hint(err, writerRole)
}

// Apply runs accept and, unless id is a duplicate, handle in one transaction.
func Apply[Tx any](
	ctx context.Context, in *Inbox[Tx], consumer string, id uuid.UUID,
	handle func(context.Context, Tx) error,
) (Outcome, error) {
	native, tx, err := in.begin(ctx)
	if err != nil {
		return Unavailable, err
	}
	defer rollback(ctx, tx)
	fresh, err := in.schema.Accept(ctx, tx.Query, consumer, id)
	if err != nil {
		return ownOutcome(err), err
	}
	if !fresh {
		return Duplicate, nil
	}
	if err := handle(ctx, native); err != nil {
		return handlerOutcome(ctx, tx, err), err
	}
	// Both pgx and lib/pq return an error if the server rolls back an aborted transaction instead.
	if err := tx.Commit(ctx); err != nil {
		outcome := commitOutcome(err)
		if outcome == Failed && sqlState(err) == "" && ctx.Err() == nil {
			err = fmt.Errorf("commitsend: cannot commit the handler's transaction: %w. Hint: the "+
				"handler must return database errors, close its rows and leave the transaction open",
				err)
		}
		return outcome, err
	}
	return Committed, nil
}

// Check verifies that consumer may use the inbox. It writes nothing.
func Check[Tx any](ctx context.Context, in *Inbox[Tx], consumer string) (Outcome, error) {
	_, tx, err := in.begin(ctx)
	if err != nil {
		return Unavailable, err
	}
	defer rollback(ctx, tx)
	_, err = in.schema.Accept(ctx, tx.Query, consumer, uuid.New())
	return ownOutcome(err), err
}

// DeadLetter stores a message that could not be applied.
func DeadLetter[Tx any](
	ctx context.Context, in *Inbox[Tx], consumer string, m source.Message, cause error,
) (Outcome, error) {
	const statement = `select {schema}.dead_letter($1::text, $2::text::uuid, $3::text, $4::integer,
		$5::bigint, $6::bytea, $7::bytea, $8::text, $9::text::jsonb, $10::integer, $11::text)`
	headers := make(map[string]string, len(m.Headers))
	for name, value := range m.Headers {
		headers[toText(name)] = toText(value)
	}
	headersJSON, err := json.Marshal(headers)
	if err != nil {
		return Misconfigured, err
	}
	var key any
	if m.Key != nil {
		key = m.Key
	}
	return write(ctx, in, func(q Query) error {
		// Sprint also handles an error whose Error method panics on a nil receiver.
		return q.exec(ctx, in.schema.sql(statement),
			consumer, m.ID.String(), Truncate(m.Topic, maxTopicBytes), m.Partition, m.Offset, key,
			append([]byte{}, m.Payload...), orNull(toText(m.ContentType)), string(headersJSON),
			m.Attempt, Truncate(fmt.Sprint(cause), maxErrorBytes))
	})
}

// Report records a consumer's progress. A zero waitsSince means that nothing waits, and a nil
// waiting that the number is unknown.
func Report[Tx any](
	ctx context.Context, in *Inbox[Tx], consumer, instance string, waitsSince time.Time,
	waiting *int64,
) error {
	const statement = "select {schema}.report_consumer($1::text, $2::timestamptz, $3::bigint, $4::text)"
	_, err := write(ctx, in, func(q Query) error {
		return q.exec(ctx, in.schema.sql(statement), consumer, orNull(waitsSince), waiting, instance)
	})
	return err
}

// Prune deletes the consumer's inbox rows that are older than age, in short transactions.
func Prune[Tx any](ctx context.Context, in *Inbox[Tx], consumer string, age time.Duration) error {
	const statement = `select {schema}.prune_inbox(
		$1::text, $2::bigint * interval '1 microsecond', $3::integer)`
	const batch = 10_000
	for {
		var deleted int64
		_, err := write(ctx, in, func(q Query) error {
			return q.scan(ctx, &deleted, in.schema.sql(statement), consumer, age.Microseconds(), batch)
		})
		if err != nil || deleted < batch {
			return err
		}
	}
}

// write runs statements in a transaction of their own.
func write[Tx any](ctx context.Context, in *Inbox[Tx], run func(Query) error) (Outcome, error) {
	_, tx, err := in.begin(ctx)
	if err != nil {
		return Unavailable, err
	}
	defer rollback(ctx, tx)
	if err = run(tx.Query); err == nil {
		err = tx.Commit(ctx)
	}
	return ownOutcome(err), in.schema.hint(err, writerRole)
}

// rollback ends tx even if ctx is cancelled. It does nothing to a transaction that has ended.
func rollback(ctx context.Context, tx Transaction) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), rollbackTimeout)
	defer cancel()
	return tx.Rollback(ctx)
}

// toText replaces what PostgreSQL rejects in text: NUL and invalid UTF-8.
func toText(s string) string {
	return strings.ReplaceAll(strings.ToValidUTF8(s, "\uFFFD"), "\x00", "\uFFFD")
}

// Truncate returns s as PostgreSQL text of at most limit bytes.
func Truncate(s string, limit int) string {
	s = toText(s)
	return strings.ToValidUTF8(s[:min(len(s), limit)], "")
}
