// Package listener receives the notifications that a relay sends after it has appended to a queue.
package listener

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"commitsend/internal/source"
)

// Consumers poll between two attempts to connect, so a longer backoff costs only latency.
const (
	minBackoff = time.Second
	maxBackoff = 30 * time.Second
)

const (
	// A listener that has given its connection to a worker stays away this long.
	giveWayPause = 5 * time.Minute
	// The server counts a closed connection until its process has ended.
	exitDelay = 100 * time.Millisecond
)

// These errors end a listener, because another attempt would have the same result.
var (
	ErrUnsupported = errors.New("the driver cannot listen outside its pool")
	errPooler      = errors.New("the connection goes through a pooler")
)

// Dialer opens connections that belong to no pool. Equal dialers share one connection.
type Dialer interface {
	Dial(context.Context) (*Conn, error)
}

// Subscriber is one consumer.
type Subscriber struct {
	// Payload selects its notifications.
	Payload string
	// Wake is called for each of them, and when listening starts or ends. It must not block.
	Wake   func(listening bool)
	Logger *slog.Logger
	// Notify, if set, notifies a channel from another connection. The listener then tests a
	// connection that seems to go through a pooler, instead of giving up.
	Notify func(ctx context.Context, channel string) error

	// listener is set while it is subscribed.
	listener *listener
}

// key is what the subscribers of one listener have in common.
type key struct {
	dialer Dialer
	probes bool
}

type listener struct {
	subscribers map[*Subscriber]struct{}
	listening   bool
	stop        context.CancelFunc
	// conn is nil between two connections.
	conn      *Conn
	gaveWayAt time.Time
}

var (
	// mu guards the map, and the listeners in it.
	mu        sync.Mutex
	listeners = map[key]*listener{}
)

// Subscribe connects in the background. The last subscriber's cancel closes the connection.
func Subscribe(ctx context.Context, dialer Dialer, s *Subscriber) (cancel func()) {
	mu.Lock()
	defer mu.Unlock()
	k := key{dialer, s.Notify != nil}
	l := listeners[k]
	if l == nil {
		// A pool's hooks may need the context's values.
		shared, stop := context.WithCancel(context.WithoutCancel(ctx))
		l = &listener{subscribers: map[*Subscriber]struct{}{}, stop: stop}
		listeners[k] = l
		go l.run(shared, k)
	}
	l.subscribers[s], s.listener = struct{}{}, l
	if l.listening {
		s.Wake(true)
	}
	return func() {
		mu.Lock()
		defer mu.Unlock()
		s.listener = nil
		if delete(l.subscribers, s); len(l.subscribers) == 0 {
			delete(listeners, k)
			l.stop()
		}
	}
}

// GiveWay closes the listener's connection, so that the consumer can open one that it needs more. It
// returns whether that has freed one lately.
func (s *Subscriber) GiveWay() bool {
	mu.Lock()
	l := s.listener
	if l == nil {
		mu.Unlock()
		return false
	}
	conn := l.conn
	if conn != nil {
		l.conn, l.gaveWayAt = nil, time.Now()
	}
	since := time.Since(l.gaveWayAt)
	mu.Unlock()
	if conn != nil {
		conn.close()
	}
	time.Sleep(exitDelay - min(since, exitDelay))
	return since < time.Second
}

func (l *listener) run(ctx context.Context, k key) {
	for failures := 1; ctx.Err() == nil; failures++ {
		began := time.Now()
		err := l.listen(ctx, k)
		if errors.Is(err, ErrUnsupported) || errors.Is(err, errPooler) {
			level := slog.LevelInfo
			if k.probes {
				level = slog.LevelWarn
			}
			l.log(level, "polls its queue, because "+err.Error()+
				". Hint: for lower latency, set Config.Listen to an inbox that connects directly with pgx")
			return
		}
		if l.setListening(false) {
			failures = 1
		}
		if l.hasGivenWay(began) {
			l.log(slog.LevelWarn, "the database refused a connection, so the consumer has closed its listener, "+
				"and polls for 5 minutes. Hint: allow one more connection, or set Config.Listen to NoListen")
			source.Sleep(ctx, giveWayPause)
			continue
		}
		if failures == 1 {
			l.log(slog.LevelInfo, "cannot listen for notifications, and polls until it has reconnected", "error", err)
		}
		source.Sleep(ctx, source.Backoff(failures, minBackoff, maxBackoff))
	}
}

// listen returns the error that has ended one connection.
func (l *listener) listen(ctx context.Context, k key) error {
	limited, cancel := context.WithTimeout(ctx, responseTimeout)
	conn, err := k.dialer.Dial(limited)
	cancel()
	if err != nil {
		return err
	}
	defer conn.close()
	defer context.AfterFunc(ctx, conn.close)()
	l.setConn(conn)
	defer l.setConn(nil)
	conn.notify = l.notify
	if err = conn.checkDirect(); errors.Is(err, errPooler) && k.probes {
		err = conn.probe(func(channel string) error { return l.sendProbe(ctx, channel) })
	}
	if err == nil {
		err = conn.listen()
	}
	if err == nil {
		l.setListening(true)
	}
	for err == nil {
		err = conn.wait()
	}
	return err
}

func (l *listener) sendProbe(ctx context.Context, channel string) error {
	if subscribers := l.snapshot(); len(subscribers) > 0 {
		return subscribers[0].Notify(ctx, channel)
	}
	return context.Canceled
}

func (l *listener) setConn(conn *Conn) {
	mu.Lock()
	defer mu.Unlock()
	l.conn = conn
}

func (l *listener) hasGivenWay(since time.Time) bool {
	mu.Lock()
	defer mu.Unlock()
	return l.gaveWayAt.After(since)
}

func (l *listener) setListening(listening bool) (changed bool) {
	mu.Lock()
	defer mu.Unlock()
	if changed, l.listening = l.listening != listening, listening; changed {
		for s := range l.subscribers {
			s.Wake(listening)
		}
	}
	return changed
}

func (l *listener) notify(payload string) {
	mu.Lock()
	defer mu.Unlock()
	for s := range l.subscribers {
		if s.Payload == payload {
			s.Wake(l.listening)
		}
	}
}

func (l *listener) snapshot() []*Subscriber {
	mu.Lock()
	defer mu.Unlock()
	return slices.Collect(maps.Keys(l.subscribers))
}

func (l *listener) log(level slog.Level, text string, fields ...any) {
	for _, s := range l.snapshot() {
		s.Logger.Log(context.Background(), level, text, fields...)
	}
}
