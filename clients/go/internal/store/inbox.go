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
	pruneBatch    = 10_000
)

// Transaction is an open transaction of any driver.
type Transaction struct {
	Query    Query
	Commit   func(context.Context) error
	Rollback func(context.Context) error
	// Release, if set, is called last. It returns the connection to its pool, or closes it.
	Release func(reusable bool)
}

// Dialect is the inbox's SQL for one kind of server: a [Schema] or [MySQL].
type Dialect interface {
	Accept(ctx context.Context, q Query, consumer string, id uuid.UUID) (bool, error)
	// guard runs handle, and fails if a commit could lose the inbox row without an error.
	guard(ctx context.Context, q Query, handle func() error) error
	// interrupted reports whether a handler's error is the server's fault.
	interrupted(ctx context.Context, q Query, err error) bool
	deadLetter(ctx context.Context, q Query, args ...any) error
	report(ctx context.Context, q Query, args ...any) error
	// prune deletes one batch of inbox rows, and returns their number.
	prune(ctx context.Context, q Query, consumer string, age time.Duration) (int64, error)
}

// Inbox is a database that holds an inbox. It has no methods, because package consumer exposes it.
type Inbox[Tx any] struct {
	dialect Dialect
	begin   func(context.Context) (Tx, Transaction, error)
}

// NewInbox returns an inbox. begin must start a READ COMMITTED transaction.
func NewInbox[Tx any](
	dialect Dialect, begin func(context.Context) (Tx, Transaction, error),
) *Inbox[Tx] {
	return &Inbox[Tx]{dialect: dialect, begin: begin}
}

// Apply runs accept and, unless id is a duplicate, handle in one transaction.
func Apply[Tx any](
	ctx context.Context, in *Inbox[Tx], consumer string, id uuid.UUID,
	handle func(context.Context, Tx) error,
) (Outcome, error) {
	return transact(ctx, in, func(native Tx, tx Transaction) (Outcome, error) {
		fresh, err := in.dialect.Accept(ctx, tx.Query, consumer, id)
		if err != nil {
			return ownOutcome(err), err
		}
		if !fresh {
			return Duplicate, nil
		}
		err = in.dialect.guard(ctx, tx.Query, func() error { return handle(ctx, native) })
		if err != nil {
			return handlerOutcome(ctx, in.dialect, tx, err), err
		}
		err = tx.Commit(ctx)
		outcome := commitOutcome(err)
		if outcome == Failed && sqlState(err) == "" && ctx.Err() == nil {
			err = fmt.Errorf("commitsend: cannot commit the handler's transaction: %w. Hint: the "+
				"handler must return database errors, close its rows and leave the transaction open",
				err)
		}
		return outcome, err
	})
}

// Check verifies that consumer may use the inbox. It writes nothing.
func Check[Tx any](ctx context.Context, in *Inbox[Tx], consumer string) (Outcome, error) {
	return transact(ctx, in, func(_ Tx, tx Transaction) (Outcome, error) {
		_, err := in.dialect.Accept(ctx, tx.Query, consumer, uuid.New())
		return ownOutcome(err), err
	})
}

// DeadLetter stores a message that could not be applied.
func DeadLetter[Tx any](
	ctx context.Context, in *Inbox[Tx], consumer string, m source.Message, cause error,
) (Outcome, error) {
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
		return in.dialect.deadLetter(ctx, q,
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
	_, err := write(ctx, in, func(q Query) error {
		return in.dialect.report(ctx, q, consumer, orNull(waitsSince), waiting, instance)
	})
	return err
}

// Prune deletes the consumer's inbox rows that are older than age, in short transactions.
func Prune[Tx any](ctx context.Context, in *Inbox[Tx], consumer string, age time.Duration) error {
	for {
		var deleted int64
		_, err := write(ctx, in, func(q Query) (err error) {
			deleted, err = in.dialect.prune(ctx, q, consumer, age)
			return err
		})
		if err != nil || deleted < pruneBatch {
			return err
		}
	}
}

// write runs statements in a transaction of their own.
func write[Tx any](ctx context.Context, in *Inbox[Tx], run func(Query) error) (Outcome, error) {
	return transact(ctx, in, func(_ Tx, tx Transaction) (Outcome, error) {
		err := run(tx.Query)
		if err == nil {
			err = tx.Commit(ctx)
		}
		return ownOutcome(err), err
	})
}

// transact runs work in a new transaction, and rolls back unless work has committed.
func transact[Tx any](
	ctx context.Context, in *Inbox[Tx], work func(Tx, Transaction) (Outcome, error),
) (outcome Outcome, err error) {
	native, tx, err := in.begin(ctx)
	if err != nil {
		return Unavailable, err
	}
	if tx.Release != nil {
		// After a failover, a pooled connection to the old primary stays read-only.
		defer func() { tx.Release(outcome != Unavailable) }()
	}
	defer rollback(ctx, tx)
	return work(native, tx)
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
