package consumer

import (
	"fmt"
	"log/slog"
	"math"
	"testing"
	"time"

	"commitsend/internal/source"
)

func TestDelayThatCannotBeMeantBecomesMaxBackoff(t *testing.T) {
	s := &state{Config: Config{MaxBackoff: time.Minute, Logger: slog.New(slog.DiscardHandler)}}
	for asked, want := range map[time.Duration]time.Duration{
		-time.Hour: 0, maxDelay: maxDelay, maxDelay + 1: time.Minute, math.MinInt64: time.Minute,
	} {
		equal(t, s.boundDelay(new(job), source.PostponementOf(RetryAfter(asked, nil))).Delay, want)
	}
}

func TestPermanentOverridesAnUnknownType(t *testing.T) {
	err := fmt.Errorf("wrapped: %w", &UnknownTypeError{"order.paid"})
	equal(t, []bool{isUnknownType(err), isUnknownType(Permanent(err))}, []bool{true, false})
}
