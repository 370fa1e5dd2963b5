package tests

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"commitsend/consumer"
	"commitsend/internal/source"
	"commitsend/pgxoutbox"
)

func TestManyHandlersShareOneConnection(t *testing.T) { eachDriver(t, manyHandlers, manyHandlers) }

func manyHandlers[Tx any](t *testing.T, d driver[Tx]) { expectManyHandlers(t, d.inbox()) }

func expectManyHandlers[Tx any](t *testing.T, inbox *consumer.Inbox[Tx]) {
	config := consumer.Config{Name: unique(), Workers: 40, Connections: 1}
	var together sync.WaitGroup
	together.Add(config.Workers)
	calls := make(chan struct{}, 2*config.Workers)
	b := startWith(t, consumer.RunWithoutTransaction[Tx], inbox, config,
		func(ctx context.Context, d *consumer.Delivery[Tx], m consumer.Message) error {
			calls <- struct{}{}
			together.Done()
			if together.Wait(); m.ID[0]%2 == 0 {
				return nil
			}
			return d.Transaction(ctx, func(context.Context, Tx) error { return nil })
		})
	// The second round consists of duplicates.
	for range 2 {
		var acknowledged []chan struct{}
		for n := range config.Workers {
			acknowledged = append(acknowledged, b.deliver(ctx, source.Message{ID: uuid.UUID{byte(n), 1}}))
		}
		for _, one := range acknowledged {
			await(t, one)
		}
	}
	equal(t, len(calls), config.Workers)
}

func TestClosingTransactionDecidesTheAttempt(t *testing.T) { eachDriver(t, closing, closing) }

func closing[Tx any](t *testing.T, db driver[Tx]) {
	name, kept := unique(), make(chan *consumer.Delivery[Tx], 1)
	config := consumer.Config{Name: name, Connections: 1, MaxAttempts: 2, InitialBackoff: time.Millisecond}
	b := startWith(t, consumer.RunWithoutTransaction[Tx], db.inbox(), config,
		func(ctx context.Context, d *consumer.Delivery[Tx], m consumer.Message) error {
			write := func(then func(Tx) error) error {
				return d.Transaction(ctx, func(_ context.Context, tx Tx) error {
					must(0, db.note(tx, name, m.Topic))
					return then(tx)
				})
			}
			succeed, fail := func(Tx) error { return nil }, func(Tx) error { return io.EOF }
			switch m.Topic {
			case "classified":
				return consumer.Permanent(write(fail))
			case "panic":
				write(func(Tx) error { panic("panic") })
			case "rollback":
				write(db.rollback)
			case "swallowed":
				write(fail)
			case "twice":
				write(succeed)
				return write(succeed)
			case "overtaken":
				must(db.once(name, m.ID, func(context.Context, Tx) error { return nil }))
				return write(succeed)
			case "kept":
				kept <- d
			}
			return nil
		})
	for _, topic := range []string{"classified", "panic", "rollback", "swallowed", "twice", "overtaken", "kept"} {
		await(t, b.deliver(ctx, source.Message{Topic: topic}))
	}
	until(t, func() bool { return len(deadLetters(name)) >= 4 })
	errorContains(t, await(t, kept).Transaction(ctx, nil), "after its handler had ended")
	equal(t, deadLetters(name), []string{"classified 1", "panic 2", "rollback 1", "swallowed 2"})
	equal(t, effects(name), []string{"twice"})
}

func TestRevokedHandlerIsToldAndMayStillFinish(t *testing.T) {
	db, name := pgxDriver(t, pgx.QueryExecModeCacheStatement), unique()
	entered := make(chan struct{})
	b := startWith(t, consumer.RunWithoutTransaction[pgx.Tx], db.inbox(), consumer.Config{Name: name, MaxAttempts: 1},
		func(ctx context.Context, d *consumer.Delivery[pgx.Tx], m consumer.Message) error {
			entered <- struct{}{}
			if <-ctx.Done(); m.Topic == "fails" {
				return ctx.Err()
			}
			return d.Transaction(ctx, func(inner context.Context, tx pgx.Tx) error {
				return db.note(tx, name, fmt.Sprint(context.Cause(ctx) == consumer.ErrReassigned, inner.Err()))
			})
		})
	owned, revoke := context.WithCancel(ctx)
	for _, topic := range []string{"fails", "finishes"} {
		b.deliver(owned, source.Message{Topic: topic})
		await(t, entered)
	}
	revoke()
	equal(t, b.stop(), nil)
	equal(t, slices.Concat(effects(name), deadLetters(name)), []string{"true <nil>"})
}

func TestBlockedKeyRunsNoFetchedHandler(t *testing.T) {
	inbox, name, calls := pgxoutbox.NewInbox(admin), unique(), make(chan string, 4)
	// The first message shows that the handler is fast, so the others are fetched together.
	appendKeys(inbox, name, "aaa")
	withoutBroker(t, consumer.RunWithoutTransaction[pgx.Tx], inbox,
		consumer.Config{Name: name, Workers: 1, OnDead: consumer.BlockKey},
		func(_ context.Context, _ *consumer.Delivery[pgx.Tx], m consumer.Message) error {
			if calls <- m.KeyString() + m.Topic; m.Topic == "1" {
				return io.EOF
			}
			return nil
		})
	until(t, func() bool { return len(deadLetters(name)) > 0 })
	appendKeys(inbox, name, "b")
	equal(t, []string{await(t, calls), await(t, calls), await(t, calls)}, []string{"a0", "a1", "b0"})
}
