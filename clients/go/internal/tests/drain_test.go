package tests

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"

	"commitsend"
	"commitsend/consumer"
	"commitsend/outboxtest"
)

func runScenarios[Tx any](t *testing.T, name string, start func(testing.TB) rig[Tx]) {
	for scenario, run := range map[string]func(*testing.T, rig[Tx]){
		"order": drainOrder[Tx], "failure": drainFailure[Tx], "twice": drainTwice[Tx],
		"postponement": drainPostponement[Tx], "without a transaction": drainWithoutTransaction[Tx],
		"delays": drainDelays[Tx], "timers": drainTimers[Tx], "reset": drainReset[Tx],
	} {
		t.Run(name+"/"+scenario, func(t *testing.T) { run(t, start(t)) })
	}
}

// collect subscribes, and returns a function that drains and lists the keys that arrived.
func collect[Tx any](box *outboxtest.Outbox[Tx], topics ...string) func() string {
	keys := ""
	box.Subscribe(func(_ context.Context, _ Tx, m consumer.Message) error {
		keys += m.KeyString()
		return nil
	}, topics...)
	return func() string {
		defer func() { keys = "" }()
		must(box.Drain(ctx))
		return keys
	}
}

func (r rig[Tx]) send(messages ...commitsend.Message) {
	r.do(func(app application) {
		for _, m := range messages {
			must(app.enqueue(m))
		}
	})
}

func (r rig[Tx]) notes() (n int) {
	r.do(func(app application) { n = must(app.value("select count(*) from note")) })
	return n
}

// write makes a handler's effects: a note and a message to the topic invoices.
func write(app application, key any) {
	must(app.value("insert into note values (1)"))
	must(app.enqueue(commitsend.Message{Topic: "invoices", Key: key, Payload: awkward}))
}

func drainOrder[Tx any](t *testing.T, r rig[Tx]) {
	var handlers consumer.Handlers[Tx]
	consumer.On(&handlers, "order.placed", func(ctx context.Context, tx Tx, o order, m consumer.Message) error {
		equal(t, []any{m.Topic, m.Attempt, m.ContentType}, []any{"orders", 1, "application/json"})
		equal(t, time.Since(m.Time).Abs() < time.Hour, true)
		write(r.bind(ctx, tx), o.ID+5)
		return nil
	})
	r.Subscribe(handlers.Handle, "orders")
	var batches []int
	r.SubscribeBatch(func(_ context.Context, _ Tx, messages []consumer.Message) error {
		batches = append(batches, len(messages))
		return nil
	}, "orders")
	first := placed(1)
	first.ID = uuid.New()
	r.send(first, commitsend.Message{Topic: "other", Key: "x", Payload: 1}, placed(2), first)

	equal(t, must(r.Drain(ctx)), 4)
	equal(t, []any{r.notes(), batches, len(r.Enqueued())}, []any{2, []int{2}, 6})
	equal(t, must(r.Drain(ctx)), 0)
	drain := collect(r.Outbox, "invoices", "other")
	r.send(placed(3))
	equal(t, drain(), "x678")
}

func drainPostponement[Tx any](t *testing.T, r rig[Tx]) {
	results := []error{consumer.Unavailable(errors.New("down")), consumer.RetryAfter(time.Hour, nil), nil}
	var attempts []int
	r.Subscribe(func(_ context.Context, _ Tx, m consumer.Message) error {
		attempts = append(attempts, m.Attempt)
		return results[len(attempts)-1]
	}, "orders")
	r.send(placed(1))
	for _, want := range results {
		equal(t, second(r.Drain(ctx)), want)
	}
	equal(t, attempts, []int{1, 1, 1})
}

func drainFailure[Tx any](t *testing.T, r rig[Tx]) {
	failure := errors.New("failure")
	r.Subscribe(func(ctx context.Context, tx Tx, m consumer.Message) error {
		app := r.bind(ctx, tx)
		write(app, m.Attempt)
		switch m.Attempt {
		case 1:
			equal(t, must(app.cancel("kept")), true)
			return failure
		case 2:
			return second(app.value("select * from missing"))
		case 3:
			panic(failure)
		}
		return nil
	}, "orders")
	drain := collect(r.Outbox, "invoices")
	r.send(placed(1))
	r.do(func(app application) {
		must(app.set(commitsend.Timer{Name: "kept", After: time.Hour, Message: placed(2)}))
	})

	equal(t, second(r.Drain(ctx)) == failure, true)
	errorContains(t, second(r.Drain(ctx)), "missing")
	func() {
		defer func() { equal[any](t, recover(), failure) }()
		drain()
	}()
	equal(t, []int{r.notes(), len(r.Enqueued())}, []int{0, 1})
	equal(t, []any{drain(), r.notes()}, []any{"4", 1})
	r.do(func(app application) { equal(t, must(app.cancel("kept")), true) })
}

func drainTwice[Tx any](t *testing.T, r rig[Tx]) {
	calls := 0
	r.Subscribe(func(ctx context.Context, tx Tx, _ consumer.Message) error {
		calls++
		write(r.bind(ctx, tx), 1)
		return nil
	}, "orders")
	r.send(placed(1))
	equal(t, []int{must(r.DrainTwice(ctx)), calls, r.notes(), len(r.Enqueued())}, []int{1, 2, 1, 2})
}

func drainWithoutTransaction[Tx any](t *testing.T, r rig[Tx]) {
	failure, calls := errors.New("failure"), 0
	r.SubscribeWithoutTransaction(func(ctx context.Context, d *consumer.Delivery[Tx], m consumer.Message) error {
		calls++
		// The transaction's result counts, although the handler ignores it.
		d.Transaction(ctx, func(ctx context.Context, tx Tx) error {
			if write(r.bind(ctx, tx), 1); m.Attempt == 1 {
				return failure
			}
			return nil
		})
		return nil
	}, "orders")
	r.send(placed(1))
	equal(t, second(r.Drain(ctx)), failure)
	equal(t, []int{must(r.DrainTwice(ctx)), calls, r.notes(), len(r.Enqueued())}, []int{1, 3, 1, 2})
}

func drainDelays[Tx any](t *testing.T, r rig[Tx]) {
	drain := collect(r.Outbox, "orders")
	delayed := func(id int, delay, expiry time.Duration) commitsend.Message {
		m := placed(id)
		m.Delay, m.ExpiresIn = delay*time.Hour, expiry*time.Hour
		return m
	}
	once := func(id int) {
		r.do(func(app application) { must(app.once(placed(id), commitsend.Dedup{Key: "k", Window: 3 * time.Hour})) })
	}
	r.send(delayed(1, 1, 0), delayed(2, 3, 0), delayed(3, 0, 1))
	once(4)
	r.Advance(2 * time.Hour)
	r.send(delayed(5, 1, 0), delayed(6, 0, 1))
	once(7)
	equal(t, drain(), "146")
	r.Advance(2 * time.Hour)
	once(8)
	equal(t, drain(), "258")
}

func drainTimers[Tx any](t *testing.T, r rig[Tx]) {
	drain := collect(r.Outbox, "orders")
	set := func(timer commitsend.Timer) (id uuid.UUID) {
		r.do(func(app application) { id = must(app.set(timer)) })
		return id
	}
	cancel := func(name string) (inTime bool) {
		r.do(func(app application) { inTime = must(app.cancel(name)) })
		return inTime
	}
	debounced := commitsend.Timer{Name: "a", After: 3 * time.Hour, MaxWait: 4 * time.Hour, Message: placed(1)}
	set(debounced)
	id := set(commitsend.Timer{Name: awkward, After: 3 * time.Hour, Message: placed(2)})
	daily := set(commitsend.Timer{Name: "daily", Cron: "@daily", Message: placed(3)})
	tombstone := commitsend.Message{Topic: "orders", Key: []byte("4"), Tombstone: true}
	set(commitsend.Timer{Name: "late", After: 100 * time.Hour, Message: tombstone})
	r.Advance(2 * time.Hour)
	set(debounced)
	equal(t, drain(), "")
	r.Advance(2*time.Hour + time.Minute)
	equal(t, len(r.Enqueued()), 0)
	equal(t, []any{drain(), cancel(awkward)}, []any{"21", false})

	for _, name := range []string{"daily", "daily", "late"} {
		r.FireTimer(name)
	}
	equal(t, []any{drain(), cancel("daily"), cancel("late")}, []any{"334", true, false})
	all := r.Enqueued()
	equal(t, []any{all[0].ID, all[0].Type(), all[2].ID == daily, all[4].Tombstone}, []any{id, "order.placed", false, true})
}

func drainReset[Tx any](t *testing.T, r rig[Tx]) {
	drain, m := collect(r.Outbox, "orders"), placed(1)
	m.ID = uuid.New()
	for i := range 2 {
		r.do(func(app application) {
			must(app.once(m, commitsend.Dedup{Key: "k", Window: time.Hour}))
			must(app.set(commitsend.Timer{Name: fmt.Sprint(i), After: time.Hour, Message: placed(2)}))
		})
		equal(t, drain(), "1")
		r.Reset()
		r.Advance(2 * time.Hour)
		equal(t, []any{drain(), len(r.Enqueued())}, []any{"", 0})
	}
}

func expectIgnoredError[Tx any](
	t *testing.T, box *outboxtest.Outbox[Tx], tx Tx, bind func(context.Context, Tx) application,
) {
	box.Subscribe(func(ctx context.Context, tx Tx, _ consumer.Message) error {
		_, _ = bind(ctx, tx).value("select 1/0")
		return nil
	}, "orders")
	must(bind(ctx, tx).enqueue(placed(1)))
	errorContains(t, second(box.Drain(ctx)), "must return database errors")
	equal(t, len(box.Enqueued()), 1)
}
