package store

import (
	"context"
	"database/sql"
	"fmt"
	"reflect"
	"sync/atomic"
)

// Transactor runs work in a transaction or a savepoint. If work fails or panics, it rolls
// back. It returns work's error unchanged.
type Transactor[Tx any] func(ctx context.Context, work func(context.Context, Tx) error) error

// Execer is a *sql.DB, a *sql.Conn or a *sql.Tx.
type Execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// NoTransactor passes tx to the work, and cannot roll back.
func NoTransactor[Tx any](tx Tx) Transactor[Tx] {
	return func(ctx context.Context, work func(context.Context, Tx) error) error { return work(ctx, tx) }
}

// SQLTransactor uses savepoints of a *sql.Tx, and transactions of a [SQLBeginner]. db may be nil.
func SQLTransactor(db any) Transactor[*sql.Tx] {
	if IsNil(db) {
		return NoTransactor[*sql.Tx](nil)
	}
	return func(ctx context.Context, work func(context.Context, *sql.Tx) error) error {
		if tx, ok := db.(*sql.Tx); ok {
			return InSavepoint(ctx, tx, func() error { return work(ctx, tx) })
		}
		tx, err := db.(SQLBeginner).BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if err := work(ctx, tx); err != nil {
			return err
		}
		if err := tx.Commit(); err != nil {
			return CannotCommit(err)
		}
		return nil
	}
}

// savepoints makes names unique. On MySQL, a savepoint replaces an outer one of the same name.
var savepoints atomic.Int64

// InSavepoint runs work, and rolls its statements back unless it succeeds.
func InSavepoint(ctx context.Context, tx Execer, work func() error) error {
	savepoint := fmt.Sprint("savepoint commitsend_test_", savepoints.Add(1))
	if _, err := tx.ExecContext(ctx, savepoint); err != nil {
		return err
	}
	released := false
	defer func() {
		if !released {
			// If these fail, the transaction has ended, and its next statement reports that.
			_, _ = tx.ExecContext(context.WithoutCancel(ctx), "rollback to "+savepoint)
			_, _ = tx.ExecContext(context.WithoutCancel(ctx), "release "+savepoint)
		}
	}()
	if err := work(); err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, "release "+savepoint); err != nil {
		return CannotCommit(err)
	}
	released = true
	return nil
}

// IsNil reports whether db is nil or a nil pointer.
func IsNil(db any) bool {
	value := reflect.ValueOf(db)
	return db == nil || value.Kind() == reflect.Pointer && value.IsNil()
}
