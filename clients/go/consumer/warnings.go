package consumer

import (
	"context"
	"errors"
	"log/slog"
	"reflect"
	"sync"

	"commitsend/internal/jsonform"
	"commitsend/internal/store"
)

// A broker's messages can have any number of types, of any length.
const (
	maxWarnedTypes     = 100
	maxWarnedTypeBytes = 255
)

// typeSet has the event types about which a warning was logged.
type typeSet struct {
	mu    sync.Mutex
	types map[string]bool
}

// add returns true once for each type, until the set is full.
func (s *typeSet) add(eventType string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	eventType = store.Truncate(eventType, maxWarnedTypeBytes)
	if len(s.types) >= maxWarnedTypes || s.types[eventType] {
		return false
	}
	if s.types == nil {
		s.types = map[string]bool{}
	}
	s.types[eventType] = true
	return true
}

// warnOfUnknownType is for a program that has not chosen, and may expect release 1.1.0's dead letter.
func (s *state) warnOfUnknownType(err error) {
	var unknown *UnknownTypeError
	if !s.choseOnUnknownType && errors.As(err, &unknown) && s.unknownTypes.add(unknown.Type) {
		s.Logger.Warn("an event type has no handler, so its messages are retried, and their keys wait. "+
			"Hint: add a handler, ignore the type with Handlers.Ignore, or set Config.OnUnknownType",
			"type", store.Truncate(unknown.Type, maxWarnedTypeBytes))
	}
}

// rounding logs the numbers that lose digits in a handler's event.
type rounding struct {
	logger *slog.Logger
	warned typeSet
}

type roundingKey struct{}

// processRounding serves Message.JSON, which has no context, and handlers outside a consumer.
var processRounding rounding

func roundingOf(ctx context.Context) *rounding {
	if r, ok := ctx.Value(roundingKey{}).(*rounding); ok {
		return r
	}
	return &processRounding
}

func (r *rounding) check(m Message, target reflect.Type) {
	path, found := jsonform.Rounded(target, m.Payload)
	if !found || !r.warned.add(m.Type()) {
		return
	}
	logger := r.logger
	if logger == nil {
		logger = slog.Default()
	}
	logger.Warn("a number in the payload was rounded. Hint: decode it into an int64, a json.Number or a "+
		"decimal type, or set Handlers.ExactNumbers to reject such messages",
		"id", m.ID, "type", m.Type(), "field", path)
}
