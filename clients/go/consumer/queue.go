package consumer

import (
	"context"
	"fmt"
	"time"

	"commitsend/internal/store"
)

const (
	// renewInterval is the longest time between two fetches, which also renew and release leases.
	renewInterval = time.Second
	// Without a broker, the pause between fetches grows with the idle time, within these limits.
	minPause          = 10 * time.Millisecond
	maxPause          = 200 * time.Millisecond
	pausesPerIdleTime = 8
	// The limits for the jobs from the queue in memory.
	minCapacity      = 256
	maxCapacity      = 4096
	maxDeferredBytes = 64 << 20
	// The regular poll finds the retries that get no timer.
	maxRetryTimers = 1000
)

// queueCapacity returns how many jobs from the queue keep the workers busy during a fetch.
func (c Config) queueCapacity() int {
	if c.BatchSize == 1 {
		return minCapacity
	}
	twoRounds := 2 * min(c.Workers, maxCapacity) * min(c.BatchSize, maxCapacity)
	return min(max(twoRounds, minCapacity), maxCapacity)
}

// openQueue finds out whether the schema has inbox_fetch. A consumer with a broker works without it.
func (s *state) openQueue() error {
	const hint = "Hint: run `outbox migrate`, and restart the consumer"
	missing, err := s.store.OpenQueue(s.running)
	switch {
	case missing == nil:
		return err
	case !s.hasBroker:
		return fmt.Errorf(
			"commitsend: cannot call inbox_fetch: %w. A consumer without a broker needs it. %s", missing, hint)
	}
	s.Logger.Warn("cannot call inbox_fetch, so failing messages can slow down the others. "+hint,
		"error", missing)
	return nil
}

// readQueue submits the queue's messages whose turn has come.
func (s *state) readQueue() {
	read := (&queue{state: s, rowsAt: time.Now()}).fetch
	if !s.store.HasQueue {
		read = s.readDue
	}
	for s.awaitDatabase() {
		pause, err := read()
		if err != nil {
			s.maintenanceFailed("cannot read the queue", err)
			pause = renewInterval
		}
		if pause > 0 {
			s.pollNow.wait(s.running, pause)
		}
	}
}

// queue decides when to call inbox_fetch.
type queue struct {
	*state
	fetchedAt, rowsAt time.Time
	// eager means that the last fetch returned so many rows that more probably wait.
	eager bool
}

// fetch submits messages if there is room for them. It returns the time until its next call.
func (q *queue) fetch() (time.Duration, error) {
	if room := q.scheduler.queueRoom(); room > 0 || time.Since(q.fetchedAt) >= renewInterval {
		// A fetch that shutdown cancelled could still lease lanes, after their release.
		records, err := q.store.Fetch(q.transactions, q.scheduler.heldLanes(), room)
		if err != nil {
			return 0, err
		}
		q.submitDeferred(records, q.BatchSize)
		if q.fetchedAt = time.Now(); len(records) > 0 {
			q.rowsAt = q.fetchedAt
		}
		if room > 0 {
			q.eager = 4*len(records) >= room
		}
		if !q.hasBroker {
			q.Health.setConnected(true)
		}
	}
	// The workers end the pause when there is room again.
	hasRoom := q.scheduler.queueRoom() > 0
	switch {
	case hasRoom && q.eager:
		return 0, nil
	case hasRoom && !q.hasBroker:
		return min(max(time.Since(q.rowsAt)/pausesPerIdleTime, minPause), maxPause), nil
	}
	return renewInterval - time.Since(q.fetchedAt), nil
}

// readDue replaces fetch on a schema without inbox_fetch.
func (s *state) readDue() (time.Duration, error) {
	if s.scheduler.deferredJobs() >= minCapacity {
		return renewInterval, nil
	}
	records, err := s.store.Due(s.running)
	if err == nil {
		s.submitDeferred(records, 1)
	}
	return renewInterval, err
}

func (s *state) submitDeferred(records []store.Record, batchSize int) {
	jobs := make([]*job, len(records))
	for i, record := range records {
		j := &job{Record: record, owned: context.Background(), limit: 1}
		if record.Attempts == 0 && !record.Alone {
			j.limit = batchSize
		}
		if record.Unreadable != nil {
			j.deferral = &store.Deferral{Err: record.Unreadable}
		}
		jobs[i] = j
	}
	s.scheduler.submit(jobs)
}

// pollAfter reads the queue when a retry is due. A consumer without a broker does so often enough.
func (s *state) pollAfter(delay time.Duration) {
	if !s.hasBroker || s.retryTimers.Load() >= maxRetryTimers {
		return
	}
	s.retryTimers.Add(1)
	// The database rounds the delay up.
	time.AfterFunc(max(delay, delay+time.Millisecond), func() {
		s.retryTimers.Add(-1)
		s.pollNow.set()
	})
}

// releaseLanes lets other processes take this one's lanes at once.
func (s *state) releaseLanes(ctx context.Context) {
	if !s.store.HasQueue {
		return
	}
	if _, err := s.store.Fetch(ctx, "", 0); err != nil {
		s.Logger.Warn("cannot release the queue's keys", "error", err)
	}
}
