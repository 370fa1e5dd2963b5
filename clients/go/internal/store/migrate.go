package store

import (
	"context"
	"fmt"
	"slices"
)

// Migrate runs a driver's migration of db. With a fake, a nil db or SQLite needs none. Any other
// database is still migrated, because other tests may use its outbox.
func Migrate(ctx context.Context, db any, run func() error) error {
	faked := FakeOf(ctx) != nil
	if faked && IsNil(db) {
		return nil
	}
	err := run()
	// PostgreSQL reports a duplicate if another process has installed the schema meanwhile. That
	// aborts a caller's transaction, whose first error is then the useful one.
	if slices.Contains([]string{"23505", "42P06", "42P07"}, sqlState(err)) {
		if again := run(); sqlState(again) != "25P02" {
			err = again
		}
	}
	switch {
	case err == nil || faked && isSQLite(err):
		return nil
	case isSQLite(err):
		return HintSQLite(err)
	}
	return fmt.Errorf("commitsend: cannot migrate the outbox: %w", err)
}
