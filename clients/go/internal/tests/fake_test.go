package tests

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"commitsend"
	"commitsend/consumer"
	"commitsend/gormoutbox"
	"commitsend/mysqloutbox"
	"commitsend/outboxtest"
	"commitsend/outboxtest/gormtest"
	"commitsend/outboxtest/pgxtest"
	"commitsend/pgxoutbox"
	"commitsend/sqloutbox"
)

func TestFakeNeedsNoDatabase(t *testing.T) {
	t.Run("pgx", withoutDatabase(bindPgx, func(
		ctx context.Context, id uuid.UUID, handle func(context.Context, pgx.Tx) error,
	) (bool, error) {
		return pgxoutbox.Once(ctx, nil, "c", id, handle)
	}))
	t.Run("sql", withoutDatabase(bindSQL, func(
		ctx context.Context, id uuid.UUID, handle func(context.Context, *sql.Tx) error,
	) (bool, error) {
		return sqloutbox.Once(ctx, (*sql.DB)(nil), "c", id, handle)
	}))
	t.Run("mysql", withoutDatabase(bindMySQL, func(
		ctx context.Context, id uuid.UUID, handle func(context.Context, *sql.Tx) error,
	) (bool, error) {
		return mysqloutbox.Once(ctx, nil, "c", id, handle)
	}))
	t.Run("GORM", withoutDatabase(bindGORM, func(
		ctx context.Context, id uuid.UUID, handle func(context.Context, *gorm.DB) error,
	) (bool, error) {
		return gormoutbox.Once(ctx, nil, "c", id, handle)
	}))
}

func withoutDatabase[Tx any](
	bind func(context.Context, Tx) application,
	once func(context.Context, uuid.UUID, func(context.Context, Tx) error) (bool, error),
) func(*testing.T) {
	return func(t *testing.T) {
		t.Parallel()
		var none Tx
		ctx, box := outboxtest.Fake(t, none)
		drainTimers(t, rig[Tx]{box, bind, func(work func(application)) { work(bind(ctx, none)) }})
		box.Reset()
		id, failure := uuid.New(), errors.New("failure")
		for i, result := range []error{failure, nil, nil} {
			fresh, err := once(ctx, id, func(ctx context.Context, tx Tx) error {
				must(bind(ctx, tx).enqueue(placed(i)))
				return result
			})
			equal(t, []any{fresh, err, len(box.Enqueued())}, []any{i == 1, result, min(i, 1)})
		}
	}
}

func TestFakeChecksArguments(t *testing.T) {
	ctx, box := outboxtest.Fake[pgx.Tx](t, nil)
	app := bindPgx(ctx, nil)
	for want, err := range map[string]error{
		"payload is nil": second(app.enqueue(commitsend.Message{Topic: "t"})),
		`topic is "a b"`: second(app.enqueue(commitsend.Message{Topic: "a b", Payload: 1})),
		"key has 513":    second(app.enqueue(commitsend.Message{Topic: "t", Payload: 1, Key: strings.Repeat("k", 513)})),
		"at index 1":     second(pgxoutbox.EnqueueMany(ctx, nil, []commitsend.Message{placed(1), {Payload: 1}})),
		"dedup window":   second(app.once(placed(1), commitsend.Dedup{Key: "k"})),
		"name has 0":     second(app.set(commitsend.Timer{After: time.Hour, Message: placed(1)})),
		"exactly one":    second(app.set(commitsend.Timer{Name: "n", Message: placed(1)})),
		"cannot erase":   second(pgxoutbox.Erase(ctx, nil, commitsend.Subjects{})),
	} {
		errorContains(t, err, want)
	}
	equal(t, len(box.Enqueued()), 0)
	for want, misuse := range map[string]func(*outboxtest.Outbox[any]){
		"no timer named": func(box *outboxtest.Outbox[any]) { box.FireTimer("n") },
		"cannot advance": func(box *outboxtest.Outbox[any]) { box.Advance(-1) },
		"has no topic":   func(box *outboxtest.Outbox[any]) { collect(box) },
	} {
		errorContains(t, failureOf(t, func(t testing.TB) { misuse(second(outboxtest.Fake[any](t, nil))) }), want)
	}
}

func TestEndlessDrainFails(t *testing.T) {
	ctx, box := outboxtest.Fake[pgx.Tx](t, nil)
	box.Subscribe(func(ctx context.Context, tx pgx.Tx, _ consumer.Message) error {
		return second(pgxoutbox.Enqueue(ctx, tx, placed(1)))
	}, "orders")
	must(0, pgxoutbox.Transact(ctx, nil, func(tx pgxoutbox.Tx) error { return tx.Send(ctx, "orders", 1, 1) }))
	deliveries, err := box.Drain(ctx)
	errorContains(t, err, "handlers keep enqueueing")
	equal(t, deliveries, 10_000)
}

func TestCatchAllEndsWithItsTest(t *testing.T) {
	tx := must(admin.Begin(ctx))
	defer tx.Rollback(ctx)
	stored := pgxtest.Start(t, tx)
	t.Run("fake", func(t *testing.T) {
		_, fake := outboxtest.Fake[pgx.Tx](t, nil)
		fake.CatchAll()
		must(pgxoutbox.Enqueue(ctx, tx, placed(1)))
		must(pgxoutbox.Enqueue(stored.Context(ctx), tx, placed(2)))
		equal(t, collect(fake, "orders")(), "1")
	})
	must(pgxoutbox.Enqueue(ctx, tx, placed(3)))
	equal(t, collect(stored, "orders")(), "23")
}

// sqliteError has a type name like those of SQLite's drivers.
type sqliteError struct{}

func (sqliteError) Error() string { return "syntax error" }

type sqliteDB struct{}

func (sqliteDB) QueryContext(context.Context, string, ...any) (*sql.Rows, error) {
	return nil, sqliteError{}
}
func (sqliteDB) ExecContext(context.Context, string, ...any) (sql.Result, error) {
	return nil, sqliteError{}
}

func TestUnsupportedDatabaseNeedsTheFake(t *testing.T) {
	orm := must(gorm.Open(asSQLite{postgres.New(postgres.Config{Conn: openPostgres(t, "pgx", databaseURL)})}))
	run := func(ctx context.Context) []error {
		return []error{
			second(sqloutbox.EnqueueWithoutTx(ctx, sqliteDB{}, []commitsend.Message{placed(1)})),
			second(mysqloutbox.EnqueueWithoutTx(ctx, sqliteDB{}, []commitsend.Message{placed(2)})),
			orm.Transaction(func(tx *gorm.DB) error { return second(gormoutbox.Enqueue(ctx, tx, placed(3))) }),
			sqloutbox.Migrate(ctx, sqliteDB{}), gormoutbox.Migrate(ctx, orm),
		}
	}
	for _, err := range run(ctx) {
		errorContains(t, err, "outboxtest.Fake")
	}
	faked, box := gormtest.Fake(t, orm)
	equal(t, errors.Join(run(faked)...), nil)
	equal(t, second(gormoutbox.Enqueue(faked, orm, placed(4))), gormoutbox.ErrNoTransaction)
	equal(t, collect(box, "orders")(), "123")
}
