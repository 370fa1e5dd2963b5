package tests

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"go.opentelemetry.io/otel/trace"

	"commitsend"
	"commitsend/consumer"
	"commitsend/internal/source"
	"commitsend/pgxoutbox"
	_ "commitsend/tracing"
)

// mockBroker stands in for a broker. The shared scenarios cover Kafka and RabbitMQ.
type mockBroker struct {
	submit func(source.Delivery)
	opened chan struct{}
	// stop shuts the consumer down and returns the result of Run.
	stop func() error
}

func (b *mockBroker) Fetch(ctx context.Context) { <-ctx.Done() }
func (b *mockBroker) Waiting() *int64           { return new(int64) }
func (b *mockBroker) Close(context.Context)     {}

func (b *mockBroker) source() *consumer.Source {
	return source.New(func(settings source.Settings) (source.Session, error) {
		b.submit = settings.Submit
		close(b.opened)
		return b, nil
	})
}

// deliver returns a channel that is closed when the message is acknowledged.
func (b *mockBroker) deliver(owned context.Context, m source.Message) chan struct{} {
	acknowledged := make(chan struct{})
	if m.ID == uuid.Nil {
		m.ID = uuid.New()
	}
	b.submit(source.Delivery{Message: m, Owned: owned, Done: func() { close(acknowledged) }})
	return acknowledged
}

func start[Tx any](
	t *testing.T, inbox *consumer.Inbox[Tx], config consumer.Config, handler consumer.Handler[Tx],
) *mockBroker {
	config.Logger = slog.New(slog.NewTextHandler(t.Output(), nil))
	running, cancel := context.WithCancel(ctx)
	result := make(chan error, 1)
	b := &mockBroker{opened: make(chan struct{})}
	b.stop = sync.OnceValue(func() error { cancel(); return <-result })
	go func() { result <- consumer.Run(running, inbox, b.source(), config, handler) }()
	t.Cleanup(func() { equal(t, b.stop(), nil) })
	await(t, b.opened)
	return b
}

func await(t *testing.T, signal chan struct{}) {
	t.Helper()
	select {
	case <-signal:
	case <-time.After(time.Minute):
		t.Fatal("timed out")
	}
}

func deadLetters(name string) []string {
	return column[string](
		"select topic || ' ' || attempts from outbox.inbox_dead where consumer = $1 order by topic", name)
}

// expiring reports its cancellation as an exceeded deadline.
type expiring struct{ context.Context }

func (e expiring) Err() error {
	if e.Context.Err() == nil {
		return nil
	}
	return context.DeadlineExceeded
}

// expireDuring returns a context that expires once statement is in pg_sleep. A fixed timeout could
// pass earlier, and PostgreSQL ignores a cancel request that arrives before its statement.
func expireDuring(statement string) (context.Context, context.CancelFunc) {
	const sleeping = `select exists (
		select from pg_stat_activity where query = $1 and wait_event = 'PgSleep')`
	limited, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		for limited.Err() == nil && !column[bool](sleeping, statement)[0] {
			time.Sleep(10 * time.Millisecond)
		}
	}()
	return expiring{limited}, cancel
}

func TestOnlyTheHandlersOwnFailuresUseAttempts(t *testing.T) { eachDriver(t, failures, failures) }

func failures[Tx any](t *testing.T, d driver[Tx]) {
	const terminate = "select pg_terminate_backend(pg_backend_pid())"
	// Each of these fails on its first two calls, which is the number of attempts.
	behaviours := map[string]func(Tx) error{
		"outage: terminated": func(tx Tx) error { return d.exec(ctx, tx, terminate) },
		"outage: swallowed":  func(tx Tx) error { d.exec(ctx, tx, terminate); return nil },
		"outage: reworded":   func(tx Tx) error { return fmt.Errorf("%v", d.exec(ctx, tx, terminate)) },
		"outage: disk full": func(tx Tx) error {
			return consumer.Permanent(d.exec(ctx, tx, "select raise('53100')"))
		},
		"constraint":     func(tx Tx) error { return d.exec(ctx, tx, "select raise('23505')") },
		"json":           func(Tx) error { return fmt.Errorf("a: %w", consumer.Message{}.JSON(new(int))) },
		"other database": func(Tx) error { return &pgconn.PgError{Code: "57P01"} },
		"other system":   func(Tx) error { return io.ErrUnexpectedEOF },
		"panic":          func(Tx) error { panic("panic") },
		"privilege":      func(tx Tx) error { return d.exec(ctx, tx, "select from outbox.message") },
		"swallowed":      func(tx Tx) error { d.exec(ctx, tx, "select 1/0"); return nil },
		"timeout": func(tx Tx) error {
			statement := "select pg_sleep(600) as " + unique()
			limited, cancel := expireDuring(statement)
			defer cancel()
			return d.exec(limited, tx, statement)
		},
	}
	name := unique()
	var mu sync.Mutex
	calls := map[string]int{}
	config := consumer.Config{Name: name, MaxAttempts: 2, MinBackoff: time.Millisecond}
	b := start(t, d.inbox(), config, func(_ context.Context, tx Tx, m consumer.Message) error {
		mu.Lock()
		calls[m.Topic]++
		call := calls[m.Topic]
		mu.Unlock()
		if call <= 2 {
			return behaviours[m.Topic](tx)
		}
		return d.note(tx, name, fmt.Sprint("attempt ", m.Attempt))
	})
	var acknowledgements []chan struct{}
	for topic := range behaviours {
		acknowledgements = append(acknowledgements, b.deliver(ctx, source.Message{Topic: topic}))
	}
	for _, acknowledged := range acknowledgements {
		await(t, acknowledged)
	}
	equal(t, deadLetters(name), []string{
		"constraint 2", "json 1", "other database 2", "other system 2", "panic 2", "privilege 2",
		"swallowed 2", "timeout 2",
	})
	equal(t, effects(name), []string{"attempt 1", "attempt 1", "attempt 1", "attempt 1"})
}

func TestOddMessageIsDeadLettered(t *testing.T) { eachDriver(t, oddMessage, oddMessage) }

func oddMessage[Tx any](t *testing.T, d driver[Tx]) {
	name := unique()
	config := consumer.Config{Name: name, MaxAttempts: 1}
	b := start(t, d.inbox(), config, func(context.Context, Tx, consumer.Message) error {
		return errors.New("a\x00\xff")
	})
	await(t, b.deliver(ctx, source.Message{
		Topic: strings.Repeat("é", 9000), ContentType: "\x00", Headers: map[string]string{"\x00": "\x00"},
	}))
	equal(t, column[string](`select concat_ws(' ', length(topic), content_type, headers, error, key is null)
		from outbox.inbox_dead where consumer = $1`, name), []string{`127 � {"�": "�"} a�� t`})
}

func TestProgressIsReportedAndTheInboxPruned(t *testing.T) { eachDriver(t, maintenance, maintenance) }

func maintenance[Tx any](t *testing.T, d driver[Tx]) {
	name := unique()
	must(admin.Exec(ctx, `insert into outbox.inbox select $1, gen_random_uuid(), now() - age
		from unnest('{30 minutes, 2 hours}'::interval[]) age`, name))
	b := start(t, d.inbox(), consumer.Config{
		Name: name, Instance: "one", MinBackoff: time.Hour, InboxRetention: time.Hour,
		ProgressInterval: 10 * time.Millisecond,
	}, func(context.Context, Tx, consumer.Message) error { return io.EOF })
	enqueued := time.Unix(1_700_000_000, 0)
	b.deliver(ctx, source.Message{Time: enqueued})
	const query = `select (select count(*) = 1 from outbox.inbox where consumer = $1) and exists (
		select from outbox.inbox_consumer
		where consumer = $1 and instance = 'one' and waits_since = $2 and waiting = 0)`
	for deadline := time.Now().Add(time.Minute); !column[bool](query, name, enqueued)[0]; {
		if time.Now().After(deadline) {
			t.Fatal("timed out")
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func TestRetryDelaysOnlyItsKeyAndEndsWhenRevoked(t *testing.T) {
	d, name := pgxDriver(t, pgx.QueryExecModeCacheStatement), unique()
	config := consumer.Config{Name: name, Workers: 1, MinBackoff: time.Hour}
	b := start(t, d.inbox(), config, func(_ context.Context, tx pgx.Tx, m consumer.Message) error {
		if m.Topic == "failing" {
			return io.EOF
		}
		return d.note(tx, name, m.Topic)
	})
	owned, revoke := context.WithCancel(ctx)
	b.deliver(owned, source.Message{Key: []byte("a"), Topic: "failing"})
	b.deliver(owned, source.Message{Key: []byte("a"), Topic: "revoked"})
	await(t, b.deliver(owned, source.Message{Key: []byte("b"), Topic: "other key"}))
	revoke()
	await(t, b.deliver(ctx, source.Message{Key: []byte("a"), Topic: "redelivered"}))
	equal(t, effects(name), []string{"other key", "redelivered"})
}

func TestHandlerThatAlwaysBreaksItsConnectionIsDeadLettered(t *testing.T) {
	name := unique()
	config := consumer.Config{Name: name, MaxAttempts: 1}
	b := start(t, pgxoutbox.NewInbox(admin), config,
		func(_ context.Context, tx pgx.Tx, _ consumer.Message) error { return tx.Conn().Close(ctx) })
	await(t, b.deliver(ctx, source.Message{Topic: "t"}))
	equal(t, deadLetters(name), []string{"t 1"})
}

func TestShutdownTimeoutCancelsTheHandlerWithoutADeadLetter(t *testing.T) {
	name, entered := unique(), make(chan struct{})
	config := consumer.Config{Name: name, MaxAttempts: 1, ShutdownTimeout: time.Millisecond}
	b := start(t, pgxoutbox.NewInbox(admin), config,
		func(ctx context.Context, _ pgx.Tx, _ consumer.Message) error {
			close(entered)
			<-ctx.Done()
			return ctx.Err()
		})
	acknowledged := b.deliver(ctx, source.Message{})
	await(t, entered)
	equal(t, b.stop(), nil)
	equal(t, len(deadLetters(name)), 0)
	select {
	case <-acknowledged:
		t.Fatal("the message was acknowledged")
	default:
	}
}

func TestRunRejectsInvalidSetup(t *testing.T) {
	inbox := pgxoutbox.NewInbox(admin, commitsend.WithSchema("missing"))
	for want, config := range map[string]consumer.Config{
		"Config.Name":          {},
		"Config.Instance":      {Name: "a", Instance: strings.Repeat("a", 64)},
		"Config.Workers is -1": {Name: "a", Workers: -1},
		"run `outbox init`":    {Name: "a"},
	} {
		err := consumer.Run(ctx, inbox, new(mockBroker).source(), config,
			func(context.Context, pgx.Tx, consumer.Message) error { return nil })
		errorContains(t, err, want)
	}
}

func TestTraceContextReachesTheHandler(t *testing.T) {
	span := trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: trace.TraceID{1}, SpanID: trace.SpanID{2}, TraceFlags: trace.FlagsSampled,
		TraceState: must(trace.ParseTraceState("a=b")), Remote: true,
	})
	shared, own := map[string]string{"x": "y"}, map[string]string{"Traceparent": "mine"}
	mark := must(pgxoutbox.Mark(ctx, admin))
	must(pgxoutbox.EnqueueWithoutTx(trace.ContextWithSpanContext(ctx, span), admin, []commitsend.Message{
		{Topic: "t", Payload: 1, Headers: shared}, {Topic: "t", Payload: 1, Headers: own},
	}))
	stored := must(pgxoutbox.EnqueuedSince(ctx, admin, mark))
	equal(t, shared, map[string]string{"x": "y"})
	equal(t, stored[1].Headers, own)

	var received trace.SpanContext
	b := start(t, pgxoutbox.NewInbox(admin), consumer.Config{Name: unique()},
		func(ctx context.Context, _ pgx.Tx, _ consumer.Message) error {
			received = trace.SpanContextFromContext(ctx)
			return nil
		})
	await(t, b.deliver(ctx, source.Message{Headers: stored[0].Headers}))
	equal(t, received, span)
}
