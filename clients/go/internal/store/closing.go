package store

import (
	"context"
	"errors"
	"sync/atomic"
)

var errClosed = errors.New("commitsend: Delivery.Transaction was called twice, or after its handler " +
	"had ended. Hint: do all writes in one call, before the handler returns")

// Closing is a handler's right to one closing transaction. consumer.Delivery is its public form.
type Closing struct {
	transact Transactor[any]
	used     atomic.Bool
}

// NewClosing returns the right to one call of transact.
func NewClosing(transact Transactor[any]) *Closing { return &Closing{transact: transact} }

// Transact fails unless it is the first call, and precedes Seal.
func (c *Closing) Transact(ctx context.Context, work func(context.Context, any) error) error {
	if c.used.Swap(true) {
		return errClosed
	}
	return c.transact(ctx, work)
}

// Seal rejects later calls of Transact, and reports whether there was one.
func (c *Closing) Seal() (used bool) { return c.used.Swap(true) }
