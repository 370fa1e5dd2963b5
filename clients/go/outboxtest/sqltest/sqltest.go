// Package sqltest starts a test outbox on database/sql: in PostgreSQL, or a fake beside any database.
package sqltest

import (
	"context"
	"database/sql"
	"testing"

	"commitsend"
	"commitsend/internal/store"
	"commitsend/outboxtest"
)

// DB is a transaction or a pool.
type DB interface {
	*sql.Tx | *sql.DB
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// Start returns an outbox that sees what is enqueued from now on. If db is a transaction, handlers
// run in its savepoints and nothing commits. Otherwise each handler commits its own transaction.
func Start[D DB](t testing.TB, db D, opts ...commitsend.Option) *outboxtest.Outbox[*sql.Tx] {
	return outboxtest.New(t, store.Session[*sql.Tx]{
		Store: store.SchemaOf(opts), Query: store.SQLQuery(db), Transact: store.SQLTransactor(db),
	})
}

// Reset is [outboxtest.Outbox.Reset] without an outbox.
func Reset[D DB](t testing.TB, db D, opts ...commitsend.Option) {
	Start(t, db, opts...).Reset()
}

// Fake is like [outboxtest.Fake], but runs each handler in a savepoint or transaction of db. The
// database needs no outbox, and may be SQLite.
func Fake[D DB](t testing.TB, db D) (context.Context, *outboxtest.Outbox[*sql.Tx]) {
	o := outboxtest.New(t, store.Session[*sql.Tx]{Store: store.NewFake(), Transact: store.SQLTransactor(db)})
	return o.Context(t.Context()), o
}
