package consumer

import (
	"slices"
	"time"

	"commitsend/internal/store"
)

// laneKey separates deferred jobs from the broker's. The database keeps the order between them.
type laneKey struct {
	key      string
	deferred bool
}

// lane holds the unfinished jobs of one key, or one job without a key. At any time it is either
// ready, held by one worker, or paused. That keeps its jobs in order.
type lane struct {
	// key is nil for a message without one.
	key  *laneKey
	jobs []*job
	// startBy is when the jobs that have not started are given back. It is zero without a lease.
	startBy time.Time
	// running means that a worker holds it.
	running bool
}

// laneRun is the first jobs of a lane, which a worker holds.
type laneRun struct {
	lane *lane
	jobs []*job
	// spills sends the lane's other jobs to the queue too.
	spills bool
}

// batch is what one worker holds.
type batch struct {
	class
	runs []laneRun
	size int
}

// readyLine has the ready lanes whose first jobs are of one class, the longest wait first.
type readyLine struct {
	class
	lanes []*lane
}

// take removes the first lanes for a batch of at most limit jobs.
func (from *readyLine) take(limit int) *batch {
	b := &batch{class: from.class}
	for len(from.lanes) > 0 {
		l, taken := from.lanes[0], 0
		for _, j := range l.jobs {
			if b.size >= min(limit, j.batchLimit()) || j.class() != b.class {
				break
			}
			taken, b.size, limit = taken+1, b.size+1, min(limit, j.batchLimit())
		}
		if taken == 0 {
			break
		}
		l.running = true
		b.runs = append(b.runs, laneRun{lane: l, jobs: slices.Clone(l.jobs[:taken])})
		from.lanes[0], from.lanes = nil, from.lanes[1:]
	}
	return b
}

// spill sends the lane's jobs to the queue. It stops at one that needs its next verdict.
func (l *lane) spill() {
	for _, j := range l.jobs {
		if j.suspectedCommit != nil {
			return
		}
		if j.deferral == nil {
			j.deferral = &store.Deferral{}
		}
	}
}
