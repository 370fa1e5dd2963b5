// Command goose runs one goose command on a single session, and fails if that changes the session's
// settings. It is a module of its own, so that applications do not depend on goose.
//
// Usage: goose pgx|mysql DSN DIRECTORY COMMAND
package main

import (
	"context"
	"log"
	"os"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/pressly/goose/v3"

	// The manual's Go migration, which test_goose.py adds, imports one of these.
	_ "commitsend/mysqloutbox"
	_ "commitsend/sqloutbox"
)

var settingsSQL = map[string]string{
	"pgx": `select pg_backend_pid() || string_agg(name || setting, ' ' order by name)
		from pg_settings where name not like 'plpgsql.%'`,
	"mysql": `select concat_ws(' ', connection_id(), @@sql_mode, @@autocommit, @@character_set_client,
		@@character_set_results, @@collation_connection, release_all_locks())`,
}

func main() {
	driver, dsn, directory, command := os.Args[1], os.Args[2], os.Args[3], os.Args[4]
	log.SetOutput(os.Stdout)
	db, err := goose.OpenDBWithDriver(driver, dsn)
	check(err)
	db.SetMaxOpenConns(1)
	var before, after string
	check(db.QueryRow(settingsSQL[driver]).Scan(&before))
	check(goose.RunContext(context.Background(), command, db, directory))
	check(db.QueryRow(settingsSQL[driver]).Scan(&after))
	if after != before {
		log.Fatalf("the session's settings changed from %s to %s", before, after)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
