package store

import (
	"context"
	"database/sql"
)

// SQLBeginner is a [SQLPool], a *sql.DB or a *sql.Conn.
type SQLBeginner interface {
	BeginTx(ctx context.Context, options *sql.TxOptions) (*sql.Tx, error)
}

// SQLTx is a database/sql transaction that no context ends. database/sql rolls back a cancelled
// transaction in the background, and the connection cannot safely be used or discarded meanwhile.
type SQLTx struct {
	*sql.Tx
	// Conn is nil unless the transaction has borrowed it from a [SQLPool].
	Conn   *sql.Conn
	pool   SQLPool
	use    Use
	cancel context.CancelFunc
	// cancelled means that database/sql or the driver disposes of the connection.
	cancelled bool
}

// BeginSQL starts a transaction.
func BeginSQL(ctx context.Context, db SQLBeginner, use Use, level sql.IsolationLevel) (*SQLTx, error) {
	tries := 1
	if pool, ok := db.(SQLPool); ok && use == ForProbe {
		// A pool opens a connection only after its idle ones have failed.
		tries += pool.Stats().Idle + cap(pool.reserved)
	}
	for {
		tx, err := beginSQL(ctx, db, use, level)
		if tries--; err == nil || tries == 0 {
			return tx, err
		}
	}
}

func beginSQL(ctx context.Context, db SQLBeginner, use Use, level sql.IsolationLevel) (*SQLTx, error) {
	tx := &SQLTx{use: use}
	if pool, ok := db.(SQLPool); ok {
		var err error
		if tx.Conn, err = pool.take(ctx, use); err != nil {
			return nil, err
		}
		db, tx.pool = tx.Conn, pool
	}
	var lasting context.Context
	lasting, tx.cancel = context.WithCancel(context.WithoutCancel(ctx))
	err := tx.Within(ctx, func() (err error) {
		tx.Tx, err = db.BeginTx(lasting, &sql.TxOptions{Isolation: level})
		return err
	})
	if err == nil && tx.cancelled {
		err = ctx.Err()
	}
	if err != nil {
		tx.Release(false)
		return nil, err
	}
	return tx, nil
}

// Within runs a step that takes no context, and cancels the transaction if ctx ends meanwhile.
func (tx *SQLTx) Within(ctx context.Context, step func() error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, tx.cancel)
	err := step()
	tx.cancelled = !stop() || tx.cancelled
	return err
}

// Cancel ends the transaction in the background. pgx and lib/pq then close the connection.
func (tx *SQLTx) Cancel() {
	tx.cancelled = true
	tx.cancel()
	go tx.Release(false)
}

// Release returns the connection of a transaction that has ended to its pool, or closes it.
func (tx *SQLTx) Release(reusable bool) {
	defer tx.cancel()
	if tx.Conn == nil {
		return
	}
	if !reusable && !tx.cancelled {
		discard(tx.Conn)
	}
	tx.pool.put(tx.Conn, tx.use, reusable && !tx.cancelled)
}

// Transaction returns tx for a server that keeps no state of the consumer's in the session.
func (tx *SQLTx) Transaction() Transaction {
	return Transaction{
		Native: tx.Tx,
		Query:  SQLQuery(tx.Tx),
		Exec: func(ctx context.Context, statement string) error {
			_, err := tx.ExecContext(ctx, statement)
			return err
		},
		Commit:   func(ctx context.Context) error { return tx.Within(ctx, tx.Commit) },
		Rollback: func(ctx context.Context) error { return tx.Within(ctx, tx.Rollback) },
		Release:  tx.Release,
		Abandon:  tx.Cancel,
	}
}
