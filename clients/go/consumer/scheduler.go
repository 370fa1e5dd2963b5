package consumer

import (
	"context"
	"sync"
	"time"

	"commitsend/internal/source"
)

// job is a delivery with its retry state. Only the worker that holds its lane changes it.
type job struct {
	source.Delivery
	failures    int
	disconnects int
}

// lane holds the unfinished jobs of one key, or one job without a key. At any time it is either
// ready, held by one worker, or paused for a retry. That keeps its jobs in order.
type lane struct {
	jobs []*job
}

// scheduler passes lanes to workers, so that a retrying message delays only its own key.
type scheduler struct {
	// running ends when workers must take no more jobs.
	running context.Context
	mu      sync.Mutex
	changed *sync.Cond
	lanes   map[*lane]struct{}
	byKey   map[string]*lane
	ready   []*lane
}

func newScheduler(running context.Context) *scheduler {
	s := &scheduler{running: running, lanes: map[*lane]struct{}{}, byKey: map[string]*lane{}}
	s.changed = sync.NewCond(&s.mu)
	context.AfterFunc(running, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.changed.Broadcast()
	})
	return s
}

func (s *scheduler) submit(delivery source.Delivery) {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := delivery.Message.Key
	var l *lane
	if key != nil {
		l = s.byKey[string(key)]
	}
	if l == nil {
		l = &lane{}
		s.lanes[l] = struct{}{}
		if key != nil {
			s.byKey[string(key)] = l
		}
		s.makeReady(l)
	}
	l.jobs = append(l.jobs, &job{Delivery: delivery})
}

// next waits for a ready lane and returns it with its first job, or nil at shutdown. The caller
// must pass the lane to advance or pause.
func (s *scheduler) next() (*lane, *job) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.running.Err() == nil {
		if len(s.ready) > 0 {
			l := shift(&s.ready)
			return l, l.jobs[0]
		}
		s.changed.Wait()
	}
	return nil, nil
}

// advance removes the lane's first job.
func (s *scheduler) advance(l *lane) {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := shift(&l.jobs).Message.Key
	if len(l.jobs) > 0 {
		s.makeReady(l)
		return
	}
	delete(s.lanes, l)
	if key != nil {
		delete(s.byKey, string(key))
	}
}

// pause makes the lane ready again after d, or earlier if its first job is revoked.
func (s *scheduler) pause(l *lane, first *job, d time.Duration) {
	go func() {
		select {
		case <-time.After(d):
		case <-first.Owned.Done():
		case <-s.running.Done():
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.makeReady(l)
	}()
}

// oldest returns the time of the oldest unfinished message, or zero if there is none.
func (s *scheduler) oldest() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	var oldest time.Time
	for l := range s.lanes {
		for _, j := range l.jobs {
			if j.Owned.Err() == nil && (oldest.IsZero() || j.Message.Time.Before(oldest)) {
				oldest = j.Message.Time
			}
		}
	}
	return oldest
}

func (s *scheduler) makeReady(l *lane) {
	s.ready = append(s.ready, l)
	s.changed.Signal()
}

// shift removes the first element, and clears its slot so that it can be garbage-collected.
func shift[T any](queue *[]*T) *T {
	first := (*queue)[0]
	(*queue)[0] = nil
	*queue = (*queue)[1:]
	return first
}
