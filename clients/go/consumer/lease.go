package consumer

import (
	"context"
	"sync/atomic"
	"time"
)

const (
	// A lease lasts at least this long after each fetch.
	leaseDuration = 5 * time.Second
	// No handler starts under a lease that is older.
	maxLeaseAge = 4 * time.Second
)

// lease follows the process's hold on its lanes. Nothing else keeps another process from running a
// message whose handler has no transaction.
type lease struct {
	// renewedAt is when the last successful fetch began.
	renewedAt atomic.Pointer[time.Time]
	owned     context.Context
	expiry    *time.Timer
}

// renew notes a fetch, and returns a context that ends when the leases are lost. Only the queue's
// reader calls it.
func (l *lease) renew(began time.Time) context.Context {
	left := leaseDuration - time.Since(began)
	// The timer of a process that was frozen can be overdue. It must still fire.
	if l.expiry != nil && l.age() < leaseDuration && l.expiry.Stop() {
		l.expiry.Reset(left)
	} else {
		owned, lose := context.WithCancel(context.Background())
		l.owned, l.expiry = owned, time.AfterFunc(left, lose)
	}
	l.renewedAt.Store(&began)
	return l.owned
}

func (l *lease) age() time.Duration { return time.Since(*l.renewedAt.Load()) }
