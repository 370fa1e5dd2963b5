package consumer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"commitsend/internal/source"
	"commitsend/internal/store"
)

const (
	maxDefaultConnections = 8
	// A pool is exhausted if a caller waits this long for it.
	poolTimeout     = 5 * time.Second
	poolLogInterval = time.Minute
)

// connections bounds the connections that the workers use at a time. It is nil if each has its own.
type connections chan struct{}

func (c connections) acquire(ctx context.Context) error {
	if c == nil {
		return nil
	}
	select {
	case c <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (c connections) release() {
	if c != nil {
		<-c
	}
}

func (c connections) with(ctx context.Context, use func() error) error {
	if err := c.acquire(ctx); err != nil {
		return err
	}
	defer c.release()
	return use()
}

// defaultConnections leaves one connection for the application. pool may be nil.
func defaultConnections(pool *store.Pool) int {
	if pool != nil {
		if _, size := pool.Usage(); size > 0 {
			return min(max(size-pool.Overhead-1, 1), maxDefaultConnections)
		}
	}
	return maxDefaultConnections
}

// checkPoolSize logs if the consumer can occupy the whole pool.
func (s *state) checkPoolSize(pool *store.Pool) {
	option, needed := "Workers", s.Workers+pool.Overhead
	if s.withoutTransaction {
		option, needed = "Connections", s.Connections+pool.Overhead
	}
	_, size := pool.Usage()
	if size == 0 || needed < size {
		return
	}
	level := slog.LevelWarn
	if needed == size && pool.Overhead == 0 {
		// The defaults of pgxpool and of Workers meet here, and the consumer itself never waits.
		level = slog.LevelInfo
	}
	s.Logger.Log(s.running, level, fmt.Sprintf("the consumer uses up to %d connections, and the "+
		"connection pool has %d, which leaves none for other code. Hint: raise %s above %[1]d, or "+
		"lower Config.%[4]s", needed, size, pool.Setting, option))
}

// watchPool waits for a full pool as any caller would. That also finds handlers that wait for each
// other's connections, which the consumer's own statements may never notice.
func (s *state) watchPool(pool *store.Pool) {
	for source.Sleep(s.running, time.Second) {
		if pool.IsFull() {
			ctx, cancel := context.WithTimeout(s.running, poolTimeout)
			if err := pool.Try(ctx); s.running.Err() == nil {
				s.logExhaustion(pool.Explain(err))
			}
			cancel()
		}
	}
}

// logExhaustion reports whether an exhausted pool has caused err.
func (s *state) logExhaustion(err error) bool {
	exhausted := errors.Is(err, store.ErrPoolExhausted)
	if exhausted && s.mayLog(store.ErrPoolExhausted, poolLogInterval) {
		s.Logger.Warn(err.Error())
	}
	return exhausted
}
