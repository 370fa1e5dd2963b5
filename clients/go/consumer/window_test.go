package consumer

import (
	"math"
	"reflect"
	"testing"
	"time"
)

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

func TestWindowAsksForWhatCanStartSoon(t *testing.T) {
	for name, c := range map[string]struct {
		workers, batchSize, millis, held, bytes, idle int
		rows, laneRows                                int
	}{
		"unknown duration":         {4, 1, 0, 0, 0, 4, 4, 1},
		"one slow worker is idle":  {4, 1, 900, 3, 0, 1, 1, 1},
		"slow batches run":         {4, 256, 900, 8, 0, 0, 0, 256},
		"fast, and half full":      {4, 1, 1, 128, 0, 0, 128, 251},
		"fast, and over half full": {4, 1, 1, 129, 0, 0, 0, 251},
		"a hot key fills the room": {4, 1, 1, 256, 0, 3, 128, 251},
		"many workers":             {500, 1, 100, 500, 0, 0, 500, 3},
		"too many bytes":           {4, 1, 1, 1, maxHeldBytes, 3, 0, 251},
		"too many rows":            {4, 1, 1, 20_000, 0, 3, 0, 251},
		"unlimited batches":        {4, math.MaxInt, 1, 0, 0, 4, 4096, 4096},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWindow(c.workers, c.batchSize, false)
			w.duration = time.Duration(c.millis) * time.Millisecond
			rows, _ := w.ask(c.held, c.bytes, c.idle)
			equal(t, []int{rows, w.laneRows()}, []int{c.rows, c.laneRows})
		})
	}
}

func TestOneStuckHandlerCountsAsOneSecond(t *testing.T) {
	var w window
	w.observe(200 * time.Millisecond)
	w.observe(time.Hour)
	equal(t, w.duration, 300*time.Millisecond)
}
