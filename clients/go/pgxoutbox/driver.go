package pgxoutbox

import (
	"context"
	"database/sql"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"commitsend/internal/compat"
	"commitsend/internal/store"
)

func isoLevel(level sql.IsolationLevel) pgx.TxIsoLevel {
	return pgx.TxIsoLevel(strings.ToLower(level.String()))
}

func newDriver(db Beginner) store.Driver {
	if pool, ok := db.(*pgxpool.Pool); ok {
		driver := poolDriver{pool: pool}
		return store.Driver{Begin: driver.begin, Adapt: driver.adapt, Pool: driver.describe(), Dialer: driver}
	}
	driver := store.Driver{Begin: func(ctx context.Context, _ store.Use, level sql.IsolationLevel) (store.Transaction, error) {
		tx, err := db.BeginTx(ctx, pgx.TxOptions{IsoLevel: isoLevel(level)})
		if err != nil {
			return store.Transaction{}, err
		}
		result := transaction(tx)
		result.Release = func(bool) {}
		conn := connOf(tx)
		result.Abandon = func() { store.Interrupt(conn.PgConn()) }
		// A running handler may touch tx, so the connection keeps its slot in the pool until then.
		result.Reclaim = func() { _ = tx.Rollback(context.Background()) }
		return result, nil
	}}
	if url, ok := db.(URL); ok {
		driver.Dialer = urlDialer(url)
	}
	return driver
}

func transaction(tx pgx.Tx) store.Transaction {
	return store.Transaction{
		Native: tx,
		Query:  query(tx),
		Exec: func(ctx context.Context, sql string) error {
			_, err := tx.Exec(ctx, sql)
			return ended(err)
		},
		Commit:   tx.Commit,
		Rollback: tx.Rollback,
	}
}

type poolDriver struct {
	pool *pgxpool.Pool
	// spare has at most one connection, for fetches and heartbeats. adapt sets it.
	spare *pgxpool.Pool
}

// adapt replaces the pool by a copy that prepares no statements, if a pooler would lose them. That
// covers everything that a handler can run, including batches and COPY.
func (d poolDriver) adapt(ctx context.Context, _ bool) (store.Driver, error) {
	var loses bool
	err := pgx.BeginFunc(ctx, d.pool, func(tx pgx.Tx) (err error) {
		loses, err = store.LosesStatements(ctx, defaultQuery(tx), tx.Conn().PgConn().PID())
		return err
	})
	if err != nil {
		return store.Driver{}, d.describe().Explain(err)
	}
	closePool := func() {}
	if loses {
		config := d.pool.Config()
		config.ConnConfig.DefaultQueryExecMode = unpreparedMode(config.ConnConfig)
		if d.pool, err = pgxpool.NewWithConfig(ctx, config); err != nil {
			return store.Driver{}, err
		}
		closePool = d.pool.Close
	}
	// The spare pool outlives ctx, and connects only when it is first used.
	if d.spare, err = d.single(context.WithoutCancel(ctx)); err != nil {
		closePool()
		return store.Driver{}, err
	}
	closeAll := func() {
		// Close waits for a broken connection's cleanup.
		go d.spare.Close()
		closePool()
	}
	return store.Driver{Begin: d.begin, BeginWith: d.beginWith, Call: d.call, Close: closeAll}, nil
}

// single returns a pool for one connection. A pool, unlike a connection, runs the application's
// hooks such as BeforeConnect.
func (d poolDriver) single(ctx context.Context) (*pgxpool.Pool, error) {
	config := d.pool.Config()
	config.MinConns, config.MaxConns = 0, 1
	compat.Clear(config, "MinIdleConns")
	return pgxpool.NewWithConfig(ctx, config)
}

func (d poolDriver) begin(ctx context.Context, use store.Use, level sql.IsolationLevel) (store.Transaction, error) {
	conn, err := d.acquire(ctx, use)
	if err != nil {
		return store.Transaction{}, err
	}
	tx, err := conn.BeginTx(ctx, pgx.TxOptions{IsoLevel: isoLevel(level)})
	if err != nil {
		conn.release(false)
		return store.Transaction{}, err
	}
	return conn.transaction(tx), nil
}

func (d poolDriver) beginWith(
	ctx context.Context, level sql.IsolationLevel, first store.Statement, dest any, commit string,
) (store.Transaction, error) {
	conn, err := d.acquire(ctx, store.ForHandler)
	if err != nil {
		return store.Transaction{}, err
	}
	options := pgx.TxOptions{IsoLevel: isoLevel(level), CommitQuery: commit}
	tx, err := beginAndScan(ctx, conn.Conn.Conn(), options, first, dest)
	if err != nil {
		conn.release(false)
		return store.Transaction{}, err
	}
	result, low := conn.transaction(tx), tx.Conn().PgConn()
	result.IsIntact = func() bool { return low.TxStatus() == statusOpen && !low.IsClosed() && !low.IsBusy() }
	return result, nil
}

// beginAndScan takes one round trip if pgx can begin a transaction in a batch, and otherwise two.
func beginAndScan(
	ctx context.Context, conn *pgx.Conn, options pgx.TxOptions, first store.Statement, dest any,
) (pgx.Tx, error) {
	batch := new(pgx.Batch)
	beginner, ok := any(batch).(interface{ BeginTx(pgx.TxOptions) })
	if !ok {
		tx, err := conn.BeginTx(ctx, options)
		if err != nil {
			return nil, err
		}
		return tx, tx.QueryRow(ctx, first.SQL, first.Args...).Scan(dest)
	}
	beginner.BeginTx(options)
	batch.Queue(first.SQL, first.Args...).QueryRow(func(row pgx.Row) error { return row.Scan(dest) })
	results, err := runBatch(ctx, conn, batch)
	if err != nil {
		return nil, err
	}
	return results.(interface{ Tx() pgx.Tx }).Tx(), nil
}

// call commits one statement in one round trip.
func (d poolDriver) call(
	ctx context.Context, use store.Use, s store.Statement, row func(store.Rows) error,
) error {
	conn, err := d.acquire(ctx, use)
	if err != nil {
		return err
	}
	batch := new(pgx.Batch)
	batch.Queue("begin isolation level read committed")
	batch.Queue(s.SQL, s.Args...).Query(func(rows pgx.Rows) error {
		for rows.Next() {
			if err := row(rows); err != nil {
				return err
			}
		}
		return rows.Err()
	})
	batch.Queue("commit")
	_, err = runBatch(ctx, conn.Conn.Conn(), batch)
	conn.release(err == nil)
	return err
}
