// Package gormoutbox enqueues and accepts messages in GORM transactions on MySQL and MariaDB.
package gormoutbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/google/uuid"
	"gorm.io/gorm"

	"commitsend"
	"commitsend/mysqloutbox"
)

// ErrNoTransaction is returned for a *gorm.DB that is not a transaction.
var ErrNoTransaction = errors.New("commitsend: called outside a transaction. " +
	"Hint: pass the tx of db.Transaction(func(tx *gorm.DB) error { … })")

// Enqueue writes a message in tx and returns its id. The relay publishes it if tx commits.
func Enqueue(ctx context.Context, tx *gorm.DB, message commitsend.Message) (uuid.UUID, error) {
	native, err := unwrap(tx)
	if err != nil {
		return uuid.Nil, err
	}
	return mysqloutbox.Enqueue(ctx, native, message)
}

// EnqueueMany writes at most 10,000 messages in tx with one call, and returns their ids in the same
// order.
func EnqueueMany(
	ctx context.Context, tx *gorm.DB, messages []commitsend.Message,
) ([]uuid.UUID, error) {
	native, err := unwrap(tx)
	if err != nil {
		return nil, err
	}
	return mysqloutbox.EnqueueMany(ctx, native, messages)
}

// Accept records in tx that the named consumer applies the message id. It returns false if the
// consumer has already applied it.
func Accept(ctx context.Context, tx *gorm.DB, name string, id uuid.UUID) (bool, error) {
	native, err := unwrap(tx)
	if err != nil {
		return false, err
	}
	return mysqloutbox.Accept(ctx, native, name, id)
}

// Join returns a session of db that runs in tx, such as the transaction of a consumer's handler.
func Join(ctx context.Context, db *gorm.DB, tx *sql.Tx) *gorm.DB {
	// A session with a context has its own copy of the statement.
	session := db.Session(&gorm.Session{Context: ctx, NewDB: true})
	session.Statement.ConnPool = tx
	return session
}

func unwrap(tx *gorm.DB) (mysqloutbox.Tx, error) {
	if name := tx.Dialector.Name(); name != "mysql" {
		return nil, fmt.Errorf("commitsend: the database is %s, and gormoutbox needs MySQL. "+
			"Hint: on PostgreSQL, pass the *sql.Tx to package sqloutbox", name)
	}
	if tx.Error != nil {
		return nil, tx.Error
	}
	native, ok := tx.Statement.ConnPool.(mysqloutbox.Tx)
	if !ok {
		return nil, ErrNoTransaction
	}
	return native, nil
}
