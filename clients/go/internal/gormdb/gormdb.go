// Package gormdb reaches the connection and the transaction of a *gorm.DB.
package gormdb

import (
	"context"
	"database/sql"

	"gorm.io/gorm"

	"commitsend/internal/store"
)

// Pool returns db's pool or transaction without GORM's cache of prepared statements. MySQL cannot
// prepare a savepoint.
func Pool(db *gorm.DB) gorm.ConnPool {
	switch pool := db.Statement.ConnPool.(type) {
	case *gorm.PreparedStmtTX:
		return pool.Tx
	case *gorm.PreparedStmtDB:
		return pool.ConnPool
	default:
		return pool
	}
}

// Join returns a session of db that runs in tx.
func Join(ctx context.Context, db *gorm.DB, tx gorm.ConnPool) *gorm.DB {
	// A session with a context has its own copy of the statement.
	session := db.Session(&gorm.Session{Context: ctx, NewDB: true})
	session.Statement.ConnPool = tx
	return session
}

// Transactor uses savepoints if db is a transaction, and otherwise transactions. db may be nil.
func Transactor(db *gorm.DB) store.Transactor[*gorm.DB] {
	if db == nil {
		return store.NoTransactor(db)
	}
	return func(ctx context.Context, work func(context.Context, *gorm.DB) error) error {
		pool := Pool(db)
		if _, ok := pool.(gorm.TxCommitter); ok {
			return store.InSavepoint(ctx, pool, func() error { return work(ctx, Join(ctx, db, pool)) })
		}
		native, err := db.DB()
		if err != nil {
			return err
		}
		return store.SQLTransactor(native)(ctx, func(ctx context.Context, tx *sql.Tx) error {
			return work(ctx, Join(ctx, db, tx))
		})
	}
}
