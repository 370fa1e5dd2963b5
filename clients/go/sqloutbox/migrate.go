package sqloutbox

import (
	"context"
	"database/sql"

	"commitsend/internal/schema"
	"commitsend/internal/store"
)

// Execer is a *sql.DB, a *sql.Conn or a *sql.Tx.
type Execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// Migrate installs or upgrades the schema "outbox". It does nothing if the schema is current or
// newer. In a transaction, the change commits or rolls back with that transaction.
func Migrate(ctx context.Context, db Execer) error {
	return store.Migrate(ctx, db, func() error {
		_, err := db.ExecContext(ctx, schema.Postgres)
		return err
	})
}
