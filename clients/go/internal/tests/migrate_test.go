package tests

import (
	"database/sql"
	"errors"
	"net/url"
	"testing"

	"github.com/jackc/pgx/v5"
	gormmysql "gorm.io/driver/mysql"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"commitsend/gormoutbox"
	"commitsend/mysqloutbox"
	"commitsend/pgxoutbox"
	"commitsend/sqloutbox"
)

// newPostgres returns the URL of an empty database.
func newPostgres(t *testing.T) string {
	name, location := unique(), must(url.Parse(databaseURL))
	must(admin.Exec(ctx, "create database "+name))
	t.Cleanup(func() { must(admin.Exec(ctx, "drop database "+name+" with (force)")) })
	location.Path = "/" + name
	return location.String()
}

func openPostgres(t *testing.T, driver, url string) *sql.DB {
	db := must(sql.Open(driver, url))
	t.Cleanup(func() { db.Close() })
	return db
}

// newMySQL connects to an empty database.
func newMySQL(t *testing.T) *sql.DB {
	name, server := unique(), openMySQL(t, "")
	must(server.Exec("create database " + name))
	t.Cleanup(func() { must(server.Exec("drop database " + name)) })
	return openMySQL(t, name)
}

func concurrently(migrations ...func() error) (err error) {
	results := make(chan error)
	for _, migrate := range migrations {
		go func() { results <- migrate() }()
	}
	for range migrations {
		err = errors.Join(err, <-results)
	}
	return err
}

// outboxEvent is an application's table whose name is like ours.
type outboxEvent struct{ ID int }

// expectAutoMigrateChangesNothing takes a query that describes the outbox's columns.
func expectAutoMigrateChangesNothing(t *testing.T, orm *gorm.DB, describe string) {
	var before, after []string
	must(0, orm.Raw(describe).Scan(&before).Error)
	must(0, errors.Join(orm.AutoMigrate(&outboxEvent{}), gormoutbox.Migrate(ctx, orm), orm.AutoMigrate(&outboxEvent{})))
	must(0, orm.Raw(describe).Scan(&after).Error)
	equal(t, []any{after, len(before) > 100, orm.Migrator().HasTable("outbox_events")}, []any{before, true, true})
}

func TestMigrateOnPostgreSQL(t *testing.T) {
	first, second := newPostgres(t), newPostgres(t)
	conn := must(pgx.Connect(ctx, first))
	defer conn.Close(ctx)
	text := func(query string) (result string) { return *must(&result, conn.QueryRow(ctx, query).Scan(&result)) }
	const settings = "select string_agg(name || setting, ',' order by name) from pg_settings where name not like 'plpgsql.%'"
	must(conn.Exec(ctx, "set search_path = app, public; set lock_timeout = '7min'"))
	before := text(settings)

	tx := must(conn.Begin(ctx))
	must(0, pgxoutbox.Migrate(ctx, tx))
	must(pgxoutbox.Enqueue(ctx, tx, placed(1)))
	equal(t, text(settings), before)
	must(0, tx.Rollback(ctx))
	equal(t, text("select (to_regnamespace('outbox') is null)::text"), "true")

	pq := openPostgres(t, "postgres", second)
	orm := must(gorm.Open(postgres.New(postgres.Config{Conn: openPostgres(t, "pgx", first)}), &gorm.Config{PrepareStmt: true}))
	equal(t, concurrently(
		func() error { return pgxoutbox.Migrate(ctx, conn) },
		func() error { return gormoutbox.Migrate(ctx, orm) },
		func() error { return sqloutbox.Migrate(ctx, pq) },
	), nil)
	equal(t, text(settings), before)
	must(sqloutbox.Mark(ctx, pq))
	equal(t, sqloutbox.Migrate(ctx, openPostgres(t, "pgx", writerURL)), nil)

	expectAutoMigrateChangesNothing(t, orm, `select concat_ws(' ', table_name, column_name, data_type)
		from information_schema.columns where table_schema = 'outbox' order by 1`)
	must(0, orm.Use(gormoutbox.Schema("events")))
	errorContains(t, gormoutbox.Migrate(ctx, orm), `not "events"`)
}

func TestMigrateOnMySQL(t *testing.T) {
	db := newMySQL(t)
	conn := must(db.Conn(ctx))
	defer conn.Close()
	must(conn.ExecContext(ctx, "set sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES', autocommit = 0"))
	session := func() (result string) {
		return *must(&result, conn.QueryRowContext(ctx, `select concat_ws(' ', @@sql_mode, @@autocommit,
			@@character_set_client, @@character_set_results, @@collation_connection, release_all_locks())`).Scan(&result))
	}
	before := session()

	must(db.Exec("create table outbox_migrations (version int)"))
	errorContains(t, mysqloutbox.Migrate(ctx, conn), "cannot migrate")
	equal(t, session(), before)
	must(conn.ExecContext(ctx, "drop table outbox_migrations"))

	orm := must(gorm.Open(gormmysql.New(gormmysql.Config{Conn: db}), &gorm.Config{PrepareStmt: true}))
	equal(t, concurrently(
		func() error { return mysqloutbox.Migrate(ctx, conn) },
		func() error { return gormoutbox.Migrate(ctx, orm) },
	), nil)
	equal(t, session(), before)
	must(conn.ExecContext(ctx, "rollback; set autocommit = 1"))

	tx := must(db.Begin())
	defer tx.Rollback()
	must(mysqloutbox.Enqueue(ctx, tx, placed(1)))
	must(0, errors.Join(mysqloutbox.Migrate(ctx, tx), tx.Rollback()))
	equal(t, value[int](db, "select count(*) from outbox_message"), 0)
	errorContains(t, mysqloutbox.Migrate(ctx, struct{ mysqloutbox.Execer }{db}), "several connections")

	expectAutoMigrateChangesNothing(t, orm, `select concat_ws(' ', table_name, column_name, column_type)
		from information_schema.columns where table_schema = database() and table_name <> 'outbox_events' order by 1`)
}
