package tests

import (
	"context"
	"database/sql"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"commitsend/consumer"
	"commitsend/internal/source"
	"commitsend/pgxoutbox"
	"commitsend/sqloutbox"
)

type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

func (l logLines) await(t *testing.T, text string) {
	t.Helper()
	for !strings.Contains(await(t, l), text) {
	}
}

func TestDeadlockOnThePoolIsLogged(t *testing.T) {
	t.Parallel()
	t.Run("pgx", func(t *testing.T) {
		pool := must(pgxpool.New(ctx, writerURL+"&pool_max_conns=1"))
		t.Cleanup(pool.Close)
		expectExhaustion(t, pgxoutbox.NewInbox(pool), pool.Ping)
	})
	t.Run("sql", func(t *testing.T) {
		db := openPostgres(t, "postgres", writerURL)
		db.SetMaxOpenConns(1)
		expectExhaustion(t, sqloutbox.NewInbox(db), db.PingContext)
	})
}

func expectExhaustion[Tx any](t *testing.T, inbox *consumer.Inbox[Tx], usePool func(context.Context) error) {
	t.Parallel()
	log := make(logLines, 1000)
	config := consumer.Config{
		Name: unique(), ShutdownTimeout: time.Millisecond, Logger: slog.New(slog.NewTextHandler(log, nil)),
	}
	b := start(t, inbox, config, func(ctx context.Context, _ Tx, _ consumer.Message) error { return usePool(ctx) })
	log.await(t, "the connection pool has 1, which leaves none")
	b.deliver(ctx, source.Message{})
	log.await(t, "the connection pool is exhausted: 1 of 1")
	equal(t, b.stop(), nil)
	log.await(t, "stopped after a shutdown")
}

func TestQueueIsReadWhileTheApplicationOccupiesItsSQLPool(t *testing.T) {
	db, name, entered := openPostgres(t, "pgx", writerURL), unique(), make(chan struct{}, 1)
	db.SetMaxOpenConns(2)
	b := startWith(t, consumer.RunWithoutTransaction[*sql.Tx], sqloutbox.NewInbox(db), consumer.Config{Name: name},
		func(context.Context, *consumer.Delivery[*sql.Tx], consumer.Message) error {
			entered <- struct{}{}
			return nil
		})
	occupied, release := context.WithCancel(ctx)
	must(db.BeginTx(occupied, nil))
	go db.BeginTx(occupied, nil)
	appendKeys(sqlDriver(t, "pgx").inbox(), name, "a")
	await(t, entered)
	release()
	equal(t, b.stop(), nil)
	until(t, func() bool { return db.Stats().InUse == 0 })
}

func TestShutdownEndsAStatementThatIgnoresItsContext(t *testing.T) {
	t.Parallel()
	eachDriver(t, stuckStatement, stuckStatement)
	t.Run("wrapped pool", func(t *testing.T) {
		pool, d := must(pgxpool.New(ctx, writerURL)), pgxDriver(t, pgx.QueryExecModeExec)
		expectEndedStatement(t, d, pgxoutbox.NewInbox(struct{ *pgxpool.Pool }{pool}))
		until(t, func() bool { return pool.Stat().AcquiredConns() == 0 })
		pool.Close()
	})
}

func stuckStatement[Tx any](t *testing.T, d driver[Tx]) { expectEndedStatement(t, d, d.inbox()) }

func expectEndedStatement[Tx any](t *testing.T, db driver[Tx], inbox *consumer.Inbox[Tx]) {
	config := consumer.Config{Name: unique(), MaxAttempts: 1, ShutdownTimeout: time.Millisecond}
	statement, cause := "select pg_sleep(3600) as "+config.Name, make(chan error, 1)
	b := startWith(t, consumer.RunWithoutTransaction[Tx], inbox, config,
		func(limited context.Context, d *consumer.Delivery[Tx], _ consumer.Message) error {
			cause <- d.Transaction(limited, func(_ context.Context, tx Tx) error { return db.exec(ctx, tx, statement) })
			return nil
		})
	b.deliver(ctx, source.Message{})
	const waits = "select coalesce(wait_event, '') from pg_stat_activity where query = $1"
	until(t, func() bool { return strings.Join(column[string](waits, statement), "") == "PgSleep" })
	equal(t, b.stop(), nil)
	equal(t, await(t, cause), consumer.ErrShutdown)
	until(t, func() bool { return len(column[string](waits, statement)) == 0 })
	equal(t, len(deadLetters(config.Name)), 0)
}
