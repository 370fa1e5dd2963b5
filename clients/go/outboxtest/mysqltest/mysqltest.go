// Package mysqltest starts a test outbox on MySQL or MariaDB, with database/sql.
package mysqltest

import (
	"database/sql"
	"testing"

	"commitsend/internal/store"
	_ "commitsend/mysqloutbox" // Sets store.MySQLNumber.
	"commitsend/outboxtest"
	"commitsend/outboxtest/sqltest"
)

// Start returns an outbox that sees what is enqueued from now on. If db is a transaction, handlers
// run in its savepoints and nothing commits. Otherwise each handler commits its own transaction.
func Start[D sqltest.DB](t testing.TB, db D) *outboxtest.Outbox[*sql.Tx] {
	return outboxtest.New(t, store.Session[*sql.Tx]{
		Store: store.MySQL{}, Query: store.SQLQuery(db), Transact: store.SQLTransactor(db),
	})
}

// Reset is [outboxtest.Outbox.Reset] without an outbox.
func Reset[D sqltest.DB](t testing.TB, db D) {
	Start(t, db).Reset()
}
