package tests

import (
	"context"
	"database/sql"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	gormmysql "gorm.io/driver/mysql"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"commitsend/consumer"
	"commitsend/gormoutbox"
	"commitsend/internal/schema"
	"commitsend/mysqloutbox"
	"commitsend/outboxtest"
	"commitsend/outboxtest/gormtest"
	"commitsend/outboxtest/mysqltest"
	"commitsend/outboxtest/pgxtest"
	"commitsend/outboxtest/sqltest"
	"commitsend/pgxoutbox"
	"commitsend/sqloutbox"
)

const poolSize = 6

func sqlFramework(
	db *sql.DB, s server, bind func(context.Context, *sql.Tx) application, inbox *consumer.Inbox[*sql.Tx],
	kit func(testing.TB, *sql.Tx) *outboxtest.Outbox[*sql.Tx],
) framework[*sql.Tx] {
	db.SetMaxIdleConns(poolSize)
	service := sqloutbox.ContextDB(db)
	return framework[*sql.Tx]{
		onSQL(db, bind), s, inbox, kit,
		func(ctx context.Context, query string) (int, error) {
			return firstInt(service.QueryContext(ctx, query))
		},
		func(work func(*sql.Tx) error) error {
			tx := must(db.Begin())
			defer tx.Rollback()
			return work(tx)
		},
	}
}

func gormFramework(dialector gorm.Dialector, s server) framework[*gorm.DB] {
	db := must(gorm.Open(dialector, &gorm.Config{Logger: logger.Discard}))
	return framework[*gorm.DB]{
		onGORM(db), s, must(gormoutbox.NewInbox(db)), gormtest.Start,
		func(ctx context.Context, query string) (n int, err error) {
			// In a handler, the service's own transaction becomes a savepoint.
			err = gormoutbox.WithContext(ctx, db).Transaction(func(tx *gorm.DB) (err error) {
				n, err = firstInt(tx.Raw(query).Rows())
				return err
			})
			return n, err
		},
		func(work func(*gorm.DB) error) error { return db.Transaction(work) },
	}
}

func TestFrameworksOnPostgreSQL(t *testing.T) {
	url := newPostgres(t) + "&default_transaction_isolation=serializable&application_name=shop"
	config := must(pgxpool.ParseConfig(url))
	config.MaxConns = poolSize
	pool := must(pgxpool.NewWithConfig(ctx, config))
	t.Cleanup(pool.Close)
	version := schema.Version(schema.Postgres)
	errorContains(t, pgxoutbox.MigrateAtLeast(ctx, pool, version+1), "Hint: upgrade the module")
	equal(t, must(firstInt(pool.Query(ctx, "select count(to_regnamespace('outbox'))"))), 0)
	must(0, pgxoutbox.MigrateAtLeast(ctx, pool, version))
	equal(t, must(firstInt(pool.Query(ctx, "select max(version) from outbox._additive_migrations"))), version)
	must(pool.Exec(ctx, "create table note (n int)"))
	s := server{
		isSerializable: func(app application) bool {
			return must(app.value("select (current_setting('transaction_isolation') = 'serializable')::int")) == 1
		},
		settings: `select (current_setting('application_name') = 'shop'
			and current_setting('default_transaction_isolation') = 'serializable')::int`,
		conflict: "do $$ begin raise serialization_failure; end $$",
		messages: "outbox.message",
	}

	service := pgxoutbox.ContextDB(pool)
	t.Run("pgx", framework[pgx.Tx]{
		onPgx(pool), s, pgxoutbox.NewInbox(pool),
		func(t testing.TB, tx pgx.Tx) *outboxtest.Outbox[pgx.Tx] { return pgxtest.Start(t, tx) },
		func(ctx context.Context, query string) (int, error) { return firstInt(service.Query(ctx, query)) },
		func(work func(pgx.Tx) error) error {
			return pgxoutbox.Transact(ctx, pool, func(tx pgxoutbox.Tx) error { return work(tx) })
		},
	}.run)
	kit := func(t testing.TB, tx *sql.Tx) *outboxtest.Outbox[*sql.Tx] { return sqltest.Start(t, tx) }
	for _, name := range []string{"pgx", "postgres"} {
		db := openPostgres(t, name, url)
		t.Run("sql "+name, sqlFramework(db, s, bindSQL, sqloutbox.NewInbox(db), kit).run)
	}
	t.Run("GORM", gormFramework(postgres.New(postgres.Config{Conn: openPostgres(t, "pgx", url)}), s).run)
}

func TestFrameworksOnMySQL(t *testing.T) {
	other, version := newMySQL(t), schema.Version(schema.MySQL)
	errorContains(t, mysqloutbox.MigrateAtLeast(ctx, other, version+1), "Hint: upgrade the module")
	must(0, mysqloutbox.MigrateAtLeast(ctx, other, version))
	must(other.Exec("create table note (n int); create table probe select 1 n"))
	var name string
	must(0, other.QueryRow("select database()").Scan(&name))
	level := "transaction_isolation"
	if _, err := other.Exec("do @@" + level); err != nil {
		// Its name before MariaDB 11.1.
		level = "tx_isolation"
	}
	db := openMySQL(t, name, "&"+level+"='SERIALIZABLE'", "&div_precision_increment=7")
	s := server{
		// No variable has the level of one transaction, but only this level locks what it reads.
		isSerializable: func(app application) bool {
			must(app.value("select n from probe"))
			return must(firstInt(other.Query("select n from probe for update skip locked"))) == 0
		},
		settings: "select @@div_precision_increment = 7 and @@" + level + " = 'SERIALIZABLE' and @@autocommit",
		conflict: "signal sqlstate '40001' set mysql_errno = 1213",
		messages: "outbox_message",
	}
	t.Run("sql", sqlFramework(db, s, bindMySQL, mysqloutbox.NewInbox(db), mysqltest.Start[*sql.Tx]).run)
	t.Run("GORM", gormFramework(gormmysql.New(gormmysql.Config{Conn: db}), s).run)
}
