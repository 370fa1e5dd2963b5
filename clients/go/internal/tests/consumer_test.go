package tests

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"go.opentelemetry.io/otel/trace"

	"commitsend"
	"commitsend/consumer"
	"commitsend/internal/source"
	"commitsend/pgxoutbox"
	_ "commitsend/tracing"
)

// mockBroker stands in for a broker. The shared scenarios cover Kafka and RabbitMQ.
type mockBroker struct {
	source.Settings
	opened chan struct{}
	// stop shuts the consumer down and returns the result of Run.
	stop func() error
}

func (b *mockBroker) Fetch(ctx context.Context) { <-ctx.Done() }
func (b *mockBroker) Waiting() *int64           { return new(int64) }
func (b *mockBroker) Close(context.Context)     {}

func (b *mockBroker) asSource() *consumer.Source {
	return source.New(func(settings source.Settings) (source.Session, error) {
		b.Settings = settings
		b.Connected(true)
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
	b.Submit(source.Delivery{Message: m, Owned: owned, Done: func() { close(acknowledged) }})
	return acknowledged
}

func start[Tx any](
	t *testing.T, inbox *consumer.Inbox[Tx], config consumer.Config, handler consumer.Handler[Tx],
) *mockBroker {
	return startWith(t, consumer.Run[Tx], inbox, config, handler)
}

func startWith[Tx, Handler any](
	t *testing.T,
	run func(context.Context, *consumer.Inbox[Tx], *consumer.Source, consumer.Config, Handler) error,
	inbox *consumer.Inbox[Tx], config consumer.Config, handler Handler,
) *mockBroker {
	config.Logger = cmp.Or(config.Logger, slog.New(slog.NewTextHandler(os.Stderr, nil)))
	running, cancel := context.WithCancel(ctx)
	result := make(chan error, 1)
	b := &mockBroker{opened: make(chan struct{})}
	b.stop = sync.OnceValue(func() error { cancel(); return <-result })
	go func() { result <- run(running, inbox, b.asSource(), config, handler) }()
	t.Cleanup(func() { equal(t, b.stop(), nil) })
	await(t, b.opened)
	return b
}

func await[T any](t *testing.T, signal chan T) (value T) {
	t.Helper()
	select {
	case value = <-signal:
	case <-time.After(time.Minute):
		t.Fatal("timed out")
	}
	return value
}

// until waits for a state of the database, which sends no signal.
func until(t *testing.T, reached func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !reached(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("timed out")
		}
	}
}

func deadLetters(name string) []string {
	return column[string](
		"select topic || ' ' || attempts from outbox.inbox_dead where consumer = $1 order by topic", name)
}

func TestEveryFailureOfAHandlerUsesAnAttempt(t *testing.T) { eachDriver(t, failures, failures) }

func failures[Tx any](t *testing.T, d driver[Tx]) {
	const terminate = "select pg_terminate_backend(pg_backend_pid())"
	behaviours := map[string]func(Tx) error{
		"disk full 2":     func(tx Tx) error { return d.exec(ctx, tx, "select raise('53100')") },
		"goexit 2":        func(Tx) error { runtime.Goexit(); return nil },
		"json 1":          func(Tx) error { return fmt.Errorf("a: %w", consumer.Message{}.JSON(new(int))) },
		"panic 2":         func(Tx) error { panic("panic") },
		"swallowed 2":     func(tx Tx) error { d.exec(ctx, tx, "select 1/0"); return nil },
		"terminated 2":    func(tx Tx) error { return d.exec(ctx, tx, terminate) },
		"unnoticed end 2": func(tx Tx) error { d.exec(ctx, tx, terminate); return nil },
		"commit 1":        d.commit,
		"rollback 1":      d.rollback,
		"sql commit 1":    func(tx Tx) error { return d.exec(ctx, tx, "commit; begin") },
		"sql rollback 1":  func(tx Tx) error { return d.exec(ctx, tx, "rollback") },
	}
	name, letters := unique(), make(chan consumer.DeadLetter, len(behaviours))
	config := consumer.Config{
		Name: name, MaxAttempts: 2, InitialBackoff: time.Millisecond,
		OnDeadLetter: consumer.DeadLetterFunc(func(_ context.Context, letter consumer.DeadLetter) error {
			letters <- letter
			panic("only logged")
		}),
	}
	b := start(t, d.inbox(), config, func(_ context.Context, tx Tx, m consumer.Message) error {
		return behaviours[m.Topic](tx)
	})
	for topic := range behaviours {
		b.deliver(ctx, source.Message{Topic: topic})
	}
	for range behaviours {
		letter := await(t, letters)
		topic := letter.Message.Topic
		equal(t, fmt.Sprint(topic[:len(topic)-1], letter.Attempts), topic)
		if strings.Contains(topic, "commit") || strings.Contains(topic, "rollback") {
			errorContains(t, errors.New(letter.Error), "ended its transaction")
		}
	}
	equal(t, len(deadLetters(name)), len(behaviours))
}

func TestTimedOutHandlerCannotWrite(t *testing.T) { eachDriver(t, timedOut, timedOut) }

func timedOut[Tx any](t *testing.T, d driver[Tx]) {
	name, resume, late := unique(), make(chan struct{}), make(chan error)
	config := consumer.Config{Name: name, Workers: 1, MaxAttempts: 1, HandlerTimeout: 200 * time.Millisecond}
	b := start(t, d.inbox(), config, func(_ context.Context, tx Tx, _ consumer.Message) error {
		<-resume
		d.note(tx, name, "late")
		late <- d.commit(tx)
		return nil
	})
	await(t, b.deliver(ctx, source.Message{Topic: "t"}))
	equal(t, deadLetters(name), []string{"t 1"})
	close(resume)
	equal(t, await(t, late) != nil, true)
	equal(t, len(effects(name)), 0)
}

func TestDeferredMessageComesBackUnchanged(t *testing.T) { eachDriver(t, comesBack, comesBack) }

func comesBack[Tx any](t *testing.T, d driver[Tx]) { expectUnchangedRetry(t, d.inbox()) }

func expectUnchangedRetry[Tx any](t *testing.T, inbox *consumer.Inbox[Tx]) {
	retried := make(chan consumer.Message, 1)
	config := consumer.Config{Name: unique(), MinBackoff: time.Millisecond}
	b := start(t, inbox, config, func(_ context.Context, _ Tx, m consumer.Message) error {
		if m.Attempt == 1 {
			return io.EOF
		}
		retried <- m
		return nil
	})
	for _, key := range [][]byte{nil, {}, {0, 255}} {
		sent := source.Message{
			ID: uuid.New(), Topic: "t", Key: key, Payload: []byte{255, 0}, ContentType: "a/b",
			Headers: map[string]string{"x": "\x00" + awkward}, Time: time.Unix(1, 2).UTC(), Tombstone: true,
			RawHeaders: map[string][]byte{"null": nil, "empty": {}, "x": {255}}, Partition: 3, Offset: 1 << 40,
		}
		b.deliver(ctx, sent)
		sent.Attempt = 2
		equal(t, await(t, retried), consumer.Message(sent))
	}
}

func TestUnreadableEnvelopeIsDeadLettered(t *testing.T) {
	name := unique()
	config := consumer.Config{Name: name, InitialBackoff: time.Hour}
	b := start(t, pgxoutbox.NewInbox(admin), config,
		func(context.Context, pgx.Tx, consumer.Message) error { return io.EOF })
	await(t, b.deliver(ctx, source.Message{}))
	must(admin.Exec(ctx,
		"update outbox.inbox_deferred set envelope = '[', due_at = now() where consumer = $1", name))
	const errorText = "select error from outbox.inbox_dead where consumer = $1"
	until(t, func() bool { return len(column[string](errorText, name)) > 0 })
	errorContains(t, errors.New(column[string](errorText, name)[0]), "envelope")
}

func TestBatchIsSplitAndKeepsItsKeysOrder(t *testing.T) {
	d, name := pgxDriver(t, pgx.QueryExecModeCacheStatement), unique()
	var sizes []int
	config := consumer.Config{Name: name, BatchSize: 4, MaxAttempts: 1}
	b := startWith(t, consumer.RunBatch[pgx.Tx], d.inbox(), config,
		func(_ context.Context, tx pgx.Tx, messages []consumer.Message) error {
			sizes = append(sizes, len(messages))
			for _, m := range messages {
				if must(0, d.note(tx, name, m.Topic)); m.Topic == "c" {
					return io.EOF
				}
			}
			return nil
		})
	var deliveries []source.Delivery
	acknowledged := make(chan struct{}, 6)
	for _, topic := range strings.Split("abcdef", "") {
		deliveries = append(deliveries, source.Delivery{
			Message: source.Message{ID: uuid.New(), Topic: topic, Key: []byte("k")}, Owned: ctx,
			Done: func() { acknowledged <- struct{}{} },
		})
	}
	b.Submit(deliveries...)
	for range deliveries {
		await(t, acknowledged)
	}
	equal(t, effects(name), strings.Split("abdef", ""))
	equal(t, deadLetters(name), []string{"c 1"})
	equal(t, sizes, []int{4, 2, 2, 1, 1, 2})
}

func TestHealthFollowsTheConsumer(t *testing.T) {
	health := new(consumer.Health)
	equal(t, health.State(), consumer.Starting)
	b := start(t, pgxoutbox.NewInbox(admin), consumer.Config{Name: unique(), Health: health},
		func(context.Context, pgx.Tx, consumer.Message) error { return nil })
	equal(t, health.Check(), nil)
	b.Connected(false)
	errorContains(t, health.Check(), "broker_unavailable")
	equal(t, b.stop(), nil)
	equal(t, health.State(), consumer.Stopped)
}

func TestReportsContinueWhileHandlersOccupyThePool(t *testing.T) {
	name, entered, resume := unique(), make(chan struct{}), make(chan struct{})
	pool := must(pgxpool.New(ctx, writerURL+"&pool_max_conns=1"))
	t.Cleanup(pool.Close)
	b := start(t, pgxoutbox.NewInbox(pool), consumer.Config{Name: name},
		func(context.Context, pgx.Tx, consumer.Message) error { close(entered); <-resume; return nil })
	defer close(resume)
	b.deliver(ctx, source.Message{})
	await(t, entered)
	b.Lost(7)
	until(t, func() bool {
		return column[int]("select lost from outbox.inbox_process where consumer = $1", name)[0] == 7
	})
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
	until(t, func() bool { return column[bool](query, name, enqueued)[0] })
}

func TestRevokedMessageIsLeftToItsNextOwner(t *testing.T) {
	d, name := pgxDriver(t, pgx.QueryExecModeCacheStatement), unique()
	b := start(t, d.inbox(), consumer.Config{Name: name},
		func(_ context.Context, tx pgx.Tx, m consumer.Message) error { return d.note(tx, name, m.Topic) })
	owned, revoke := context.WithCancel(ctx)
	revoke()
	b.deliver(owned, source.Message{Key: []byte("a"), Topic: "revoked"})
	await(t, b.deliver(ctx, source.Message{Key: []byte("a"), Topic: "redelivered"}))
	equal(t, effects(name), []string{"redelivered"})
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
		"Config.OnDead":        {Name: "a", OnDead: "block"},
		"Config.OnUnknownType": {Name: "a", OnUnknownType: "skip"},
		"Config.Connections":   {Name: "a", Connections: -1},
		"alias MinBackoff":     {Name: "a", InitialBackoff: 1, MinBackoff: 2},
		"run `outbox init`":    {Name: "a"},
	} {
		err := consumer.Run(ctx, inbox, new(mockBroker).asSource(), config,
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
