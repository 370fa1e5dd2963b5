package store

import (
	"context"
	"time"

	"github.com/google/uuid"
)

// Accept records id in the inbox, and returns false if it was there already.
func (s Schema) Accept(ctx context.Context, q Query, consumer string, id uuid.UUID) (bool, error) {
	var fresh bool
	err := q.scan(ctx, &fresh, s.sql("select {schema}.accept($1::text, $2::text::uuid)"),
		consumer, id.String())
	return fresh, s.hint(err, writerRole)
}

// guard adds nothing. Both pgx and lib/pq return an error if the server rolls back an aborted
// transaction instead of committing it.
func (Schema) guard(_ context.Context, _ Query, handle func() error) error {
	return handle()
}

// interrupted probes the transaction, because the error may come from another PostgreSQL server.
func (Schema) interrupted(ctx context.Context, q Query, err error) bool {
	return isOutage(err) && q.exec(ctx, "select 1") != nil
}

func (s Schema) deadLetter(ctx context.Context, q Query, args ...any) error {
	const statement = `select {schema}.dead_letter($1::text, $2::text::uuid, $3::text, $4::integer,
		$5::bigint, $6::bytea, $7::bytea, $8::text, $9::text::jsonb, $10::integer, $11::text)`
	return s.hint(q.exec(ctx, s.sql(statement), args...), writerRole)
}

func (s Schema) report(ctx context.Context, q Query, args ...any) error {
	const statement = "select {schema}.report_consumer($1::text, $2::timestamptz, $3::bigint, $4::text)"
	return s.hint(q.exec(ctx, s.sql(statement), args...), writerRole)
}

func (s Schema) prune(ctx context.Context, q Query, consumer string, age time.Duration) (int64, error) {
	const statement = `select {schema}.prune_inbox(
		$1::text, $2::bigint * interval '1 microsecond', $3::integer)`
	var deleted int64
	err := q.scan(ctx, &deleted, s.sql(statement), consumer, age.Microseconds(), pruneBatch)
	return deleted, s.hint(err, writerRole)
}
