package consumer

import (
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"strings"
	"testing"

	"commitsend/internal/store"
)

func openLedger(context.Context, any, []byte, Message) error {
	return fmt.Errorf("%s: %w", strings.Repeat("long ", 5000), &fs.PathError{Op: "open", Err: fs.ErrNotExist})
}

func divideAmount(_ context.Context, _ any, payload []byte, _ Message) error {
	return fmt.Errorf("%d", 1/len(payload))
}

func TestTraceNamesTheHandlerOfTheType(t *testing.T) {
	var table Handlers[any]
	On(&table, "error", openLedger)
	On(&table, "panic", divideAmount)
	config, _ := Config{Name: "billing", Logger: slog.New(slog.DiscardHandler)}.withDefaults(nil)
	s := newState(t.Context(), config, mode{}, false)
	for topic, parts := range map[string][]string{
		"error": {"openLedger", "trace_test.go:", "*fs.PathError"},
		"panic": {"divideAmount", "trace_test.go:"},
	} {
		trace := store.TraceOf(s.call("handler", func(ctx context.Context) error {
			return table.Handle(ctx, nil, Message{Topic: topic})
		}))
		for _, part := range parts {
			if !strings.Contains(trace, part) {
				t.Errorf("%q is not in %s", part, trace)
			}
		}
	}
}

func waitForBank(ctx context.Context, waiting chan struct{}) {
	close(waiting)
	<-ctx.Done()
}

func TestStackShowsOnlyTheStuckHandler(t *testing.T) {
	var site callSite
	waiting := make(chan struct{})
	go func() { waitForBank(site.enter(t.Context()), waiting) }()
	<-waiting
	if stack := site.stack(); !strings.Contains(stack, "waitForBank") || strings.Contains(stack, "tRunner") {
		t.Fatal(stack)
	}
}
