package store

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"commitsend"
)

// Fake is a [TestStore] in memory. It ignores the Query that its methods receive.
type Fake struct {
	*memory
	// undo is nil outside [Fake.Atomically]. Parallel tests can share the memory, so a rollback
	// cannot restore a copy of it.
	undo *[]func()
}

type memory struct {
	mu       sync.Mutex
	position commitsend.Mark
	messages []Stored
	timers   map[string]fakeTimer
	windows  map[[2]string]window
	inbox    map[accepted]bool
}

type window struct {
	holder uuid.UUID
	end    time.Time
}

type accepted struct {
	consumer string
	id       uuid.UUID
}

// NewFake returns an empty fake. Only package outboxtest turns one on.
func NewFake() *Fake {
	return &Fake{memory: &memory{
		timers: map[string]fakeTimer{}, windows: map[[2]string]window{}, inbox: map[accepted]bool{},
	}}
}

// DefaultFake receives the calls whose context does not come from [WithFake].
var DefaultFake atomic.Pointer[Fake]

type fakeKey struct{}

// WithFake returns a context whose calls go to fake, or to the database if fake is nil.
func WithFake(ctx context.Context, fake *Fake) context.Context {
	return context.WithValue(ctx, fakeKey{}, fake)
}

// FakeOf returns the fake that receives the calls with this context, or nil.
func FakeOf(ctx context.Context) *Fake {
	if fake, ok := ctx.Value(fakeKey{}).(*Fake); ok {
		return fake
	}
	return DefaultFake.Load()
}

// Route returns the active fake, or else the dialect.
func Route(ctx context.Context, dialect Dialect) Writer {
	if fake := FakeOf(ctx); fake != nil {
		return fake
	}
	return dialect
}

// Atomically runs work. Unless it succeeds, the calls that had its context are undone.
func (f *Fake) Atomically(ctx context.Context, work func(context.Context) error) error {
	var undo []func()
	succeeded := false
	defer func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		if succeeded {
			f.onRollback(undo...)
			return
		}
		for i := len(undo) - 1; i >= 0; i-- {
			undo[i]()
		}
	}()
	err := work(WithFake(ctx, &Fake{f.memory, &undo}))
	succeeded = err == nil
	return err
}

// onRollback requires the lock.
func (f *Fake) onRollback(undo ...func()) {
	if f.undo != nil {
		*f.undo = append(*f.undo, undo...)
	}
}

// remember makes a rollback restore an entry that is about to change. It requires the lock.
func remember[K comparable, V any](f *Fake, entries map[K]V, key K) {
	previous, existed := entries[key]
	f.onRollback(func() {
		if delete(entries, key); existed {
			entries[key] = previous
		}
	})
}

// FakeOnce is [Once] with the fake's inbox.
func FakeOnce[Tx any](
	ctx context.Context, f *Fake, transact Transactor[Tx], consumer string, id uuid.UUID,
	handle func(context.Context, Tx) error,
) (fresh bool, err error) {
	err = f.Atomically(ctx, func(ctx context.Context) (err error) {
		if fresh, err = FakeOf(ctx).Accept(ctx, nil, consumer, id); !fresh {
			return err
		}
		return transact(ctx, func(ctx context.Context, tx Tx) error { return handle(WithTx(ctx, tx), tx) })
	})
	return fresh && err == nil, err
}

func (*Fake) Now(context.Context, Query) (time.Time, error) { return time.Now(), nil }

func (f *Fake) Shift(_ context.Context, _ Query, by time.Duration) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for name, timer := range f.timers {
		timer.at, timer.since = timer.at.Add(-by), timer.since.Add(-by)
		f.timers[name] = timer
	}
	for key, w := range f.windows {
		f.windows[key] = window{w.holder, w.end.Add(-by)}
	}
	return nil
}

func (f *Fake) Reset(context.Context, Query) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.messages = nil
	clear(f.timers)
	clear(f.windows)
	clear(f.inbox)
	return nil
}
