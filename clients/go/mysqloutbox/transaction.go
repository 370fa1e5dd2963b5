package mysqloutbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"commitsend/internal/store"
)

// sessionSQL returns the connection's id, and the server on which that id is valid. The upper
// bits of uuid_short() hold the server's start time, because a restarted server reuses ids.
const sessionSQL = "select connection_id(), concat_ws(' ', @@hostname, @@port, uuid_short() >> 24)"

// transaction runs with autocommit turned off. A deadlock ends the transaction, and each later
// write of a handler that ignored the error would otherwise commit by itself.
type transaction struct {
	*store.SQLTx
	pool    store.SQLPool
	session uint64
	server  string
	// ended means that a commit or rollback has succeeded, and broken that one has failed.
	ended, broken bool
}

func newDriver(pool store.SQLPool) store.Driver {
	return store.Driver{
		Begin: func(ctx context.Context, use store.Use, level sql.IsolationLevel) (store.Transaction, error) {
			return begin(ctx, pool, use, level)
		},
		Adapt: func(_ context.Context, reserve bool) (store.Driver, error) {
			return newDriver(store.NewSQLPool(pool.DB, reserve)), nil
		},
		Call: pool.Call, Pool: pool.Describe(), Close: pool.Unreserve,
	}
}

func begin(ctx context.Context, pool store.SQLPool, use store.Use, level sql.IsolationLevel) (store.Transaction, error) {
	inner, err := store.BeginSQL(ctx, pool, use, level)
	if err != nil {
		return store.Transaction{}, err
	}
	tx := &transaction{SQLTx: inner, pool: pool}
	_, err = tx.ExecContext(ctx, "set @commitsend_autocommit = @@autocommit, autocommit = 0")
	if err == nil && use == store.ForHandler {
		err = tx.QueryRowContext(ctx, sessionSQL).Scan(&tx.session, &tx.server)
	}
	if err != nil {
		tx.discard()
		return store.Transaction{}, store.HintSQLite(err)
	}
	// A cancelled transaction would return its connection to the pool with autocommit off.
	result := inner.Transaction()
	result.Commit = func(ctx context.Context) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		return tx.note(tx.Commit())
	}
	result.Rollback = func(context.Context) error { return tx.note(tx.Rollback()) }
	result.Release, result.Abandon = tx.release, tx.abandon
	return result, nil
}

func (tx *transaction) note(err error) error {
	tx.ended = tx.ended || err == nil
	tx.broken = tx.broken || err != nil && !errors.Is(err, sql.ErrTxDone)
	return err
}

func (tx *transaction) release(reusable bool) {
	// Turning autocommit on commits what is open, so it requires a transaction that surely ended.
	if reusable = reusable && tx.ended; reusable {
		ctx, cancel := context.WithTimeout(context.Background(), store.CleanupTimeout)
		defer cancel()
		_, err := tx.Conn.ExecContext(ctx, "set autocommit = @commitsend_autocommit")
		reusable = err == nil
	}
	tx.Release(reusable)
	if tx.broken {
		tx.kill()
	}
}

func (tx *transaction) abandon() {
	// The rollback rejects further statements at once, but waits for the running one.
	go tx.discard()
	tx.kill()
}

func (tx *transaction) discard() {
	_ = tx.Rollback()
	tx.Release(false)
}

// kill ends the session on the server. The driver only closes its socket, and the statement would
// keep running with its locks. If this fails, the next attempt waits for those locks.
func (tx *transaction) kill() {
	if tx.session == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), store.CleanupTimeout)
	defer cancel()
	_ = tx.pool.With(ctx, store.ForRenewal, func(conn *sql.Conn) error {
		var own uint64
		var server string
		err := conn.QueryRowContext(ctx, sessionSQL).Scan(&own, &server)
		if err == nil && server == tx.server && own != tx.session {
			_, _ = conn.ExecContext(ctx, fmt.Sprint("kill ", tx.session))
		}
		return err
	})
}
