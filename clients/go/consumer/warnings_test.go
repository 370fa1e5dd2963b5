package consumer

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"testing"

	"commitsend/internal/jsonform"
)

func TestOnlyLostDigitsCountAsRounding(t *testing.T) {
	type event struct {
		ID    int64
		Exact json.Number
		Small float32
		Price *float64
		Extra map[string]any
	}
	for payload, want := range map[string]string{
		`{"ID":9007199254740993,"Exact":9007199254740993,"other":9007199254740993}`:    "",
		`{"Price":0.30000000000000004,"Small":0.1,"Extra":{"a":"\"9007199254740993"}}`: "",
		`{"Price":1152921504606846976,"Extra":{"a":1.50000000000000000,"b":0e-999}}`:   "",
		`{"price":-9007199254740993}`:          "price",
		`{"Price":1e-400}`:                     "Price",
		`{"Small":16777217}`:                   "Small",
		`{"Extra":{"a":[1,9007199254740993]}}`: "Extra.a.1",
	} {
		path, found := jsonform.Rounded(reflect.TypeFor[event](), []byte(payload))
		equal(t, []any{payload, path, found}, []any{payload, want, want != ""})
	}
}

func TestRoundedNumberWarnsOnceOrIsRejected(t *testing.T) {
	var log strings.Builder
	s := newState(t.Context(), Config{Workers: 1, Logger: slog.New(slog.NewTextHandler(&log, nil))}, mode{}, false)
	var table Handlers[any]
	var got []any
	On(&table, "paid", func(_ context.Context, _ any, event map[string]any, _ Message) error {
		got = append(got, event["id"])
		return nil
	})
	m := typed("paid", `{"id":9007199254740993}`)
	for range 2 {
		equal(t, table.Handle(s.transactions, nil, m), nil)
	}
	equal(t, got, []any{float64(1 << 53), float64(1 << 53)})
	equal(t, strings.Count(log.String(), "ExactNumbers"), 1)

	table.ExactNumbers = true
	expectPermanent(t, table.Handle(s.transactions, nil, m), `the number at "id" would be rounded`)
}

func TestUnknownTypesWarnOnceUpToALimit(t *testing.T) {
	var log strings.Builder
	s := &state{Config: Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}}
	for n := range 4 * maxWarnedTypes {
		s.warnOfUnknownType(&UnknownTypeError{fmt.Sprint(n / 2)})
	}
	equal(t, strings.Count(log.String(), "OnUnknownType"), maxWarnedTypes)
	equal(t, strings.Count(log.String(), "type=0\n"), 1)
}
