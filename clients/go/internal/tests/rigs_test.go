package tests

import (
	"context"
	"database/sql"
	"fmt"
	"runtime"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	gormmysql "gorm.io/driver/mysql"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"commitsend"
	"commitsend/gormoutbox"
	"commitsend/mysqloutbox"
	"commitsend/outboxtest"
	"commitsend/outboxtest/gormtest"
	"commitsend/outboxtest/mysqltest"
	"commitsend/outboxtest/pgxtest"
	"commitsend/outboxtest/sqltest"
	"commitsend/pgxoutbox"
	"commitsend/sqloutbox"
)

// application is what an application does in a transaction.
type application struct {
	enqueue func(commitsend.Message) (uuid.UUID, error)
	once    func(commitsend.Message, commitsend.Dedup) (uuid.UUID, error)
	set     func(commitsend.Timer) (uuid.UUID, error)
	cancel  func(string) (bool, error)
	// value runs a statement, and returns its number if it has one.
	value func(string) (int, error)
}

// rig is a test outbox whose database has the table note.
type rig[Tx any] struct {
	*outboxtest.Outbox[Tx]
	bind func(context.Context, Tx) application
	// do runs in the test's transaction, or else commits.
	do func(func(application))
}

func firstInt(rows interface {
	Next() bool
	Scan(...any) error
	Err() error
}, err error) (n int, _ error) {
	for err == nil && rows.Next() {
		err = rows.Scan(&n)
	}
	if err == nil {
		err = rows.Err()
	}
	return n, err
}

func bindPgx(ctx context.Context, tx pgx.Tx) application {
	return application{
		func(m commitsend.Message) (uuid.UUID, error) { return pgxoutbox.Enqueue(ctx, tx, m) },
		func(m commitsend.Message, d commitsend.Dedup) (uuid.UUID, error) {
			return pgxoutbox.EnqueueOnce(ctx, tx, m, d)
		},
		func(t commitsend.Timer) (uuid.UUID, error) { return pgxoutbox.SetTimer(ctx, tx, t) },
		func(name string) (bool, error) { return pgxoutbox.CancelTimer(ctx, tx, name) },
		func(statement string) (int, error) { return firstInt(tx.Query(ctx, statement)) },
	}
}

func bindSQL(ctx context.Context, tx *sql.Tx) application {
	return application{
		func(m commitsend.Message) (uuid.UUID, error) { return sqloutbox.Enqueue(ctx, tx, m) },
		func(m commitsend.Message, d commitsend.Dedup) (uuid.UUID, error) {
			return sqloutbox.EnqueueOnce(ctx, tx, m, d)
		},
		func(t commitsend.Timer) (uuid.UUID, error) { return sqloutbox.SetTimer(ctx, tx, t) },
		func(name string) (bool, error) { return sqloutbox.CancelTimer(ctx, tx, name) },
		func(statement string) (int, error) { return firstInt(tx.Query(statement)) },
	}
}

func bindMySQL(ctx context.Context, tx *sql.Tx) application {
	return application{
		func(m commitsend.Message) (uuid.UUID, error) { return mysqloutbox.Enqueue(ctx, tx, m) },
		func(m commitsend.Message, d commitsend.Dedup) (uuid.UUID, error) {
			return mysqloutbox.EnqueueOnce(ctx, tx, m, d)
		},
		func(t commitsend.Timer) (uuid.UUID, error) { return mysqloutbox.SetTimer(ctx, tx, t) },
		func(name string) (bool, error) { return mysqloutbox.CancelTimer(ctx, tx, name) },
		func(statement string) (int, error) { return firstInt(tx.Query(statement)) },
	}
}

func bindGORM(ctx context.Context, tx *gorm.DB) application {
	return application{
		func(m commitsend.Message) (uuid.UUID, error) { return gormoutbox.Enqueue(ctx, tx, m) },
		func(m commitsend.Message, d commitsend.Dedup) (uuid.UUID, error) {
			return gormoutbox.EnqueueOnce(ctx, tx, m, d)
		},
		func(t commitsend.Timer) (uuid.UUID, error) { return gormoutbox.SetTimer(ctx, tx, t) },
		func(name string) (bool, error) { return gormoutbox.CancelTimer(ctx, tx, name) },
		func(statement string) (int, error) { return firstInt(tx.Raw(statement).Rows()) },
	}
}

// database says how one driver starts and ends transactions.
type database[Tx any] struct {
	bind             func(context.Context, Tx) application
	begin            func() Tx
	commit, rollback func(Tx) error
}

func (d database[Tx]) inTransaction(t *testing.T, name string, start func(testing.TB, Tx) *outboxtest.Outbox[Tx]) {
	runScenarios(t, name+" in a transaction", func(t testing.TB) rig[Tx] {
		tx := d.begin()
		t.Cleanup(func() { must(0, d.rollback(tx)) })
		box := start(t, tx)
		return rig[Tx]{box, d.bind, func(work func(application)) { work(d.bind(box.Context(ctx), tx)) }}
	})
}

func (d database[Tx]) onPool(t *testing.T, name string, start func(testing.TB) *outboxtest.Outbox[Tx]) {
	runScenarios(t, name+" on a pool", func(t testing.TB) rig[Tx] {
		box := start(t)
		do := func(work func(application)) {
			tx := d.begin()
			defer d.rollback(tx)
			work(d.bind(box.Context(ctx), tx))
			must(0, d.commit(tx))
		}
		t.Cleanup(func() {
			box.Reset()
			do(func(app application) { must(app.value("delete from note")) })
		})
		return rig[Tx]{box, d.bind, do}
	})
}

func onPgx(pool *pgxpool.Pool) database[pgx.Tx] {
	return database[pgx.Tx]{
		bindPgx, func() pgx.Tx { return must(pool.Begin(ctx)) },
		func(tx pgx.Tx) error { return tx.Commit(ctx) }, func(tx pgx.Tx) error { return tx.Rollback(ctx) },
	}
}

func onSQL(db *sql.DB, bind func(context.Context, *sql.Tx) application) database[*sql.Tx] {
	return database[*sql.Tx]{bind, func() *sql.Tx { return must(db.Begin()) }, (*sql.Tx).Commit, (*sql.Tx).Rollback}
}

func onGORM(db *gorm.DB) database[*gorm.DB] {
	return database[*gorm.DB]{
		bindGORM, func() *gorm.DB { return db.Begin() },
		func(tx *gorm.DB) error { return tx.Commit().Error }, func(tx *gorm.DB) error { return tx.Rollback().Error },
	}
}

// asSQLite gives a dialector the name of a database that has no outbox.
type asSQLite struct{ gorm.Dialector }

func (asSQLite) Name() string { return "sqlite" }

func second[A, B any](_ A, b B) B { return b }

func TestOutboxOnPostgreSQL(t *testing.T) {
	url := newPostgres(t)
	pool := must(pgxpool.New(ctx, url))
	t.Cleanup(pool.Close)
	must(0, pgxoutbox.Migrate(ctx, pool))
	must(pool.Exec(ctx, "create table note (n int)"))

	d := onPgx(pool)
	d.inTransaction(t, "pgx", func(t testing.TB, tx pgx.Tx) *outboxtest.Outbox[pgx.Tx] { return pgxtest.Start(t, tx) })
	d.onPool(t, "pgx", func(t testing.TB) *outboxtest.Outbox[pgx.Tx] { return pgxtest.Start(t, pool) })

	pq := openPostgres(t, "postgres", url)
	plain := onSQL(pq, bindSQL)
	plain.inTransaction(t, "pq", func(t testing.TB, tx *sql.Tx) *outboxtest.Outbox[*sql.Tx] { return sqltest.Start(t, tx) })
	plain.onPool(t, "pq", func(t testing.TB) *outboxtest.Outbox[*sql.Tx] { return sqltest.Start(t, pq) })
	plain.inTransaction(t, "fake", func(t testing.TB, tx *sql.Tx) *outboxtest.Outbox[*sql.Tx] {
		return second(sqltest.Fake(t, tx))
	})

	dialector := postgres.New(postgres.Config{Conn: openPostgres(t, "pgx", url)})
	onGORM(must(gorm.Open(dialector, &gorm.Config{Logger: logger.Discard}))).inTransaction(t, "GORM", gormtest.Start)
	other := must(gorm.Open(asSQLite{dialector}, &gorm.Config{Logger: logger.Discard}))
	onGORM(other).onPool(t, "GORM's fake", func(t testing.TB) *outboxtest.Outbox[*gorm.DB] {
		return second(gormtest.Fake(t, other))
	})

	t.Run("an ignored error fails the handler", func(t *testing.T) {
		tx, native := d.begin(), plain.begin()
		defer tx.Rollback(ctx)
		defer native.Rollback()
		expectIgnoredError(t, pgxtest.Start(t, tx), tx, bindPgx)
		expectIgnoredError(t, sqltest.Start(t, native), native, bindSQL)
	})
	t.Run("a connection's transaction is not committed", func(t *testing.T) {
		tx := d.begin()
		defer tx.Rollback(ctx)
		box := pgxtest.Start(t, tx.Conn())
		collect(box, "orders")
		must(pgxoutbox.Enqueue(ctx, tx, placed(1)))
		errorContains(t, second(box.Drain(ctx)), "pass the pgx.Tx")
	})
	t.Run("reset rejects a destination", func(t *testing.T) {
		tx := d.begin()
		defer tx.Rollback(ctx)
		must(tx.Exec(ctx, `alter table outbox.destination drop constraint destination_config_readable;
			insert into outbox.destination (name, config, publisher) values ('d', '{}', 'd')`))
		errorContains(t, failureOf(t, func(t testing.TB) { pgxtest.Reset(t, tx) }), "has destinations")
	})
}

func TestOutboxOnMySQL(t *testing.T) {
	db := newMySQL(t)
	must(0, mysqloutbox.Migrate(ctx, db))
	must(db.Exec("create table note (n int)"))

	d := onSQL(db, bindMySQL)
	d.inTransaction(t, "database/sql", mysqltest.Start[*sql.Tx])
	d.onPool(t, "database/sql", func(t testing.TB) *outboxtest.Outbox[*sql.Tx] { return mysqltest.Start(t, db) })
	orm := must(gorm.Open(gormmysql.New(gormmysql.Config{Conn: db}), &gorm.Config{PrepareStmt: true, Logger: logger.Discard}))
	onGORM(orm).inTransaction(t, "GORM", gormtest.Start)
	onGORM(orm).onPool(t, "GORM", func(t testing.TB) *outboxtest.Outbox[*gorm.DB] { return gormtest.Start(t, orm) })

	must(db.Exec("insert into outbox_destination (name, config, paused, publisher) values ('d', '{}', 0, 'd')"))
	errorContains(t, failureOf(t, func(t testing.TB) { mysqltest.Reset(t, db) }), "has destinations")
}

// fatalT records the failure of a helper that is expected to fail.
type fatalT struct {
	testing.TB
	err error
}

func (t *fatalT) Fatal(args ...any) {
	t.err = fmt.Errorf("%s", fmt.Sprint(args...))
	runtime.Goexit()
}

func failureOf(t *testing.T, run func(testing.TB)) error {
	recorder, done := &fatalT{TB: t}, make(chan struct{})
	go func() {
		defer close(done)
		run(recorder)
	}()
	<-done
	return recorder.err
}
