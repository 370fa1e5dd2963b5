package consumer

import (
	"context"
	"time"

	"commitsend/internal/source"
	"commitsend/internal/store"
)

const (
	// renewInterval is the longest time between two fetches, which also renew and release leases.
	renewInterval = time.Second
	// A fetch costs time for each held lane, so a few idle workers among many wait for it: for an
	// eighth of the handler's duration, and at most this long.
	gatherPause = 50 * time.Millisecond
	// A job that has not started this long after its fetch is given back.
	startTimeout = time.Second
	// sweepInterval is how long such a job, or a finished lane, may stay leased.
	sweepInterval = 200 * time.Millisecond
	// The regular poll finds the retries that get no timer.
	maxRetryTimers = 1000
)

func (s *state) openQueue() error {
	warning, err := s.store.OpenQueue(s.running, s.hasBroker)
	if warning != nil {
		s.Logger.Warn(warning.Text, "error", warning.Err)
	}
	return err
}

// readQueue submits the queue's messages whose turn has come. working ends with the last worker.
func (s *state) readQueue(working context.Context) {
	q, stopListening := &queue{state: s}, s.listen()
	for s.awaitDatabase() {
		if pause, err := q.step(time.Now()); err != nil {
			s.maintenanceFailed("cannot read the queue", err)
			source.Sleep(s.running, renewInterval)
		} else if pause > 0 {
			s.scheduler.demanded.wait(s.running, pause)
		}
	}
	stopListening()
	// A shutdown keeps only the lanes that still run. signOff logs an error that persists.
	for working.Err() == nil {
		_ = q.fetch(demand{laneRows: 1})
		source.Sleep(working, sweepInterval)
	}
}

// queue decides when to fetch.
type queue struct {
	*state
	// These are the times of the last fetch, and of the last one that asked for rows.
	fetchedAt, askedAt  time.Time
	sweptAt, gaveBackAt time.Time
	traffic             traffic
	// eager means that rows probably wait.
	eager bool
}

// step fetches if that is due. Otherwise it returns the time until its next call.
func (q *queue) step(now time.Time) (time.Duration, error) {
	gaveBack := false
	if now.Sub(q.sweptAt) >= sweepInterval {
		q.sweptAt = now
		if gaveBack = q.scheduler.giveBack(now); gaveBack {
			q.gaveBackAt = now
		}
	}
	d := q.scheduler.demand()
	q.eager = q.queueHasWork.Swap(false) || q.eager || gaveBack || d.freed && q.hasBroker
	if d.freed {
		// A fetch skips a held lane, so its later messages get no second notification.
		q.notified.Store(true)
	}
	if !q.polls() && d.urgency == hasRoom && now.Sub(q.gaveBackAt) < renewInterval {
		// The other processes poll once before this busy one takes the same lanes again.
		d.rows = 0
	}
	if pause := q.pause(d, now); pause > 0 && !gaveBack {
		if d.holdsJobs {
			pause = min(pause, sweepInterval)
		}
		return pause, nil
	}
	return 0, q.fetch(d)
}

// pause returns the time until the next fetch, if the demand stays as it is.
func (q *queue) pause(d demand, now time.Time) time.Duration {
	renew, ask := renewInterval, renewInterval
	if d.freed {
		renew = sweepInterval
	}
	renew -= min(now.Sub(q.fetchedAt), renew)
	switch {
	case d.rows == 0:
		return renew
	case q.eager:
		ask = 0
	case q.notified.Load():
		ask = minPause
	case q.listening.Load():
		ask = listeningPause
	case !q.hasBroker:
		ask = q.traffic.pause(q.askedAt)
	}
	if d.urgency == fewIdle {
		ask = max(ask, min(d.duration/8, gatherPause))
	}
	return min(renew, ask-now.Sub(q.askedAt))
}

func (q *queue) fetch(d demand) error {
	began := time.Now()
	// A fetch for no rows serves no notification, and may release lanes that have more messages.
	q.notified.Store(d.rows == 0)
	// A fetch that shutdown cancelled could still lease lanes, after their release.
	records, err := q.store.FetchLanes(q.transactions, q.scheduler.heldLanes(), d.rows, d.laneRows)
	if err != nil {
		return err
	}
	if !q.hasBroker {
		q.Health.setConnected(true)
	}
	owned := context.Background()
	if q.withoutTransaction {
		owned = q.lease.renew(began)
	}
	q.fetchedAt = time.Now()
	added := q.submitDeferred(records, owned)
	if added > 0 {
		q.traffic.gotRows(q.fetchedAt)
	}
	if d.rows > 0 {
		q.askedAt, q.eager = q.fetchedAt, 4*added >= d.rows
	}
	return nil
}

func (q *queue) submitDeferred(records []store.Record, owned context.Context) int {
	batchSize, startBy := 1, time.Time{}
	if len(records) > 0 && records[0].Leased {
		batchSize, startBy = q.BatchSize, q.fetchedAt.Add(startTimeout)
	}
	jobs := make([]*job, len(records))
	for i, record := range records {
		j := &job{Record: record, owned: owned, limit: 1}
		if record.Attempts == 0 && !record.Alone {
			j.limit = batchSize
		}
		if record.Unreadable != nil {
			j.deferral = &store.Deferral{Err: record.Unreadable}
		}
		jobs[i] = j
	}
	return q.scheduler.submit(jobs, startBy)
}

// pollNow reads the queue as soon as there is room.
func (s *state) pollNow() {
	s.queueHasWork.Store(true)
	s.scheduler.demanded.set()
}

// pollAfter reads the queue when a retry is due. A consumer that polls does so often enough.
func (s *state) pollAfter(delay time.Duration) {
	if s.polls() || s.retryTimers.Load() >= maxRetryTimers {
		return
	}
	s.retryTimers.Add(1)
	// The database rounds the delay up.
	time.AfterFunc(max(delay, delay+time.Millisecond), func() {
		s.retryTimers.Add(-1)
		s.pollNow()
	})
}
