package tests

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/google/uuid"
	gormmysql "gorm.io/driver/mysql"

	"commitsend"
	"commitsend/consumer"
	"commitsend/internal/source"
	"commitsend/mysqloutbox"
)

const awkward = "Zü🦀 '\"\\<"

// openMySQL connects with latin1, which must not matter.
func openMySQL(t *testing.T, database string, parameters ...string) *sql.DB {
	server := must(url.Parse(os.Getenv("OUTBOX_TEST_MYSQL_URL")))
	if server.Host == "" {
		t.Fatal("OUTBOX_TEST_MYSQL_URL is not set")
	}
	config := must(mysql.ParseDSN("tcp(" + server.Host + ")/?charset=latin1&multiStatements=true" +
		strings.Join(parameters, "")))
	config.User, config.DBName = server.User.Username(), database
	config.Passwd, _ = server.User.Password()
	db := sql.OpenDB(must(mysql.NewConnector(config)))
	t.Cleanup(func() { db.Close() })
	return db
}

func TestMySQL(t *testing.T) {
	name, server := unique(), openMySQL(t, "")
	script := "create database " + name + "; use " + name +
		"; set names utf8mb4 collate utf8mb4_bin, sql_mode = 'STRICT_ALL_TABLES';\n"
	for _, file := range must(filepath.Glob("../../../../migrations/mysql/*.sql")) {
		script += string(must(os.ReadFile(file)))
	}
	script = regexp.MustCompile("(?m)^delimiter .*").ReplaceAllString(script, "")
	must(server.Exec(strings.ReplaceAll(script, "$$", ";") + `
		create table outbox_migrations (version int, additive boolean);
		create table effects (consumer text);
		create table slot (id int auto_increment primary key, n int);
		insert into slot (n) values (0)` + strings.Repeat(", (0)", 99)))
	t.Cleanup(func() { must(server.Exec("drop database " + name)) })

	db := openMySQL(t, name)
	t.Run("enqueue", func(t *testing.T) { mysqlEnqueue(t, db) })
	t.Run("timers, enqueue once and erase", func(t *testing.T) { mysqlTimers(t, db) })
	t.Run("GORM", func(t *testing.T) { mysqlGORM(t, db) })
	t.Run("ended transaction", func(t *testing.T) { mysqlEnded(t, db) })
	t.Run("failures use attempts", func(t *testing.T) { mysqlFailures(t, db) })
	t.Run("timeout", func(t *testing.T) { mysqlTimeout(t, db) })
	t.Run("deferred message", func(t *testing.T) { expectUnchangedRetry(t, mysqloutbox.NewInbox(db)) })
	t.Run("queued batch", func(t *testing.T) { expectPostponedBatch(t, mysqloutbox.NewInbox(db)) })
	t.Run("without a transaction", func(t *testing.T) {
		small := openMySQL(t, name)
		small.SetMaxOpenConns(3)
		expectManyHandlers(t, mysqloutbox.NewInbox(small))
	})
	t.Run("dead letters", func(t *testing.T) { mysqlDeadLetters(t, db) })
	t.Run("progress and retention", func(t *testing.T) { mysqlMaintenance(t, db) })
	t.Run("missing schema", func(t *testing.T) {
		inbox := mysqloutbox.NewInbox(openMySQL(t, "mysql"))
		err := consumer.Run(ctx, inbox, new(mockBroker).asSource(), consumer.Config{Name: name},
			func(context.Context, *sql.Tx, consumer.Message) error { return nil })
		errorContains(t, err, "outbox init")
	})
}

func value[T any](db *sql.DB, query string, args ...any) (result T) {
	return *must(&result, db.QueryRow(query, args...).Scan(&result))
}

func effectCount(db *sql.DB, name string) int {
	return value[int](db, "select count(*) from effects where consumer = ?", name)
}

// deadlock returns the error that tx gets. The rival has written more, so it wins.
func deadlock(db *sql.DB, tx *sql.Tx) error {
	rival := must(db.Begin())
	defer rival.Rollback()
	must(rival.Exec("update slot set n = n + 1 where id > 1"))
	must(tx.Exec("update slot set n = n + 1 where id = 1"))
	waited := make(chan error)
	go func() {
		_, err := rival.Exec("update slot set n = n + 1 where id = 1")
		waited <- err
	}()
	_, err := tx.Exec("update slot set n = n + 1 where id = 2")
	return must(err, <-waited)
}

func mysqlEnqueue(t *testing.T, db *sql.DB) {
	at := time.Date(2100, 1, 2, 3, 4, 5, 6000, time.UTC)
	full := commitsend.Enqueued{
		ID: uuid.New(), Topic: "orders", Key: awkward, Payload: []byte{0, 255}, ContentType: "a/b",
		Headers: map[string]string{"h": awkward}, DeliverAfter: at, ExpiresAt: at.Add(time.Hour),
	}
	sent := []commitsend.Message{
		{
			ID: full.ID, Topic: full.Topic, Key: full.Key, Payload: full.Payload, ContentType: "a/b",
			Headers: full.Headers, DeliverAfter: at, ExpiresAt: full.ExpiresAt,
		},
		{Topic: "orders", Payload: awkward, Delay: time.Hour, ExpiresIn: 2 * time.Hour},
		{Topic: "orders", Key: []byte{255}, Tombstone: true},
	}
	mark, before := must(mysqloutbox.Mark(ctx, db)), time.Now()
	tx := must(db.Begin())
	must(mysqloutbox.Enqueue(ctx, tx, sent[1]))
	_, err := mysqloutbox.Enqueue(ctx, tx, commitsend.Message{Topic: "bad topic", Payload: 1})
	equal(t, tx.Rollback(), nil)
	errorContains(t, err, "invalid character")

	tx = must(db.Begin())
	defer tx.Rollback()
	ids := must(mysqloutbox.EnqueueMany(ctx, tx, sent))
	for _, m := range sent {
		ids = append(ids, must(mysqloutbox.Enqueue(ctx, tx, m)))
	}
	equal(t, tx.Commit(), nil)
	stored := must(mysqloutbox.EnqueuedSince(ctx, db, mark))
	equal(t, len(stored), 6)
	for i := 0; i < 6; i += 3 {
		delayed, tombstone := stored[i+1], stored[i+2]
		equal(t, stored[i], full)
		equal(t, []uuid.UUID{full.ID, delayed.ID, tombstone.ID}, ids[i:i+3])
		equal(t, delayed.ID.Version(), 7)
		equal(t, string(delayed.Payload), awkward)
		equal(t, delayed.DeliverAfter.After(before.Add(time.Hour)), true)
		equal(t, delayed.ExpiresAt.Sub(delayed.DeliverAfter), time.Hour)
		equal(t, []any{tombstone.Key, tombstone.Tombstone}, []any{"\xff", true})
	}
}

func mysqlGORM(t *testing.T, db *sql.DB) {
	expectGORM(t, gormmysql.New(gormmysql.Config{Conn: db}), "effects", func() int {
		return value[int](db, "select count(*) from outbox_message")
	})
	equal(t, value[int](db, "select @@autocommit"), 1)
}

func mysqlEnded(t *testing.T, db *sql.DB) {
	mark := must(mysqloutbox.Mark(ctx, db))
	for _, statement := range []string{"commit", "rollback", "create table if not exists ddl (n int)", ""} {
		end := func(_ context.Context, tx *sql.Tx) error {
			if statement == "" {
				equal(t, deadlock(db, tx) != nil, true)
			} else {
				must(tx.Exec(statement))
			}
			return nil
		}
		tx := must(db.Begin())
		end(ctx, tx)
		_, one := mysqloutbox.Enqueue(ctx, tx, simple)
		_, many := mysqloutbox.EnqueueMany(ctx, tx, []commitsend.Message{simple, simple})
		tx.Rollback()
		_, once := mysqloutbox.Once(ctx, db, unique(), uuid.New(), end)
		for _, err := range []error{one, many, once} {
			equal(t, errors.Is(err, commitsend.ErrTransactionEnded), true)
		}
	}
	equal(t, len(must(mysqloutbox.EnqueuedSince(ctx, db, mark))), 0)
}

func mysqlFailures(t *testing.T, db *sql.DB) {
	name := unique()
	config := consumer.Config{Name: name, InitialBackoff: time.Millisecond}
	b := start(t, mysqloutbox.NewInbox(db), config,
		func(ctx context.Context, tx *sql.Tx, m consumer.Message) (err error) {
			must(tx.Exec("insert into effects values (?)", fmt.Sprint(name, m.Attempt)))
			switch m.Attempt {
			case 1:
				err = deadlock(db, tx)
			case 2:
				err = tx.Rollback()
			case 3:
				// The handler ignores that its connection is lost.
				tx.Exec("kill connection_id()")
			}
			return err
		})
	b.deliver(ctx, source.Message{})
	const stored = "select coalesce(group_concat(consumer), '') from effects where consumer like ?"
	until(t, func() bool { return value[string](db, stored, name+"%") != "" })
	equal(t, value[string](db, stored, name+"%"), name+"4")
}

func mysqlTimeout(t *testing.T, db *sql.DB) {
	// The handler ignores its context, so only the server can end its statement.
	name, returned := unique(), make(chan struct{})
	config := consumer.Config{Name: name, MaxAttempts: 1, HandlerTimeout: 200 * time.Millisecond}
	b := start(t, mysqloutbox.NewInbox(db), config,
		func(_ context.Context, tx *sql.Tx, _ consumer.Message) error {
			defer close(returned)
			tx.Exec("insert into effects values (?)", name)
			tx.Exec("do sleep(3600)")
			return tx.Commit()
		})
	await(t, b.deliver(ctx, source.Message{}))
	await(t, returned)
	equal(t, effectCount(db, name), 0)
	const letter = "select error from outbox_inbox_dead where consumer = ?"
	errorContains(t, errors.New(value[string](db, letter, name)), "timeout")
}

func mysqlDeadLetters(t *testing.T, db *sql.DB) {
	name := unique()
	config := consumer.Config{Name: name, MaxAttempts: 2, MinBackoff: time.Millisecond}
	b := start(t, mysqloutbox.NewInbox(db), config,
		func(ctx context.Context, tx *sql.Tx, m consumer.Message) error {
			if m.Topic == "fails" {
				return errors.New(awkward)
			}
			deadlock(db, tx)
			_, err := tx.Exec("insert into effects values (?)", name)
			return err
		})
	await(t, b.deliver(ctx, source.Message{Topic: "fails", Key: []byte{255}, Payload: []byte{0}}))
	await(t, b.deliver(ctx, source.Message{Topic: "ignores"}))
	until(t, func() bool {
		return value[int](db, "select count(*) from outbox_inbox_dead where consumer = ?", name) == 2
	})
	const letter = `select concat_ws(' ', record_key, payload, attempts, error)
		from outbox_inbox_dead where consumer = ? and topic = ?`
	equal(t, value[string](db, letter, name, "fails"), "\xff \x00 2 "+awkward)
	errorContains(t, errors.New(value[string](db, letter, name, "ignores")), "ended its transaction")
	equal(t, effectCount(db, name), 0)
}

func mysqlMaintenance(t *testing.T, db *sql.DB) {
	name := unique()
	must(db.Exec("insert into outbox_inbox values (?, 'old', '2000-01-01')", name))
	config := consumer.Config{Name: name, InboxRetention: time.Hour, ProgressInterval: time.Millisecond}
	b := start(t, mysqloutbox.NewInbox(db), config,
		func(ctx context.Context, _ *sql.Tx, _ consumer.Message) error {
			const both = `select count(*) from outbox_inbox_pruned join outbox_inbox_consumer
				using (consumer) where consumer = ? and waiting = 0 and waits_since is not null`
			for ctx.Err() == nil && value[int](db, both, name) == 0 {
			}
			return nil
		})
	await(t, b.deliver(ctx, source.Message{Time: time.Now()}))
	equal(t, value[int](db, "select count(*) from outbox_inbox where consumer = ?", name), 1)
}
