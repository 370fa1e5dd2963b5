// Package gormtest starts a test outbox on GORM: in PostgreSQL or MySQL, or a fake beside any database.
package gormtest

import (
	"context"
	"testing"

	"gorm.io/gorm"

	"commitsend"
	"commitsend/gormoutbox"
	"commitsend/internal/gormdb"
	"commitsend/internal/store"
	"commitsend/outboxtest"
)

// Start returns an outbox that sees what is enqueued from now on. If db is a transaction, handlers
// run in its savepoints and nothing commits. Otherwise each handler commits its own transaction.
func Start(t testing.TB, db *gorm.DB) *outboxtest.Outbox[*gorm.DB] {
	session := store.Session[*gorm.DB]{Query: store.SQLQuery(gormdb.Pool(db)), Transact: gormdb.Transactor(db)}
	switch name := db.Dialector.Name(); name {
	case "postgres":
		var opts []commitsend.Option
		if schema, ok := db.Plugins[gormoutbox.Schema("").Name()].(gormoutbox.Schema); ok {
			opts = append(opts, commitsend.WithSchema(string(schema)))
		}
		session.Store = store.SchemaOf(opts)
	case "mysql":
		session.Store = store.MySQL{}
	default:
		t.Fatalf("commitsend: the database is %s, not PostgreSQL or MySQL. Hint: call gormtest.Fake", name)
	}
	return outboxtest.New(t, session)
}

// Reset is [outboxtest.Outbox.Reset] without an outbox.
func Reset(t testing.TB, db *gorm.DB) {
	Start(t, db).Reset()
}

// Fake is like [outboxtest.Fake], but runs each handler in a savepoint or transaction of db. The
// database needs no outbox, and may be SQLite.
func Fake(t testing.TB, db *gorm.DB) (context.Context, *outboxtest.Outbox[*gorm.DB]) {
	o := outboxtest.New(t, store.Session[*gorm.DB]{Store: store.NewFake(), Transact: gormdb.Transactor(db)})
	return o.Context(t.Context()), o
}
