package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"commitsend/internal/store"
)

// At shutdown, a cancelled handler gets this long to return before the process may exit.
const cancellationGrace = 500 * time.Millisecond

// A handler's stack is read up to this long before its timeout, which would make it return.
const stackLead = 100 * time.Millisecond

// interruption is the error of a function whose time has run out. It runs until returned is closed.
type interruption struct {
	error
	returned <-chan struct{}
}

func (i interruption) Unwrap() error { return i.error }

// call runs the user's code within the handler's timeout, and converts a panic to an error. The
// function's context has ended when call returns.
func (s *state) call(name string, function func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(s.transactions, s.HandlerTimeout, ErrHandlerTimeout)
	defer cancel()
	err, returned := errors.New("its goroutine exited"), make(chan struct{})
	var site callSite
	go func() {
		defer close(returned)
		defer func() {
			if value := recover(); value != nil {
				stack := string(debug.Stack())
				s.Logger.Error(name+" panicked", "stack", stack)
				err = store.Traced{Err: fmt.Errorf("%s panicked: %v", name, value), Trace: stack}
			}
		}()
		if err = function(site.enter(ctx)); err != nil {
			err = store.Traced{Err: err, Trace: site.describe(err)}
		}
	}()
	var stack string
	select {
	case <-returned:
	case <-s.transactions.Done():
	case <-time.After(s.HandlerTimeout - min(s.HandlerTimeout/4, stackLead)):
		stack = site.stack()
	}
	select {
	case <-returned:
		if err == nil || ctx.Err() == nil {
			return err
		}
	case <-ctx.Done():
	}
	if s.transactions.Err() == nil {
		late := fmt.Errorf("the %s exceeded its timeout of %v", name, s.HandlerTimeout)
		return interruption{store.Traced{Err: late, Trace: cmp.Or(stack, site.describe(nil))}, returned}
	}
	select {
	case <-returned:
	case <-time.After(cancellationGrace):
	}
	return interruption{fmt.Errorf("shutdown cancelled the %s", name), returned}
}
