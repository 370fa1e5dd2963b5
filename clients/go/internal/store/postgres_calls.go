package store

import (
	"context"
	"time"

	"commitsend"
)

const setTimerSQL = `select {schema}.set_timer_bytes(
	$1::text, $2::text, $3::bytea, $4::text, $5::timestamptz, $6::bigint * interval '1 microsecond',
	$7::text, $8::text, $9::bigint * interval '1 microsecond', $10::text, $11::text::jsonb,
	$12::text::uuid)::text`

const enqueueOnceSQL = `select {schema}.enqueue_once_bytes(
	$1::text, $2::bigint * interval '1 microsecond',
	$3::text, $4::bytea, $5::text, $6::text, $7::text::jsonb,
	coalesce($8::timestamptz, clock_timestamp() + $9::bigint * interval '1 microsecond'),
	coalesce($10::timestamptz, clock_timestamp() + $11::bigint * interval '1 microsecond'),
	$12::text::uuid)::text`

func (s Schema) setTimer(ctx context.Context, tx Tx, id any, t commitsend.Timer, e encoded) error {
	return s.value(ctx, tx, id, setTimerSQL, t.Name, e.Topic, e.Payload, e.ContentType,
		instantOf(t.At), unlessZero(t.After, time.Duration.Microseconds),
		orNull(t.Cron), orNull(t.TimeZone), unlessZero(t.MaxWait, time.Duration.Microseconds),
		orNull(e.Key), e.Headers, orNull(e.ID))
}

func (s Schema) cancelTimer(ctx context.Context, tx Tx, inTime any, name string) error {
	return s.value(ctx, tx, inTime, "select {schema}.cancel_timer($1::text)", name)
}

func (s Schema) enqueueOnce(
	ctx context.Context, tx Tx, id any, dedup commitsend.Dedup, e encoded,
) error {
	args := append([]any{dedup.Key, dedup.Window.Microseconds()}, e.arguments()...)
	return s.value(ctx, tx, id, enqueueOnceSQL, args...)
}

func (s Schema) erase(ctx context.Context, tx Tx, counts any, subjects string, dryRun bool) error {
	const statement = "select {schema}.erase($1::text::jsonb, $2::boolean)::text"
	return s.value(ctx, tx, counts, statement, subjects, dryRun)
}

// value runs a statement that writes and returns one value.
func (s Schema) value(ctx context.Context, tx Tx, dest any, statement string, args ...any) error {
	return s.write(ctx, tx.Query, statement+tx.Check.sql(), args, func(rows Rows) error {
		return rows.Scan(dest)
	})
}

// instantOf returns SQL NULL for the zero time.
func instantOf(at time.Time) any {
	return orNull(at.UTC().Truncate(time.Microsecond))
}

// unlessZero converts a duration, and returns SQL NULL for zero.
func unlessZero[T any](duration time.Duration, convert func(time.Duration) T) any {
	if duration == 0 {
		return nil
	}
	return convert(duration)
}
