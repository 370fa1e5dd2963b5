package outboxtest_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"commitsend"
	"commitsend/consumer"
	"commitsend/outboxtest"
	"commitsend/sqloutbox"
)

var shared *outboxtest.Outbox[*sql.Tx]

func TestMain(m *testing.M) {
	shared = outboxtest.FakeAll[*sql.Tx](nil)
	m.Run()
}

func TestFakeAllReceivesCallsWithoutAnotherFake(t *testing.T) {
	defer shared.Reset()
	ctx, own := outboxtest.Fake[*sql.Tx](t, nil)
	for topic, ctx := range map[string]context.Context{"shared": context.Background(), "own": ctx} {
		if _, err := sqloutbox.Enqueue(ctx, nil, commitsend.Message{Topic: topic, Payload: 1}); err != nil {
			t.Fatal(err)
		}
	}
	for topic, box := range map[string]*outboxtest.Outbox[*sql.Tx]{"shared": shared, "own": own} {
		if got := box.Enqueued(); len(got) != 1 || got[0].Topic != topic {
			t.Errorf("%s: got %+v", topic, got)
		}
	}
}

func TestRollbackKeepsTheMessagesOfParallelTests(t *testing.T) {
	defer shared.Reset()
	failure := errors.New("failure")
	var tests sync.WaitGroup
	for _, result := range slices.Repeat([]error{nil, failure}, 20) {
		tests.Go(func() {
			_, err := sqloutbox.Once(t.Context(), nil, "c", uuid.New(), func(ctx context.Context, tx *sql.Tx) error {
				_, err := sqloutbox.Enqueue(ctx, tx, commitsend.Message{Topic: "t", Payload: 1})
				shared.Advance(time.Second)
				return cmp.Or(err, result)
			})
			if err != result {
				t.Errorf("got %v, want %v", err, result)
			}
		})
	}
	tests.Wait()
	if got := len(shared.Enqueued()); got != 20 {
		t.Errorf("got %d messages, want 20", got)
	}
}

func TestRunHandlerBuildsTheConsumersMessage(t *testing.T) {
	var got consumer.Message
	failure, id := errors.New("failure"), uuid.New()
	handler := func(_ context.Context, _ *sql.Tx, m consumer.Message) error {
		got = m
		return failure
	}
	err := outboxtest.RunHandler(t.Context(), handler, nil, commitsend.Message{
		ID: id, Topic: "orders", Key: 42, Payload: map[string]int{"id": 42},
		Headers: map[string]string{"h": "v", "ce_id": "ignored"},
	}.WithType("order.placed"), outboxtest.WithAttempt(3))
	want := consumer.Message{
		ID: id, Topic: "orders", Key: []byte("42"), Payload: []byte(`{"id":42}`), ContentType: "application/json",
		Headers: map[string]string{"h": "v", "ce_type": "order.placed"}, Attempt: 3,
		RawHeaders: got.RawHeaders, Time: got.Time,
	}
	if err != failure || !reflect.DeepEqual(got, want) || time.Since(got.Time) > time.Minute {
		t.Errorf("got %+v and %v, want %+v", got, err, want)
	}
	err = outboxtest.RunHandler(t.Context(), handler, nil, commitsend.Message{Topic: "orders"})
	if !errors.Is(err, commitsend.ErrInvalidMessage) {
		t.Errorf("got %v for a message without a payload", err)
	}
}

func TestRunHandlerTakesAHandlerWithoutATransaction(t *testing.T) {
	handler := func(ctx context.Context, d *consumer.Delivery[string], _ consumer.Message) error {
		return d.Transaction(ctx, func(_ context.Context, tx string) error { return errors.New(tx) })
	}
	message := commitsend.Message{Topic: "orders", Payload: 1}
	err := outboxtest.RunHandler(t.Context(), handler, outboxtest.NewDelivery("tx"), message)
	if err == nil || err.Error() != "tx" {
		t.Errorf("got %v, want the transaction's error", err)
	}
}
