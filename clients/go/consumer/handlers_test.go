package consumer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/shopspring/decimal"

	"commitsend"
	"commitsend/internal/source"
)

type item struct {
	SKU string `json:"sku"`
}

type placed struct {
	ID     int64           `json:"id"`
	Lines  []item          `json:"lines"`
	Total  decimal.Decimal `json:"total"`
	Note   *string         `json:"note"`
	Coupon string          `json:"coupon,omitempty"`
	Seller uuid.NullUUID   `json:"seller"`
}

func typed(eventType, payload string) Message {
	return Message{Topic: "orders", Headers: map[string]string{"ce_type": eventType}, Payload: []byte(payload)}
}

// read returns the value that a typed handler receives.
func read[Event any](t *testing.T, m Message) (got Event, err error) {
	var table Handlers[any]
	On(&table, m.Type(), func(_ context.Context, _ any, event Event, _ Message) error {
		got = event
		return nil
	})
	err = table.Handle(t.Context(), nil, m)
	return got, err
}

func expectPermanent(t *testing.T, err error, want string) {
	t.Helper()
	if !source.IsPermanent(err) || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want a permanent error with %q", err, want)
	}
}

func TestTableSelectsTheHandlerByType(t *testing.T) {
	var table Handlers[string]
	failure := errors.New("failure")
	On(&table, "order.placed", func(_ context.Context, tx string, event item, m Message) error {
		return fmt.Errorf("%s %s %s: %w", tx, event.SKU, m.Topic, failure)
	})
	table.Ignore("order.viewed", "orders")
	handle := func(eventType string) error { return table.Handle(t.Context(), "tx", typed(eventType, `{"sku":"a"}`)) }

	err := handle("order.placed")
	if err.Error() != "tx a orders: failure" || source.IsPermanent(err) {
		t.Errorf("got %v, want the handler's error", err)
	}
	if err := errors.Join(handle("order.viewed"), handle("")); err != nil {
		t.Errorf("got %v for ignored types", err)
	}
	expectPermanent(t, handle("order.paid"),
		`no handler for event type "order.paid". Hint: add a handler, or ignore the type`)
	table.Otherwise(func(context.Context, string, Message) error { return failure })
	if err := handle("order.paid"); err != failure {
		t.Errorf("got %v, want the error of Otherwise", err)
	}

	for name, register := range map[string]func(){
		"twice":           func() { table.Ignore("order.placed") },
		"empty":           func() { table.Ignore("") },
		"nil":             func() { On[string, item](&table, "new", nil) },
		"otherwise twice": func() { table.Otherwise(table.Handle) },
	} {
		t.Run(name, func(t *testing.T) {
			defer func() {
				if text, _ := recover().(string); !strings.Contains(text, "Hint:") {
					t.Errorf("got the panic %q, want one with a hint", text)
				}
			}()
			register()
		})
	}
}

func TestUnreadablePayloadIsPermanent(t *testing.T) {
	const prefix = `the payload of event type "x" is not a valid *consumer.placed: `
	for payload, cause := range map[string]string{
		``:                                      "unexpected end",
		`null`:                                  "it is null",
		`[]`:                                    "json: cannot unmarshal array",
		`{"lines":[],"total":1}`:                `field "id" is missing`,
		`{"id":1,"total":1}`:                    `field "lines" is missing`,
		`{"id":null,"lines":[],"total":1}`:      `field "id" is null`,
		`{"id":1,"lines":[],"total":null}`:      `field "total" is null`,
		`{"id":"1","lines":[],"total":1}`:       "json: cannot unmarshal string",
		`{"id":1,"lines":[{"n":1}],"total":1}`:  `field "lines.0.sku" is missing`,
		`{"id":1,"lines":[null],"total":"1.0"}`: `field "lines.0" is null`,
	} {
		_, err := read[*placed](t, typed("x", payload))
		expectPermanent(t, err, prefix+cause)
	}
	_, err := read[[]byte](t, Message{Topic: "x", Tombstone: true})
	expectPermanent(t, err, "it is a tombstone")
}

func TestOptionalAndUnknownFieldsAreAccepted(t *testing.T) {
	got, err := read[placed](t, typed("x", ` { "ID" : 7 , "lines" : null, "total": 1, "coupon": null, "new": {} } `))
	if err != nil || got.ID != 7 {
		t.Errorf("got %+v and %v", got, err)
	}
}

func TestHandlerReadsBothEncodings(t *testing.T) {
	type status string
	type Left struct{ Tie, Promoted int }
	type Right struct{ Tie int }
	type Absent struct{ Hidden int }
	type event struct {
		Left
		Right
		*Absent
		Order   placed
		At      time.Time
		ID      uuid.UUID
		Status  status
		Large   map[string][]uint64
		Quoted  int64 `json:",string"`
		Big     *big.Int
		Numeric pgtype.Numeric
		Int8    pgtype.Int8
		Hash    [2]byte
		Bytes   []byte
		Digits  string
		Raw     json.RawMessage
	}
	want := event{
		Left: Left{Promoted: 1}, Order: placed{ID: -1 << 60, Total: decimal.RequireFromString("19.95")},
		At: time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC), ID: uuid.New(), Status: "paid",
		Large: map[string][]uint64{"a": {1, 1 << 63}}, Quoted: 1 << 60, Big: big.NewInt(1 << 60),
		Numeric: pgtype.Numeric{Int: big.NewInt(1995), Exp: -2, Valid: true},
		Int8:    pgtype.Int8{Int64: 1 << 60, Valid: true},
		Hash:    [2]byte{0, 255}, Bytes: []byte{1}, Digits: "9007199254740993", Raw: json.RawMessage(`"1"`),
	}
	for _, marshal := range []func(any) ([]byte, error){json.Marshal, commitsend.MarshalPortable} {
		payload, _ := marshal(want)
		if got, err := read[event](t, typed("x", string(payload))); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v and %v", payload, got, err)
		}
	}
}

func TestTextAndBytesAreNotDecoded(t *testing.T) {
	m := Message{Topic: "x", Payload: []byte(`"a"`), ContentType: "text/plain; charset=utf-8"}
	text, _ := read[string](t, m)
	m.ContentType = "application/json"
	decoded, _ := read[string](t, m)
	raw, _ := read[[]byte](t, m)
	if text != `"a"` || decoded != "a" || string(raw) != `"a"` {
		t.Errorf("got %q, %q and %q", text, decoded, raw)
	}
}
