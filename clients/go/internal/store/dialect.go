package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"commitsend"
)

// Writer is where an application's calls go: a [Dialect], or a [Fake] in tests.
type Writer interface {
	Enqueue(context.Context, Query, commitsend.Message, TxCheck) (uuid.UUID, error)
	EnqueueMany(context.Context, Query, []commitsend.Message, TxCheck) ([]uuid.UUID, error)
	Accept(ctx context.Context, q Query, consumer string, id uuid.UUID) (bool, error)
	// Each of these four stores its function's result in dest.
	setTimer(ctx context.Context, tx Tx, dest any, t commitsend.Timer, e encoded) error
	cancelTimer(ctx context.Context, tx Tx, dest any, name string) error
	enqueueOnce(ctx context.Context, tx Tx, dest any, dedup commitsend.Dedup, e encoded) error
	erase(ctx context.Context, tx Tx, dest any, subjects string, dryRun bool) error
	// hint adds the fix to an error about a missing schema or privilege.
	hint(err error, role string) error
	Mark(context.Context, Query) (commitsend.Mark, error)
	EnqueuedSince(context.Context, Query, commitsend.Mark) ([]commitsend.Enqueued, error)
	PendingTimer(ctx context.Context, q Query, name string) (*commitsend.Enqueued, error)
}

// Dialect is the outbox's SQL for one kind of server: a [Schema] or [MySQL].
type Dialect interface {
	Writer
	// statement calls one of the outbox's functions.
	statement(function string, args ...any) Statement
	// acceptAndMark records id in the inbox, and marks the transaction for checkMark.
	acceptAndMark(ctx context.Context, q Query, consumer string, id uuid.UUID) (bool, error)
	// checkMark fails if the marked transaction has ended.
	checkMark(ctx context.Context, q Query) error
	// verifySQL checks the ticket without parameters, so that it needs no preparation. Outside a
	// transaction, a pooler could prepare it on one connection and run it on another.
	verifySQL(ticket uint64) string
	report(ctx context.Context, q Query, args ...any) error
	// prune deletes one batch of inbox rows, and returns their number.
	prune(ctx context.Context, q Query, consumer string, age time.Duration) (int64, error)
}

// sqlState returns the SQLSTATE of a pgx or lib/pq error, or "".
func sqlState(err error) string {
	var server interface{ SQLState() string }
	if errors.As(err, &server) {
		return server.SQLState()
	}
	return ""
}

// FakeHint ends the error for an unsupported database.
const FakeHint = "Hint: in tests, turn on the fake with outboxtest.Fake or outboxtest.FakeAll"

// isSQLite recognizes the error types of SQLite's drivers.
func isSQLite(err error) bool {
	return err != nil && strings.Contains(strings.ToLower(fmt.Sprintf("%T", err)), "sqlite")
}

// HintSQLite names the fake in an error of SQLite. Other errors are unchanged.
func HintSQLite(err error) error {
	if isSQLite(err) {
		return fmt.Errorf("commitsend: the database is SQLite, not PostgreSQL or MySQL: %w. %s", err, FakeHint)
	}
	return err
}

// IsMisconfigured reports whether an error of [Consumer.Probe] means that the schema or a privilege
// is missing, or that the consumer's name is rejected.
func IsMisconfigured(err error) bool {
	return slices.Contains([]string{"22023", "3F000", "42501", "42883", "42P01"}, sqlState(err)) ||
		hasNumber(err, mysqlMissing) || hasNumber(err, mysqlDenied) || MySQLNumber(err) == mysqlRejected
}

// IsConflict reports whether err is a serialization failure or a deadlock.
func IsConflict(err error) bool {
	const recordChanged, deadlock = 1020, 1213
	state, number := sqlState(err), MySQLNumber(err)
	return state == "40001" || state == "40P01" || number == recordChanged || number == deadlock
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
