package consumer

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"commitsend/internal/listener"
	"commitsend/internal/metrichook"
	"commitsend/internal/store"
)

const warningInterval = 10 * time.Second

// state is what the goroutines of one running consumer share.
type state struct {
	Config
	mode
	store *store.Consumer
	// handler takes the result of handlerTx, or else a *store.Closing.
	handler    BatchHandler[any]
	handlerTx  func(ctx context.Context, native any) any
	scheduler  *scheduler
	activity   activity
	metrics    metrichook.Recorder
	hasBroker  bool
	subscriber *listener.Subscriber
	// choseOnUnknownType means that the application has set Config.OnUnknownType.
	choseOnUnknownType bool
	unknownTypes       typeSet

	// running ends when shutdown starts.
	running context.Context
	stop    context.CancelFunc
	// transactions ends when the shutdown timeout has passed.
	transactions context.Context
	abort        context.CancelCauseFunc
	// connected ends when Run returns.
	connected  context.Context
	disconnect context.CancelFunc
	// failure is the error that Run returns.
	failure atomic.Pointer[error]

	// These serve handlers without a transaction.
	connections   connections
	lease         lease
	peeks, claims combiner[claimKind, store.Verdict]
	records       combiner[class, int]
	probes        combiner[context.Context, struct{}]

	// recovery lets one goroutine probe during an outage, while the others wait.
	recovery sync.Mutex
	// careful means that a process has crashed lately, so attempts are recorded before they begin.
	careful atomic.Bool
	// lost counts the deleted offsets that no heartbeat has carried yet.
	lost atomic.Int64
	// retryTimers counts the timers that will call pollNow.
	retryTimers atomic.Int32
	// queueHasWork makes the next fetch due as soon as there is room.
	queueHasWork atomic.Bool
	// notified does the same, but keeps minPause between fetches.
	notified  atomic.Bool
	listening atomic.Bool
	reportNow signal
	// loggedAt has the time of the last log line about each subject of mayLog.
	loggedAt sync.Map
}

func newState(ctx context.Context, config Config, m mode, hasBroker bool) *state {
	s := &state{
		Config: config, mode: m, hasBroker: hasBroker,
		metrics: metrichook.New(config.Name), reportNow: newSignal(),
		activity: activity{running: map[*job]runningHandler{}, types: map[typeKey]typeTotals{}},
	}
	if !m.batches {
		s.BatchSize = 1
	}
	if m.withoutTransaction {
		s.connections = make(connections, s.Connections)
	}
	ctx = context.WithValue(ctx, roundingKey{}, &rounding{logger: config.Logger})
	s.running, s.stop = context.WithCancel(ctx)
	s.connected, s.disconnect = context.WithCancel(context.WithoutCancel(ctx))
	s.transactions, s.abort = context.WithCancelCause(s.connected)
	s.scheduler = newScheduler(s.running, newWindow(s.Workers, s.BatchSize, hasBroker))
	return s
}

// fail starts shutdown, and makes Run return the error.
func (s *state) fail(err error) {
	s.failure.CompareAndSwap(nil, &err)
	s.stop()
}

// mayLog returns true for a subject at most once in an interval.
func (s *state) mayLog(subject any, interval time.Duration) bool {
	now := time.Now()
	last, found := s.loggedAt.LoadOrStore(subject, now)
	return !found || now.Sub(last.(time.Time)) >= interval && s.loggedAt.CompareAndSwap(subject, last, now)
}

// warnRarely logs a warning, unless it has logged the same constant text lately.
func (s *state) warnRarely(text string, fields ...any) {
	if s.mayLog(text, warningInterval) {
		s.Logger.Warn(text, fields...)
	}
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
