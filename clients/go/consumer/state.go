package consumer

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"commitsend/internal/metrichook"
	"commitsend/internal/store"
)

// state is what the goroutines of one running consumer share.
type state struct {
	Config
	store     *store.Consumer
	handler   func(ctx context.Context, nativeTx any, messages []Message) error
	scheduler *scheduler
	metrics   metrichook.Recorder
	hasBroker bool
	// running ends when shutdown starts.
	running context.Context
	// transactions ends when the shutdown timeout has passed.
	transactions context.Context
	// fail starts shutdown, and makes Run return the error.
	fail func(error)

	// attempts is held exclusively by an attempt that must run alone.
	attempts sync.RWMutex
	// recovery lets one goroutine probe during an outage, while the others wait.
	recovery sync.Mutex
	// careful means that a process has crashed lately, so attempts are recorded before they begin.
	careful atomic.Bool
	// lost counts the deleted offsets that no heartbeat has carried yet.
	lost atomic.Int64
	// retryTimers counts the timers that will set pollNow.
	retryTimers atomic.Int32
	// unavailableLogged is when a handler's outage was last logged.
	unavailableLogged atomic.Pointer[time.Time]
	reportNow         signal
	pollNow           signal
}

// signal wakes one goroutine. Signals that it has not received yet count as one.
type signal chan struct{}

func newSignal() signal { return make(signal, 1) }

func (s signal) set() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// wait returns after a signal or the timeout, and returns false if ctx has ended.
func (s signal) wait(ctx context.Context, timeout time.Duration) bool {
	select {
	case <-s:
	case <-time.After(timeout):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
