package gormoutbox

import (
	"context"
	"fmt"

	"gorm.io/gorm"

	"commitsend/internal/gormdb"
	"commitsend/internal/store"
	"commitsend/mysqloutbox"
	"commitsend/sqloutbox"
)

// Migrate installs or upgrades the outbox, as [sqloutbox.Migrate] and [mysqloutbox.Migrate] do. db
// may be a transaction.
func Migrate(ctx context.Context, db *gorm.DB) error {
	if store.FakeOf(ctx) != nil && db == nil {
		return nil
	}
	dialect, err := dialectOf(db)
	switch {
	case err != nil && store.FakeOf(ctx) != nil:
		return nil
	case err != nil:
		return err
	case db.Error != nil:
		return db.Error
	case dialect == store.MySQL{}:
		return mysqloutbox.Migrate(ctx, gormdb.Pool(db))
	case dialect != store.SchemaOf(nil):
		return fmt.Errorf(`commitsend: Migrate installs only the schema "outbox", not %s. `+
			"Hint: run `outbox migrate --schema NAME`", dialect)
	}
	return sqloutbox.Migrate(ctx, gormdb.Pool(db))
}
