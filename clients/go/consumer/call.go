package consumer

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"
)

// At shutdown, a cancelled handler gets this long to return before the process may exit.
const cancellationGrace = 500 * time.Millisecond

// interruption is the error of a function whose time has run out. It runs until returned is closed.
type interruption struct {
	error
	returned <-chan struct{}
}

// call runs the user's code within the handler's timeout, and converts a panic to an error. The
// function's context has ended when call returns.
func (s *state) call(name string, function func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(s.transactions, s.HandlerTimeout, ErrHandlerTimeout)
	defer cancel()
	err, returned := errors.New("its goroutine exited"), make(chan struct{})
	go func() {
		defer close(returned)
		defer func() {
			if value := recover(); value != nil {
				s.Logger.Error(name+" panicked", "stack", string(debug.Stack()))
				err = fmt.Errorf("%s panicked: %v", name, value)
			}
		}()
		err = function(ctx)
	}()
	select {
	case <-returned:
		if err == nil || ctx.Err() == nil {
			return err
		}
	case <-ctx.Done():
	}
	if s.transactions.Err() == nil {
		return interruption{fmt.Errorf("the %s exceeded its timeout of %v", name, s.HandlerTimeout), returned}
	}
	select {
	case <-returned:
	case <-time.After(cancellationGrace):
	}
	return interruption{fmt.Errorf("shutdown cancelled the %s", name), returned}
}
