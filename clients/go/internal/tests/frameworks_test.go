package tests

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"commitsend"
	"commitsend/consumer"
	"commitsend/internal/source"
	"commitsend/outboxtest"
)

// framework is an application on one driver. Its sessions default to SERIALIZABLE and have a setting
// of its own, and it has the table note.
type framework[Tx any] struct {
	database[Tx]
	server
	inbox *consumer.Inbox[Tx]
	kit   func(testing.TB, Tx) *outboxtest.Outbox[Tx]
	// service runs a statement as a service does that was made at the start, and gets only a context.
	service func(context.Context, string) (int, error)
	// transact uses the module's helper, if the driver has one.
	transact func(func(Tx) error) error
}

// server is what the scenarios need of PostgreSQL or MySQL.
type server struct {
	isSerializable func(application) bool
	// settings selects 1 if the session is as the application made it.
	settings string
	// conflict fails as a serialization failure or a deadlock does.
	conflict string
	messages string
}

func (f framework[Tx]) run(t *testing.T) {
	for name, scenario := range map[string]func(*testing.T){
		"keeps_the_isolation_level":           f.keepsTheIsolationLevel,
		"handler_isolation_can_be_set":        f.handlerIsolationCanBeSet,
		"uses_the_applications_sessions":      f.usesTheApplicationsSessions,
		"flushes_before_enqueue":              f.flushesBeforeEnqueue,
		"kit_stays_inside_a_rollback_fixture": f.kitStaysInsideARollbackFixture,
		"leaves_its_arguments_unchanged":      f.leavesItsArgumentsUnchanged,
		"injected_service_writes_once":        f.injectedServiceWritesOnce,
	} {
		must(f.service(ctx, "delete from note"))
		t.Run(name, scenario)
	}
}

func (f framework[Tx]) notes() int { return must(f.service(ctx, "select count(*) from note")) }

func (f framework[Tx]) note(ctx context.Context) error {
	return second(f.service(ctx, "insert into note values (1)"))
}

// rolledBack runs work in one of the application's transactions.
func (f framework[Tx]) rolledBack(t *testing.T, work func(Tx, application)) {
	done := errors.New("roll back")
	equal(t, f.transact(func(tx Tx) error { work(tx, f.bind(ctx, tx)); return done }), done)
}

// handle runs write for one message until it succeeds: in a handler, and in a closing transaction.
func (f framework[Tx]) handle(t *testing.T, config consumer.Config, write consumer.Handler[Tx]) {
	results := make(chan string, 1)
	config.InitialBackoff = time.Millisecond
	config.OnDeadLetter = consumer.DeadLetterFunc(func(_ context.Context, letter consumer.DeadLetter) error {
		results <- letter.Error
		return nil
	})
	inside := func(ctx context.Context, tx Tx, m consumer.Message) error {
		err := write(ctx, tx, m)
		if err == nil {
			results <- "applied"
		}
		return err
	}
	closing := func(ctx context.Context, d *consumer.Delivery[Tx], m consumer.Message) error {
		return d.Transaction(ctx, func(ctx context.Context, tx Tx) error { return inside(ctx, tx, m) })
	}
	finish := func(b *mockBroker) {
		b.deliver(ctx, source.Message{ID: uuid.New(), Topic: "orders"})
		equal(t, await(t, results), "applied")
		equal(t, b.stop(), nil)
	}
	config.Name = unique()
	finish(start(t, f.inbox, config, inside))
	config.Name = unique()
	finish(startWith(t, consumer.RunWithoutTransaction[Tx], f.inbox, config, closing))
}

func (f framework[Tx]) keepsTheIsolationLevel(t *testing.T) {
	f.rolledBack(t, func(_ Tx, app application) {
		must(app.enqueue(simple))
		equal(t, f.isSerializable(app), true)
	})
}

func (f framework[Tx]) handlerIsolationCanBeSet(t *testing.T) {
	for _, level := range []sql.IsolationLevel{sql.LevelDefault, sql.LevelRepeatableRead, sql.LevelSerializable} {
		var calls atomic.Int32
		config := consumer.Config{Isolation: level, MaxAttempts: 1}
		f.handle(t, config, func(ctx context.Context, tx Tx, _ consumer.Message) error {
			app := f.bind(ctx, tx)
			if calls.Add(1)%2 == 1 {
				return fmt.Errorf("uses no attempt: %w", second(app.value(f.conflict)))
			}
			if f.isSerializable(app) != (level == sql.LevelSerializable) {
				return fmt.Errorf("the level is not %v", level)
			}
			return nil
		})
	}
	err := consumer.Run(ctx, f.inbox, nil, consumer.Config{Name: "n", Isolation: sql.LevelSnapshot},
		new(consumer.Handlers[Tx]).Handle)
	errorContains(t, err, "Hint: use sql.LevelReadCommitted")
}

func (f framework[Tx]) usesTheApplicationsSessions(t *testing.T) {
	f.handle(t, consumer.Config{MaxAttempts: 1}, func(ctx context.Context, tx Tx, _ consumer.Message) error {
		// On MySQL, autocommit is off while a handler runs.
		if must(f.bind(ctx, tx).value(strings.TrimSuffix(f.settings, " and @@autocommit"))) != 1 {
			return errors.New("the session lacks the application's settings")
		}
		return nil
	})
}

// No driver for Go holds writes back, so each is in the database when the next call begins.
func (f framework[Tx]) flushesBeforeEnqueue(t *testing.T) {
	f.rolledBack(t, func(_ Tx, app application) {
		must(app.value("insert into note select count(*) from " + f.messages))
		must(app.enqueue(simple))
		must(app.value("insert into note select count(*) from " + f.messages))
		equal(t, must(app.value("select sum(n) from note")), 1)
	})
}

func (f framework[Tx]) kitStaysInsideARollbackFixture(t *testing.T) {
	f.rolledBack(t, func(tx Tx, app application) {
		box := f.kit(t, tx)
		box.Subscribe(func(ctx context.Context, _ Tx, _ consumer.Message) error { return f.note(ctx) }, "orders")
		box.SubscribeWithoutTransaction(func(ctx context.Context, d *consumer.Delivery[Tx], _ consumer.Message) error {
			return d.Transaction(ctx, func(ctx context.Context, _ Tx) error { return f.note(ctx) })
		}, "orders")
		must(app.value("insert into note values (1)"))
		must(app.enqueue(placed(1)))
		equal(t, must(box.DrainTwice(ctx)), 2)
		equal(t, must(app.value("select count(*) from note")), 3)
	})
	equal(t, f.notes()+must(f.service(ctx, "select count(*) from "+f.messages)), 0)
}

func (f framework[Tx]) leavesItsArgumentsUnchanged(t *testing.T) {
	headers := map[string]string{"tenant": "acme"}
	f.rolledBack(t, func(_ Tx, app application) {
		must(app.enqueue(commitsend.Message{Topic: "orders", Key: 1, Headers: headers, Tombstone: true}.WithType("gone")))
	})
	equal(t, headers, map[string]string{"tenant": "acme"})
	f.handle(t, consumer.Config{Isolation: sql.LevelRepeatableRead},
		func(ctx context.Context, _ Tx, _ consumer.Message) error { return f.note(ctx) })
	for range poolSize {
		tx := f.begin()
		defer f.rollback(tx)
		equal(t, must(f.bind(ctx, tx).value(f.settings)), 1)
	}
}

func (f framework[Tx]) injectedServiceWritesOnce(t *testing.T) {
	f.handle(t, consumer.Config{MaxAttempts: 2}, func(ctx context.Context, _ Tx, m consumer.Message) error {
		if must(0, f.note(ctx)); m.Attempt == 1 {
			return errors.New("the first attempt fails")
		}
		return nil
	})
	equal(t, f.notes(), 2)
}
