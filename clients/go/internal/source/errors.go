package source

import (
	"errors"
	"time"
)

// PermanentError is a handler's error that dead-letters its message.
type PermanentError struct{ Err error }

func (e PermanentError) Error() string { return e.Err.Error() }
func (e PermanentError) Unwrap() error { return e.Err }

// IsPermanent reports whether err is or wraps a [PermanentError].
func IsPermanent(err error) bool {
	return errors.As(err, new(PermanentError))
}

// Postponement is a handler's error that makes its message wait without using an attempt.
type Postponement struct {
	Err error
	// Outage replaces Delay by a backoff that grows while the outage lasts.
	Outage bool
	Delay  time.Duration
	// ForOthers means that another process should take the message, so this one plans no wake-up.
	ForOthers bool
}

func (p *Postponement) Error() string { return p.Err.Error() }
func (p *Postponement) Unwrap() error { return p.Err }

// PostponementOf returns the postponement in a handler's error, or nil. A permanent error overrides it.
func PostponementOf(err error) *Postponement {
	var found *Postponement
	if IsPermanent(err) || !errors.As(err, &found) {
		return nil
	}
	return found
}
