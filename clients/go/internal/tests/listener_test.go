package tests

import (
	"context"
	"log/slog"
	"net/url"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"commitsend/consumer"
	"commitsend/gormoutbox"
	"commitsend/internal/listener"
	"commitsend/internal/store"
	"commitsend/pgxoutbox"
	"commitsend/sqloutbox"
)

func TestDriversShareAListenerOutsideTheirPool(t *testing.T) {
	name := unique()
	url := writerURL + "&application_name=" + name
	pool, db := must(pgxpool.New(ctx, url+"&pool_max_conns=1")), openPostgres(t, "pgx", url)
	defer pool.Close()
	db.SetMaxOpenConns(1)
	onPool, orm := stdlib.OpenDBFromPool(pool), must(gorm.Open(postgres.New(postgres.Config{Conn: db})))
	defer onPool.Close()
	const listeners = " from pg_stat_activity where application_name = $1 and query = 'listen outbox_inbox'"
	for driver, inbox := range map[string]func() consumer.Listen{
		"pgx":         func() consumer.Listen { return pgxoutbox.NewInbox(pool) },
		"url":         func() consumer.Listen { return pgxoutbox.NewInbox(pgxoutbox.URL(url)) },
		"sql":         func() consumer.Listen { return sqloutbox.NewInbox(db) },
		"sql on pool": func() consumer.Listen { return sqloutbox.NewInbox(onPool) },
		"gorm":        func() consumer.Listen { return must(gormoutbox.NewInbox(orm)) },
	} {
		t.Run(driver, func(t *testing.T) {
			subscribe := func(payload string) (chan bool, func()) {
				wakes := make(chan bool, 10)
				cancel := listener.Subscribe(ctx, store.DialerOf(inbox()), &listener.Subscriber{
					Payload: payload, Wake: func(listening bool) { wakes <- listening }, Logger: slog.Default(),
				})
				equal(t, await(t, wakes), true)
				return wakes, cancel
			}
			other, cancelOther := subscribe("other")
			own, cancelOwn := subscribe(name)
			equal(t, len(column[int]("select pid"+listeners, name)), 1)
			equal(t, []error{pool.Ping(ctx), db.Ping()}, []error{nil, nil})
			must(admin.Exec(ctx, "select pg_notify('outbox_inbox', $1)", name))
			equal(t, await(t, own), true)
			cancelOther()
			equal(t, len(other), 0)
			must(admin.Exec(ctx, "select pg_notify('outbox_inbox', $1)", name))
			equal(t, await(t, own), true)
			cancelOwn()
			until(t, func() bool { return len(column[int]("select pid"+listeners, name)) == 0 })
		})
	}
}

func TestListenerLogsThatLibPQPolls(t *testing.T) {
	log, inbox := make(logLines, 1), sqloutbox.NewInbox(openPostgres(t, "postgres", writerURL))
	subscriber := &listener.Subscriber{Logger: slog.New(slog.NewTextHandler(log, nil))}
	defer listener.Subscribe(ctx, store.DialerOf(inbox), subscriber)()
	log.await(t, "the driver cannot listen")
}

func TestListenRejectsAWrappedPool(t *testing.T) {
	config := consumer.Config{Name: unique(), Listen: pgxoutbox.NewInbox(struct{ *pgxpool.Pool }{admin})}
	err := consumer.Run(ctx, pgxoutbox.NewInbox(admin), nil, config,
		func(context.Context, pgx.Tx, consumer.Message) error { return nil })
	errorContains(t, err, "Config.Listen cannot listen. Hint:")
}

func TestListenerGivesWayToTheLastConnectionOfALogin(t *testing.T) {
	name := unique()
	must(admin.Exec(ctx, "create role "+name+" login password '"+name+"' connection limit 1 in role outbox_writer"))
	defer func() { must(admin.Exec(ctx, "drop role "+name)) }()
	location := must(url.Parse(databaseURL))
	location.User = url.UserPassword(name, name)
	inbox, log, wakes := pgxoutbox.NewInbox(pgxoutbox.URL(location.String())), make(logLines, 1), make(chan bool, 10)
	subscriber := &listener.Subscriber{
		Wake: func(listening bool) { wakes <- listening }, Logger: slog.New(slog.NewTextHandler(log, nil)),
	}
	defer listener.Subscribe(ctx, store.DialerOf(inbox), subscriber)()
	equal(t, await(t, wakes), true)

	calls := must(store.Open(ctx, inbox, store.Policy{Name: name, FreeConnection: subscriber.GiveWay}))
	until(t, func() bool { return calls.Notify(ctx, name) == nil })
	equal(t, await(t, wakes), false)
	log.await(t, "polls for 5 minutes")
}
