package consumer

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"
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
}

// laneRun is the first jobs of a lane, which a worker holds.
type laneRun struct {
	lane *lane
	jobs []*job
}

// scheduler passes lanes to workers, so that a slow message delays only its own key.
type scheduler struct {
	// running ends when workers must take no more jobs.
	running context.Context
	mu      sync.Mutex
	changed *sync.Cond
	lanes   map[*lane]struct{}
	byKey   map[laneKey]*lane
	ready   []*lane
	// deferred and held have the queue's jobs and lanes that are in memory.
	deferred          map[uuid.UUID]struct{}
	held              map[string]struct{}
	deferredBytes     int
	capacity, workers int
	// progressed means that a job has finished since the last call of progress.
	progressed bool
}

func newScheduler(running context.Context, config Config) *scheduler {
	s := &scheduler{
		running: running, lanes: map[*lane]struct{}{}, byKey: map[laneKey]*lane{},
		deferred: map[uuid.UUID]struct{}{}, held: map[string]struct{}{},
		capacity: config.queueCapacity(), workers: config.Workers,
	}
	s.changed = sync.NewCond(&s.mu)
	context.AfterFunc(running, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.changed.Broadcast()
	})
	return s
}

// submit queues jobs, except deferred ones that it already holds.
func (s *scheduler) submit(jobs []*job) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, j := range jobs {
		var key *laneKey
		if j.Deferred {
			if _, held := s.deferred[j.Message.ID]; held {
				continue
			}
			s.deferred[j.Message.ID], s.held[j.Lane()] = struct{}{}, struct{}{}
			s.deferredBytes += len(j.Message.Payload)
			key = &laneKey{j.Lane(), true}
		} else if j.Message.Key != nil {
			key = &laneKey{key: string(j.Message.Key)}
		}
		l := s.laneOf(key)
		l.jobs = append(l.jobs, j)
	}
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
	s.makeReady(l)
	return l
}

// next waits for jobs that can share a transaction, and returns nil at shutdown. The caller must
// pass the result to release.
func (s *scheduler) next() []laneRun {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.running.Err() == nil && len(s.ready) == 0 {
		s.changed.Wait()
	}
	if s.running.Err() != nil {
		return nil
	}
	var runs []laneRun
	first := s.ready[0].jobs[0]
	// The jobs of a batch have one origin.
	for size, limit := 0, first.batchLimit(); len(s.ready) > 0 && s.ready[0].jobs[0].Deferred == first.Deferred; {
		l, taken := s.ready[0], 0
		for ; taken < len(l.jobs) && size < min(limit, l.jobs[taken].batchLimit()); taken++ {
			size, limit = size+1, min(limit, l.jobs[taken].batchLimit())
		}
		if taken == 0 {
			break
		}
		runs = append(runs, laneRun{l, slices.Clone(l.jobs[:taken])})
		s.ready[0], s.ready = nil, s.ready[1:]
	}
	return runs
}

// release removes the finished jobs and frees the lanes. It reports whether a lane of deferred
// jobs has run to its end, and whether there is room again for a fetch.
func (s *scheduler) release(runs []laneRun) (drained, madeRoom bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	wasFull := s.room() == 0
	for _, run := range runs {
		l, blocked, pause := run.lane, false, time.Duration(0)
		// The unfinished jobs move up to the rest of the lane, which therefore need not move.
		first := len(run.jobs)
		for _, j := range slices.Backward(run.jobs) {
			if j.finished {
				s.forget(j)
				s.progressed = s.progressed || j.owned.Err() == nil
				blocked = blocked || j.blocks
			} else {
				first--
				l.jobs[first], pause, j.pause = j, max(pause, j.pause), 0
			}
		}
		clear(l.jobs[:first])
		l.jobs = l.jobs[first:]
		switch {
		case blocked || len(l.jobs) == 0:
			drained = drained || !blocked && run.jobs[0].Deferred
			s.remove(l)
		case pause > 0:
			go s.resume(l, l.jobs[0].owned, pause)
		default:
			s.makeReady(l)
		}
	}
	return drained, wasFull && s.room() > 0
}

func (s *scheduler) remove(l *lane) {
	for _, j := range l.jobs {
		s.forget(j)
	}
	delete(s.lanes, l)
	if l.key != nil {
		delete(s.byKey, *l.key)
		if l.key.deferred {
			delete(s.held, l.key.key)
		}
	}
}

func (s *scheduler) forget(j *job) {
	if j.Deferred {
		delete(s.deferred, j.Message.ID)
		s.deferredBytes -= len(j.Message.Payload)
	}
}

// resume makes the lane ready after the pause, or earlier if its first job is revoked.
func (s *scheduler) resume(l *lane, owned context.Context, pause time.Duration) {
	select {
	case <-time.After(pause):
	case <-owned.Done():
	case <-s.running.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.makeReady(l)
}

func (s *scheduler) makeReady(l *lane) {
	s.ready = append(s.ready, l)
	s.changed.Signal()
}

// queueRoom returns how many messages to ask the queue for.
func (s *scheduler) queueRoom() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.room()
}

func (s *scheduler) room() int {
	switch {
	case s.deferredBytes >= maxDeferredBytes:
		return 0
	case 2*len(s.deferred) <= s.capacity:
		return s.capacity - len(s.deferred)
	case len(s.held) < s.workers:
		// A few slow keys must not keep the other keys from the idle workers.
		return s.capacity / 2
	}
	return 0
}

// heldLanes returns the digits of the queue's lanes that are in memory.
func (s *scheduler) heldLanes() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Join(slices.Collect(maps.Keys(s.held)), "")
}

func (s *scheduler) deferredJobs() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.deferred)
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
