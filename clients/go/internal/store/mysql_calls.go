package store

import (
	"context"
	"time"

	"commitsend"
)

func (d MySQL) setTimer(ctx context.Context, tx Tx, id any, t commitsend.Timer, e encoded) error {
	rows, err := d.prepare(ctx, tx.Query, []encoded{e}, tx.Check)
	if err != nil {
		return err
	}
	m := rows[0]
	return d.call(ctx, tx.Query, id, "set_timer", t.Name, m.Topic, m.Payload, m.ContentType,
		instantOf(t.At), unlessZero(t.After, time.Duration.Seconds),
		orNull(t.Cron), orNull(t.TimeZone), unlessZero(t.MaxWait, time.Duration.Seconds),
		orNull(m.Key), orNull(string(m.Headers)), m.ID[:])
}

func (d MySQL) cancelTimer(ctx context.Context, tx Tx, inTime any, name string) error {
	if err := d.verify(ctx, tx.Query, tx.Check); err != nil {
		return err
	}
	return d.call(ctx, tx.Query, inTime, "cancel_timer", name)
}

func (d MySQL) enqueueOnce(
	ctx context.Context, tx Tx, id any, dedup commitsend.Dedup, e encoded,
) error {
	rows, err := d.prepare(ctx, tx.Query, []encoded{e}, tx.Check)
	if err != nil {
		return err
	}
	args := append([]any{dedup.Key, dedup.Window.Seconds()}, rows[0].arguments()...)
	return d.call(ctx, tx.Query, id, "enqueue_once", args...)
}

func (d MySQL) erase(ctx context.Context, tx Tx, counts any, subjects string, dryRun bool) error {
	if err := d.verify(ctx, tx.Query, tx.Check); err != nil {
		return err
	}
	return d.call(ctx, tx.Query, counts, "erase", subjects, dryRun)
}
