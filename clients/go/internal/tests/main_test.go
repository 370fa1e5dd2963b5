// Package tests runs the public API against PostgreSQL and MySQL, once for each driver.
package tests

import (
	"context"
	"crypto/rand"
	"database/sql"
	"log"
	"net/url"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

var (
	ctx = context.Background()
	// admin is the superuser's pool for the test database at databaseURL.
	admin       *pgxpool.Pool
	databaseURL string
	// writerURL logs in with outbox_writer and no other privilege.
	writerURL string
)

func TestMain(m *testing.M) {
	serverURL := os.Getenv("OUTBOX_TEST_POSTGRES_URL")
	if serverURL == "" {
		log.Fatal("OUTBOX_TEST_POSTGRES_URL is not set")
	}
	server := must(pgx.Connect(ctx, serverURL))
	name := unique()
	must(server.Exec(ctx, "create database "+name))
	defer func() {
		must(server.Exec(ctx, "drop database "+name+" with (force)"))
		must(server.Exec(ctx, "drop role if exists "+name))
	}()

	location := must(url.Parse(serverURL))
	location.Path = "/" + name
	if query := location.Query(); !query.Has("sslmode") {
		query.Set("sslmode", "disable")
		location.RawQuery = query.Encode()
	}
	databaseURL = location.String()
	location.User = url.UserPassword(name, name)
	writerURL = location.String()

	admin = must(pgxpool.New(ctx, databaseURL))
	defer admin.Close()
	must(admin.Exec(ctx, string(must(os.ReadFile("../../../schema.sql")))))
	must(admin.Exec(ctx, `
		create role `+name+` login password '`+name+`' in role outbox_writer;
		create table effect (n bigserial, consumer text, note text);
		grant all on effect, effect_n_seq to public;
		create function raise(state text) returns void language plpgsql
			as $$ begin raise exception using errcode = state; end $$`))
	m.Run()
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func unique() string {
	return "go_" + strings.ToLower(rand.Text())
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

func errorContains(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("got error %v, want one that contains %q", err, want)
	}
}

// column returns the first column of a query's result.
func column[T any](query string, args ...any) []T {
	return must(pgx.CollectRows(must(admin.Query(ctx, query, args...)), pgx.RowTo[T]))
}

func effects(consumer string) []string {
	return column[string]("select note from effect where consumer = $1 order by n", consumer)
}

// eachDriver runs a generic test, passed once for each transaction type, with every driver.
func eachDriver(
	t *testing.T, withPgx func(*testing.T, driver[pgx.Tx]), withSQL func(*testing.T, driver[*sql.Tx]),
) {
	t.Run("pgx", func(t *testing.T) { withPgx(t, pgxDriver(t, pgx.QueryExecModeCacheStatement)) })
	// Transaction poolers without prepared statements need one of these two modes.
	t.Run("pgx exec", func(t *testing.T) { withPgx(t, pgxDriver(t, pgx.QueryExecModeExec)) })
	t.Run("pgx simple", func(t *testing.T) { withPgx(t, pgxDriver(t, pgx.QueryExecModeSimpleProtocol)) })
	t.Run("sql pgx", func(t *testing.T) { withSQL(t, sqlDriver(t, "pgx")) })
	t.Run("sql pq", func(t *testing.T) { withSQL(t, sqlDriver(t, "postgres")) })
}
