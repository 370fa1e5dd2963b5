package consumer

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
)

// scheduler passes lanes to workers, so that a slow message delays only its own key.
type scheduler struct {
	// running ends when workers must take no more jobs.
	running context.Context
	mu      sync.Mutex
	changed *sync.Cond
	lanes   map[*lane]struct{}
	byKey   map[laneKey]*lane
	// lines take turns. None is empty.
	lines []*readyLine
	// busy counts the workers that hold a batch, and suspects their jobs by suspect limit.
	busy     int
	suspects map[int]int
	// exclusive means that a job is running alone.
	exclusive bool
	// progressed means that a job has finished since the last call of progress.
	progressed bool
	holdings
}

func newScheduler(running context.Context, w window) *scheduler {
	s := &scheduler{
		running: running, lanes: map[*lane]struct{}{}, byKey: map[laneKey]*lane{}, suspects: map[int]int{},
		holdings: holdings{window: w, deferred: map[uuid.UUID]struct{}{}, demanded: newSignal()},
	}
	s.changed = sync.NewCond(&s.mu)
	context.AfterFunc(running, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.changed.Broadcast()
	})
	return s
}

// submit queues jobs, except deferred ones that it already holds, and returns their number. Unless
// startBy is zero, it gives back those that have not started by then.
func (s *scheduler) submit(jobs []*job, startBy time.Time) (added int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, j := range jobs {
		var key *laneKey
		if j.Deferred {
			if !s.hold(j) {
				continue
			}
			key = &laneKey{j.Lane(), true}
		} else if j.Message.Key != nil {
			key = &laneKey{key: string(j.Message.Key)}
		}
		added++
		l := s.laneOf(key)
		if l.jobs = append(l.jobs, j); len(l.jobs) == 1 {
			l.startBy = startBy
			s.makeReady(l)
		}
	}
	return added
}

func (s *scheduler) laneOf(key *laneKey) *lane {
	if key != nil && s.byKey[*key] != nil {
		return s.byKey[*key]
	}
	l := &lane{key: key}
	s.lanes[l] = struct{}{}
	if key != nil {
		s.byKey[*key] = l
	}
	return l
}

// next waits for a batch, and returns nil at shutdown. The caller must pass it to release.
func (s *scheduler) next() *batch {
	s.mu.Lock()
	defer s.mu.Unlock()
	for ; s.running.Err() == nil; s.changed.Wait() {
		turn := s.turn()
		if turn < 0 {
			continue
		}
		from := s.lines[turn]
		b := from.take(s.budget(from))
		if s.lines = slices.Delete(s.lines, turn, turn+1); len(from.lanes) > 0 {
			s.lines = append(s.lines, from)
		}
		s.busy, s.exclusive = s.busy+1, b.alone
		s.suspects[b.suspectLimit] += b.size
		s.notify()
		return b
	}
	return nil
}

// turn returns the index of the line that may start a batch, or -1.
func (s *scheduler) turn() int {
	alone := s.aloneLine()
	switch {
	case s.exclusive || alone >= 0 && s.busy > 0:
		return -1
	case alone >= 0:
		return alone
	}
	return slices.IndexFunc(s.lines, func(l *readyLine) bool { return s.budget(l) > 0 })
}

func (s *scheduler) aloneLine() int {
	return slices.IndexFunc(s.lines, func(l *readyLine) bool { return l.alone })
}

// budget returns how many more jobs of the line may run now.
func (s *scheduler) budget(l *readyLine) int {
	if l.suspectLimit == 0 {
		return math.MaxInt
	}
	return l.suspectLimit - s.suspects[l.suspectLimit]
}

// release removes the finished jobs and frees the lanes. spent is 0 unless a handler has run.
func (s *scheduler) release(b *batch, spent time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.busy, s.exclusive = s.busy-1, false
	s.suspects[b.suspectLimit] -= b.size
	if b.deferred && spent > 0 {
		s.window.observe(spent)
	}
	now := time.Now()
	for _, run := range b.runs {
		s.releaseLane(run, now)
	}
	if b.alone || b.suspectLimit > 0 {
		s.changed.Broadcast()
	}
	s.notify()
}

func (s *scheduler) releaseLane(run laneRun, now time.Time) {
	l, blocked, pause := run.lane, false, time.Duration(0)
	// The unfinished jobs move up to the rest of the lane, which therefore need not move.
	first := len(run.jobs)
	for _, j := range slices.Backward(run.jobs) {
		if j.finished {
			s.forget(j)
			s.progressed = s.progressed || !j.isRevoked()
			blocked = blocked || j.blocks
		} else {
			first--
			l.jobs[first], pause, j.pause = j, max(pause, j.pause), 0
		}
	}
	clear(l.jobs[:first])
	l.jobs, l.running = l.jobs[first:], false
	if run.spills {
		l.spill()
	}
	switch {
	case blocked:
		s.remove(l)
	case pause > 0:
		go s.resume(l, l.jobs[0].owned, pause)
	case s.retain(l, now):
		s.makeReady(l)
	}
}

func (s *scheduler) remove(l *lane) {
	for _, j := range l.jobs {
		s.forget(j)
	}
	delete(s.lanes, l)
	if l.key != nil {
		delete(s.byKey, *l.key)
	}
}

// resume makes the lane ready after the pause, or earlier if its first job is revoked meanwhile.
func (s *scheduler) resume(l *lane, owned context.Context, pause time.Duration) {
	revoked := owned.Done()
	if l.key != nil && l.key.deferred {
		// A deferral outlasts its lease, and must keep its backoff.
		revoked = nil
	}
	select {
	case <-time.After(pause):
	case <-revoked:
	case <-s.running.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.retain(l, time.Now()) {
		s.makeReady(l)
	}
	s.notify()
}

func (s *scheduler) makeReady(l *lane) {
	c := l.jobs[0].class()
	if i := slices.IndexFunc(s.lines, func(other *readyLine) bool { return other.class == c }); i >= 0 {
		s.lines[i].lanes = append(s.lines[i].lanes, l)
	} else {
		s.lines = append(s.lines, &readyLine{c, []*lane{l}})
	}
	s.changed.Signal()
}

// progress returns the time of the oldest unfinished message, or zero if there is none. It also
// returns whether there is none, or a job has finished since the last call.
func (s *scheduler) progress() (oldest time.Time, progressed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for l := range s.lanes {
		for _, j := range l.jobs {
			if at := j.Message.Time; j.owned.Err() == nil && !at.IsZero() && (oldest.IsZero() || at.Before(oldest)) {
				oldest = at
			}
		}
	}
	progressed, s.progressed = s.progressed || len(s.lanes) == 0, false
	return oldest, progressed
}
