package consumer

import (
	"context"
	"time"

	"commitsend/internal/listener"
	"commitsend/internal/store"
)

const (
	// These limit the pause between polls. The first also spaces the fetches after notifications.
	minPause = 10 * time.Millisecond
	maxPause = 200 * time.Millisecond
	// quietPause is about the pause while messages are seconds apart.
	quietPause = 50 * time.Millisecond
	// listeningPause bounds the cost of a lost notification. From 1 s on, pgx would ping the idle
	// connection before each fetch.
	listeningPause = 950 * time.Millisecond
)

// Listen is an [*Inbox] of any transaction type, or [NoListen].
type Listen = store.Listen

// NoListen is the Config.Listen of a consumer that only polls.
var NoListen Listen = store.NoListen{}

// listen makes the relay's notifications wake the queue's reader, where that is possible.
func (s *state) listen() (stop func()) {
	payload, notifies := s.store.Notification()
	dialer := store.DialerOf(s.Listen)
	if s.hasBroker || !notifies || dialer == nil {
		return func() {}
	}
	s.subscriber.Payload = payload
	return listener.Subscribe(s.running, dialer, s.subscriber)
}

// newSubscriber must be called while Config.Listen is as the application has set it.
func (s *state) newSubscriber() *listener.Subscriber {
	subscriber := &listener.Subscriber{Logger: s.Logger, Wake: func(listening bool) {
		s.listening.Store(listening)
		if !s.notified.Swap(true) {
			s.scheduler.demanded.set()
		}
	}}
	if s.Listen != nil {
		subscriber.Notify = func(ctx context.Context, channel string) error { return s.store.Notify(ctx, channel) }
	}
	return subscriber
}

// polls reports whether only a fetch can discover a new message.
func (s *state) polls() bool { return !s.hasBroker && !s.listening.Load() }

// traffic paces the polls of a consumer that does not listen.
type traffic struct {
	// rowsAt is the time of the last fetch with rows, and interval the time since the one before.
	rowsAt   time.Time
	interval time.Duration
}

func (t *traffic) gotRows(now time.Time) {
	if !t.rowsAt.IsZero() {
		t.interval = now.Sub(t.rowsAt)
	}
	t.rowsAt = now
}

func (t *traffic) pause(now time.Time) time.Duration {
	if t.rowsAt.IsZero() {
		return maxPause
	}
	gap := max(now.Sub(t.rowsAt), t.interval)
	return max(min(gap/8, quietPause+gap/1000, maxPause), minPause)
}
