package store

import (
	"context"
	"errors"
	"fmt"
)

// ErrPoolExhausted is in the error of a wait for a pool that timed out with every connection in use.
var ErrPoolExhausted = errors.New("the connection pool is exhausted")

// Pool describes the application's connection pool.
type Pool struct {
	// Usage returns the connections in use, and their limit, which is 0 if there is none.
	Usage func() (used, size int)
	// Try takes a connection and returns it.
	Try func(context.Context) error
	// Setting is the name under which the application sets the size.
	Setting string
	// Overhead is how many of its connections a consumer needs besides those of its handlers.
	Overhead int
}

// PoolOf returns the inbox's pool, or nil.
func PoolOf[Tx any](in *Inbox[Tx]) *Pool { return in.driver.Pool }

// IsFull reports whether a caller would have to wait for another one's connection.
func (p *Pool) IsFull() bool {
	used, size := p.Usage()
	return size > 0 && used >= size
}

// Explain names the pool in the error of a wait for it, if it is the cause.
func (p *Pool) Explain(err error) error {
	if !errors.Is(err, context.DeadlineExceeded) || !p.IsFull() {
		return err
	}
	used, size := p.Usage()
	return fmt.Errorf("%w: %d of %d connections are in use (%w). Hint: raise %s, or lower the "+
		"consumer's Workers or Connections. Inside a transaction, use tx and not the pool",
		ErrPoolExhausted, used, size, err, p.Setting)
}
