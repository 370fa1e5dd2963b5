package store

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/google/uuid"

	"commitsend"
)

type fakeTimer struct {
	message commitsend.Enqueued
	// since is when the timer was first set, which MaxWait counts from.
	at, since  time.Time
	cron, zone string
}

func (f *Fake) setTimer(_ context.Context, _ Tx, id any, t commitsend.Timer, e encoded) error {
	now := time.Now()
	m, err := e.stored(now)
	if err := cmp.Or(checkSize("timer's name", t.Name, 512), err); err != nil {
		return err
	}
	next := fakeTimer{m.Enqueued, t.At, now, t.Cron, cmp.Or(t.TimeZone, "UTC")}
	if t.At.IsZero() {
		next.at = now.Add(t.After)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if old, ok := f.timers[t.Name]; ok && old.cron == "" && t.Cron == "" {
		next.since = old.since
	} else if ok && old.cron == next.cron && old.zone == next.zone {
		next.message.ID, next.at, next.since = old.message.ID, old.at, old.since
	}
	if latest := next.since.Add(t.MaxWait); t.MaxWait != 0 && latest.Before(next.at) {
		next.at = latest
	}
	remember(f, f.timers, t.Name)
	f.timers[t.Name] = next
	*id.(*uuid.UUID) = next.message.ID
	return nil
}

func (f *Fake) cancelTimer(_ context.Context, _ Tx, inTime any, name string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, *inTime.(*bool) = f.timers[name]
	remember(f, f.timers, name)
	delete(f.timers, name)
	return nil
}

func (f *Fake) PendingTimer(_ context.Context, _ Query, name string) (*commitsend.Enqueued, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	timer, ok := f.timers[name]
	if !ok {
		return nil, nil
	}
	m := cloneEnqueued(timer.message)
	m.DeliverAfter = timer.at
	return &m, nil
}

func (f *Fake) Timers(context.Context, Query) (timers []WaitingTimer, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for name, timer := range f.timers {
		timers = append(timers, WaitingTimer{name, timer.at, timer.cron != ""})
	}
	slices.SortFunc(timers, func(a, b WaitingTimer) int {
		return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.Name, b.Name))
	})
	return timers, nil
}
