package pgxoutbox

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"commitsend/internal/store"
)

// maintenanceWait is how long the consumer's own statements wait for the pool before they open a
// connection. pgxpool's default size can equal the number of workers.
const maintenanceWait = 2 * time.Second

func (d poolDriver) describe() *store.Pool {
	return &store.Pool{
		Setting: "pool_max_conns",
		Usage: func() (int, int) {
			stat := d.pool.Stat()
			return int(stat.AcquiredConns()), int(stat.MaxConns())
		},
		Try: func(ctx context.Context) error {
			return d.pool.AcquireFunc(ctx, func(*pgxpool.Conn) error { return nil })
		},
	}
}

// borrowed is a connection of a pool. own is that pool if it exists only for this connection.
type borrowed struct {
	*pgxpool.Conn
	own *pgxpool.Pool
}

func (d poolDriver) acquire(ctx context.Context, use store.Use) (borrowed, error) {
	switch use {
	case store.ForHandler:
		conn, err := d.pool.Acquire(ctx)
		if err != nil {
			err = d.describe().Explain(err)
		}
		return borrowed{Conn: conn}, err
	case store.ForRenewal:
		// Once the pool was exhausted, these neither wait for a handler nor delay one.
		stat := d.pool.Stat()
		if stat.IdleConns() == 0 && stat.TotalConns() >= stat.MaxConns() || d.spare.Stat().TotalConns() > 0 {
			d.pool = d.spare
		}
		fallthrough
	case store.ForMaintenance:
		limited, cancel := context.WithTimeout(ctx, maintenanceWait)
		defer cancel()
		if conn, err := d.pool.Acquire(limited); !errors.Is(err, context.DeadlineExceeded) {
			return borrowed{Conn: conn}, err
		}
	}
	own, err := d.single(ctx)
	if err != nil {
		return borrowed{}, err
	}
	conn, err := own.Acquire(ctx)
	if err != nil {
		go own.Close()
	}
	if store.IsRefused(err) && d.spare != nil && d.spare.Stat().TotalConns() > 0 {
		// The spare connection may be the last one that the server allows.
		conn, err = d.spare.Acquire(ctx)
		return borrowed{Conn: conn}, err
	}
	return borrowed{conn, own}, err
}

func (b borrowed) transaction(tx pgx.Tx) store.Transaction {
	result := transaction(tx)
	result.Release = b.release
	result.Abandon = func() { store.Interrupt(b.Hijack().PgConn()) }
	return result
}

func (b borrowed) release(reusable bool) {
	if !reusable {
		ctx, cancel := context.WithTimeout(context.Background(), store.CleanupTimeout)
		defer cancel()
		_ = b.Conn.Conn().Close(ctx)
	}
	b.Release()
	if b.own != nil {
		// Close waits for a broken connection's cleanup.
		go b.own.Close()
	}
}
