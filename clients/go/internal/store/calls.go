package store

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"commitsend"
)

const operatorRole = "outbox_operator"

// Tx is the caller's transaction, for timers, enqueue once and erasure.
type Tx struct {
	Dialect Writer
	Query   Query
	Check   TxCheck
	// Err is why the driver cannot use the transaction. Every method returns it.
	Err error
}

// SetTimer sets or replaces a timer, and returns its message's id.
func (tx Tx) SetTimer(ctx context.Context, t commitsend.Timer) (id uuid.UUID, err error) {
	if tx.Err != nil {
		return id, tx.Err
	}
	if err := checkTimer(t); err != nil {
		return id, invalid(err)
	}
	e, err := encode(ctx, t.Message)
	if err != nil {
		return id, invalid(err)
	}
	err = tx.Dialect.setTimer(ctx, tx, &id, t, e)
	return id, tx.Dialect.hint(err, writerRole)
}

// CancelTimer deletes a timer, and reports whether it was still waiting.
func (tx Tx) CancelTimer(ctx context.Context, name string) (inTime bool, err error) {
	if tx.Err != nil {
		return false, tx.Err
	}
	if !isText(name) {
		return false, invalid(errors.New("the timer's name contains NUL or invalid UTF-8"))
	}
	err = tx.Dialect.cancelTimer(ctx, tx, &inTime, name)
	return inTime, tx.Dialect.hint(err, writerRole)
}

// EnqueueOnce writes a message unless its dedup key is taken, and returns the holder's id.
func (tx Tx) EnqueueOnce(
	ctx context.Context, m commitsend.Message, dedup commitsend.Dedup,
) (id uuid.UUID, err error) {
	if tx.Err != nil {
		return id, tx.Err
	}
	if !isText(dedup.Key) {
		return id, invalid(errors.New("the dedup key contains NUL or invalid UTF-8"))
	}
	e, err := encode(ctx, m)
	if err != nil {
		return id, invalid(err)
	}
	err = tx.Dialect.enqueueOnce(ctx, tx, &id, dedup, e)
	return id, tx.Dialect.hint(err, writerRole)
}

// Erase removes the subjects' data, or with dryRun only counts it.
func (tx Tx) Erase(
	ctx context.Context, subjects commitsend.Subjects, dryRun bool,
) (erased commitsend.Erased, err error) {
	if tx.Err != nil {
		return erased, tx.Err
	}
	document, err := encodeSubjects(subjects)
	if err != nil {
		return erased, fmt.Errorf("commitsend: invalid subjects: %w", err)
	}
	var counts string
	if err := tx.Dialect.erase(ctx, tx, &counts, string(document), dryRun); err != nil {
		return erased, tx.Dialect.hint(err, operatorRole)
	}
	err = json.Unmarshal([]byte(counts), &erased)
	return erased, err
}

func invalid(err error) error {
	return fmt.Errorf("%w: %w", commitsend.ErrInvalidMessage, err)
}

func checkTimer(t commitsend.Timer) error {
	set := []bool{!t.At.IsZero(), t.After != 0, t.Cron != ""}
	m := t.Message
	switch {
	case len(slices.DeleteFunc(set, func(isSet bool) bool { return !isSet })) != 1:
		return errors.New("a timer needs exactly one of At, After and Cron")
	case m.Delay != 0 || m.ExpiresIn != 0 || !m.DeliverAfter.IsZero() || !m.ExpiresAt.IsZero():
		return errors.New("a timer's message cannot have a delay or an expiry")
	case !isText(t.Name) || !isText(t.Cron) || !isText(t.TimeZone):
		return errors.New("the timer's Name, Cron or TimeZone contains NUL or invalid UTF-8")
	}
	return checkYear(t.At)
}

func encodeSubjects(s commitsend.Subjects) ([]byte, error) {
	keys := make([]string, len(s.Keys))
	for i, key := range s.Keys {
		var err error
		if keys[i], _, err = encodeKey(key); err != nil {
			return nil, fmt.Errorf("at index %d of Keys: %w", i, err)
		} else if keys[i] == "" {
			return nil, fmt.Errorf("the key at index %d is nil", i)
		}
	}
	texts, headers := slices.Clone(s.Topics), make(map[string][]string, len(s.Headers))
	for name, values := range s.Headers {
		// A nil slice would become null.
		headers[name] = append([]string{}, values...)
		texts = append(append(texts, name), values...)
	}
	// encoding/json would replace invalid UTF-8, and the result could match another subject.
	if slices.ContainsFunc(texts, func(text string) bool { return !isText(text) }) {
		return nil, errors.New("a header or topic contains NUL or invalid UTF-8")
	}
	return json.Marshal(struct {
		Keys    []string            `json:"keys"`
		Headers map[string][]string `json:"headers"`
		IDs     []uuid.UUID         `json:"ids,omitempty"`
		Topics  []string            `json:"topics,omitempty"`
	}{keys, headers, s.IDs, s.Topics})
}
