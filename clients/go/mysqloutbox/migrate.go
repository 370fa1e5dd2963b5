package mysqloutbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"commitsend/internal/schema"
	"commitsend/internal/store"
)

const (
	noSuchTable = 1146
	// lockName is also the lock of `outbox migrate`.
	lockName = "left(sha2(concat('outbox ', database()), 256), 64)"
)

// Execer is a *sql.DB, a *sql.Conn or a *sql.Tx.
type Execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// Migrate installs or upgrades the outbox in the connection's database. It does nothing if the
// schema is current or newer. Otherwise it commits an open transaction, as all DDL does on MySQL.
// It waits up to 5 minutes for another process's migration.
func Migrate(ctx context.Context, db Execer) error {
	return store.Migrate(ctx, db, func() error { return migrate(ctx, db) })
}

// MigrateAtLeast is [Migrate] for a migration that names the schema version that the application
// needs. It fails before any change if this module's schema is older.
func MigrateAtLeast(ctx context.Context, db Execer, version int) error {
	if err := schema.Require(schema.MySQL, version); err != nil {
		return err
	}
	return Migrate(ctx, db)
}

func migrate(ctx context.Context, db Execer) (err error) {
	switch session := db.(type) {
	case *sql.Conn, Tx:
	case interface {
		Conn(context.Context) (*sql.Conn, error)
	}:
		conn, err := session.Conn(ctx)
		if err != nil {
			return err
		}
		defer conn.Close()
		db = conn
	default:
		return fmt.Errorf("a %T may use several connections. Hint: pass a *sql.DB, *sql.Conn or *sql.Tx", db)
	}
	if current, err := isCurrent(ctx, db); current || err != nil {
		return err
	}
	// An open transaction would keep its snapshot, and a table lock that the lock's holder needs.
	if _, err := db.ExecContext(ctx, "commit"); err != nil {
		return err
	}
	var locked sql.NullBool
	if err := db.QueryRowContext(ctx, "select get_lock("+lockName+", 300)").Scan(&locked); err != nil {
		return err
	}
	if !locked.Bool {
		return errors.New("another migration has held the lock for 5 minutes. Hint: try again when it has ended")
	}
	defer cleanUp(ctx, db, "do release_lock("+lockName+")", &err)
	if current, err := isCurrent(ctx, db); current || err != nil {
		return err
	}

	_, body, _ := strings.Cut(schema.MySQL, "delimiter $$\n")
	statements := strings.Split(body[:strings.LastIndex(body, "$$\ndelimiter ;")], "$$\n")
	last := len(statements) - 1
	for i, statement := range statements[:last] {
		// Without arguments, the driver does not prepare the statement.
		if _, err := db.ExecContext(ctx, statement); err != nil {
			return err
		}
		if i == 0 {
			// The first statement saves the session's settings, and the last restores them.
			defer cleanUp(ctx, db, statements[last], &err)
		}
	}
	return nil
}

// cleanUp runs a statement even if ctx has ended, and keeps the first error in result.
func cleanUp(ctx context.Context, db Execer, statement string, result *error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), store.CleanupTimeout)
	defer cancel()
	if _, err := db.ExecContext(ctx, statement); *result == nil {
		*result = err
	}
}

func isCurrent(ctx context.Context, db Execer) (bool, error) {
	var installed, routines int
	err := db.QueryRowContext(ctx, `select coalesce(max(version), 0), (
		select count(*) from information_schema.routines
		where routine_schema = database() and routine_name = 'outbox_enqueue_bytes'
	) from outbox_migrations`).Scan(&installed, &routines)
	if store.MySQLNumber(err) == noSuchTable {
		return false, nil
	}
	return installed >= schema.Version(schema.MySQL) && routines > 0, err
}
