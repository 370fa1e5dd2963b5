package pgxoutbox

import (
	"context"

	"github.com/jackc/pgx/v5"

	"commitsend/internal/store"
)

// fetch commits one statement in one round trip. Once it has found the pool exhausted, it uses the
// spare connection, so that it neither waits for a handler nor delays one.
func (d poolDriver) fetch(ctx context.Context, s store.Statement, row func(store.Rows) error) error {
	from := d
	if stat := d.pool.Stat(); stat.AcquiredConns() >= stat.MaxConns() || d.spare.Stat().TotalConns() > 0 {
		from.pool = d.spare
	}
	conn, err := from.acquire(ctx, store.ForMaintenance)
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
	err = conn.SendBatch(ctx, batch).Close()
	conn.release(err == nil)
	return err
}
