package consumer

import (
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
)

// holdings is the scheduler's account of its jobs from the queue. The scheduler's lock guards it.
type holdings struct {
	window        window
	deferred      map[uuid.UUID]struct{}
	deferredBytes int
	// freed means that a lane has left memory since the last fetch, and may have more messages.
	freed bool
	// demanded wakes the queue's reader when the demand exceeds the one that it has seen.
	demanded signal
	seen     demand
}

// demand is what the scheduler needs from the next fetch.
type demand struct {
	rows, laneRows   int
	urgency          urgency
	freed, holdsJobs bool
	// duration is that of the window.
	duration time.Duration
}

// hold returns false if the job is in memory already.
func (h *holdings) hold(j *job) bool {
	_, held := h.deferred[j.Message.ID]
	if !held {
		h.deferred[j.Message.ID] = struct{}{}
		h.deferredBytes += len(j.Message.Payload)
	}
	return !held
}

func (h *holdings) forget(j *job) {
	if j.Deferred {
		delete(h.deferred, j.Message.ID)
		h.deferredBytes -= len(j.Message.Payload)
	}
}

// demand is for the queue's reader.
func (s *scheduler) demand() demand {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seen = s.currentDemand()
	return s.seen
}

func (s *scheduler) notify() {
	if d := s.currentDemand(); d.urgency > s.seen.urgency || d.freed && !s.seen.freed {
		s.seen = d
		s.demanded.set()
	}
}

func (s *scheduler) currentDemand() demand {
	d := demand{laneRows: s.window.laneRows(), freed: s.freed, holdsJobs: len(s.deferred) > 0, duration: s.window.duration}
	if !s.exclusive && s.aloneLine() < 0 {
		d.rows, d.urgency = s.window.ask(len(s.deferred), s.deferredBytes, s.idle())
	}
	return d
}

// idle returns the number of workers on which no held job can start.
func (s *scheduler) idle() int {
	if s.turn() >= 0 {
		return 0
	}
	return s.window.workers - s.busy
}

func (s *scheduler) isStarved() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.idle() > 0
}

// heldLanes returns the digits of the lanes that a fetch must renew. During a shutdown, those are
// only the running ones.
func (s *scheduler) heldLanes() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.freed = false
	stopping := s.running.Err() != nil
	var digits strings.Builder
	for key, l := range s.byKey {
		if key.deferred && (l.running || !stopping) {
			digits.WriteString(key.key)
		}
	}
	return digits.String()
}

// giveBack drops the ready lanes that have waited too long, and reports whether there were any.
func (s *scheduler) giveBack(now time.Time) (dropped bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lines = slices.DeleteFunc(s.lines, func(from *readyLine) bool {
		before := len(from.lanes)
		from.lanes = slices.DeleteFunc(from.lanes, func(l *lane) bool { return !s.retain(l, now) })
		if len(from.lanes) < before {
			dropped = true
			if s.budget(from) > 0 {
				// They have waited for a worker, so the handler is slower than its average.
				s.window.duration = 0
			}
		}
		return len(from.lanes) == 0
	})
	return dropped
}

// retain drops the overdue jobs of a lane that no worker holds. If that leaves the lane empty, it
// removes it and returns false.
func (s *scheduler) retain(l *lane, now time.Time) bool {
	if !l.startBy.IsZero() && now.After(l.startBy) {
		for last := len(l.jobs) - 1; last >= 0 && !l.jobs[last].mustStay(); last-- {
			s.forget(l.jobs[last])
			l.jobs[last], l.jobs = nil, l.jobs[:last]
		}
	}
	if len(l.jobs) == 0 {
		s.remove(l)
		s.freed = s.freed || l.key != nil && l.key.deferred
	}
	return len(l.jobs) > 0
}
