package consumer

import (
	"time"
)

const (
	// A process holds what its workers can start within this time.
	horizon = 250 * time.Millisecond
	// The moving average takes samples up to this long, each with one part in sampleWeight.
	maxSample    = time.Second
	sampleWeight = 8
	// fastCapacity keeps the workers of a fast handler busy during a fetch.
	fastCapacity = 256
	// maxFetchRows is the database's limit for one fetch.
	maxFetchRows = 4096
	// Even idle workers get no more while this many of the largest windows, or bytes, are held.
	maxHeldWindows = 4
	maxHeldBytes   = 64 << 20
)

// window decides how much of the queue a process holds. It leaves the rest to other processes.
type window struct {
	workers, batchSize int
	hasBroker          bool
	// duration is the average time that a worker spends on a batch from the queue, or 0 if unknown.
	duration time.Duration
}

// urgency is how soon a process needs messages.
type urgency int

const (
	full urgency = iota
	// fewIdle means that so few workers are idle that a fetch should wait for more of them.
	fewIdle
	hasRoom
	starved
)

func newWindow(workers, batchSize int, hasBroker bool) window {
	return window{workers: workers, batchSize: min(batchSize, maxFetchRows), hasBroker: hasBroker}
}

func (w *window) observe(sample time.Duration) {
	sample = min(max(sample, time.Microsecond), maxSample)
	if w.duration == 0 {
		w.duration = sample
	}
	w.duration += (sample - w.duration) / sampleWeight
}

// turns is the number of batches that a worker starts within the horizon.
func (w *window) turns() int {
	if w.duration == 0 {
		return 1
	}
	return 1 + int(horizon/w.duration)
}

func (w *window) laneRows() int { return min(w.batchSize*w.turns(), maxFetchRows) }

func (w *window) capacity() int {
	twoTurns := 2 * w.workers * w.batchSize
	return min(w.workers*w.laneRows(), max(fastCapacity, twoTurns), w.maxCapacity())
}

func (w *window) maxCapacity() int { return max(maxFetchRows, w.workers) }

// ask returns how many rows to fetch. idle counts the workers on which no held job can start.
func (w *window) ask(held, bytes, idle int) (rows int, u urgency) {
	if bytes >= maxHeldBytes || held >= maxHeldWindows*w.maxCapacity() {
		return 0, full
	}
	capacity := w.capacity()
	// Slow workers get rows only when they are idle. With a broker, they might never be.
	if 2*held <= capacity && (w.turns() > 1 || w.hasBroker) {
		rows, u = capacity-held, hasRoom
	}
	if idle > 0 {
		rows = max(rows, idle*w.batchSize, min(idle*w.laneRows(), capacity/2))
		if u = max(u, fewIdle); 8*idle >= w.workers {
			u = starved
		}
	}
	return min(rows, maxFetchRows), u
}
