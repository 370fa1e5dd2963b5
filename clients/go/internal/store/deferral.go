package store

import (
	"context"
	"database/sql"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"commitsend/internal/source"
)

const (
	// A dead letter's topic is indexed, and PostgreSQL limits the size of an index entry.
	maxTopicBytes = 255
	// MySQL adds a prefix, and cuts at 4,096 bytes even inside a character.
	maxErrorBytes = 3900
	maxTraceBytes = 8 << 10
)

// Traced is a handler's error with the place where it failed.
type Traced struct {
	Err   error
	Trace string
}

func (e Traced) Error() string { return fmt.Sprint(e.Err) }
func (e Traced) Unwrap() error { return e.Err }

// TraceOf returns the start of an error's trace, or "" if it has none.
func TraceOf(err error) string {
	var traced Traced
	errors.As(err, &traced)
	return Truncate(traced.Trace, maxTraceBytes)
}

// Deferral is why a message was not applied. The zero value only makes it wait for its turn.
type Deferral struct {
	Err error
	// Retry is the backoff after Err. Zero means that no other attempt may follow.
	Retry  time.Duration
	Ticket string
	// Postponement, if set, replaces Retry, and no attempt is used. An older schema cannot take it.
	Postponement *source.Postponement
}

// The outcomes of inbox_requeue. Only inbox_defer returns OutcomeFull.
const (
	OutcomeWaiting = "waiting"
	OutcomeDead    = "dead"
	OutcomeDone    = "done"
	OutcomeFull    = "full"
)

// Deferred is the result of [Consumer.Defer].
type Deferred struct {
	Outcome  string
	Attempts int
	Error    string
}

// Defer hands the database a message that was not applied.
func (c *Consumer) Defer(ctx context.Context, r *Record, d Deferral) (Deferred, error) {
	results, err := c.DeferAll(ctx, []*Record{r}, d)
	return results[0], err
}

// DeferAll is Defer for several messages in one transaction. They must have one key, because a relay
// locks lanes in another order. It stops after OutcomeFull.
func (c *Consumer) DeferAll(ctx context.Context, records []*Record, d Deferral) ([]Deferred, error) {
	if c.hasRuns && d.Err != nil {
		// A trace that the database rejects, as for its encoding, must not hold the message up.
		if results, err := c.deferAll(ctx, records, d, true); err == nil {
			return results, nil
		}
	}
	return c.deferAll(ctx, records, d, false)
}

func (c *Consumer) deferAll(ctx context.Context, records []*Record, d Deferral, traced bool) ([]Deferred, error) {
	results := make([]Deferred, len(records))
	return results, c.write(ctx, func(ctx context.Context, q Query) (err error) {
		for i := 0; i < len(records) && err == nil; i++ {
			results[i], err = c.requeue(ctx, q, records[i], d)
			if results[i].Outcome == OutcomeFull {
				break
			}
			if m := records[i].Message; traced && err == nil && results[i].Outcome != OutcomeDone {
				args := []any{c.Name, hex.EncodeToString(m.ID[:]), ReportedType(m), orNull(TraceOf(d.Err))}
				err = c.call(ctx, q, "inbox_record_failure", args)
			}
		}
		return err
	})
}

func (c *Consumer) requeue(ctx context.Context, q Query, r *Record, d Deferral) (Deferred, error) {
	m := r.Message
	headers := make(map[string]string, len(m.Headers))
	for name, value := range m.Headers {
		headers[toText(name)] = toText(value)
	}
	headersJSON, err := json.Marshal(headers)
	if err != nil {
		return Deferred{}, err
	}
	envelope, err := encodeEnvelope(m)
	if err != nil {
		return Deferred{}, err
	}
	var key, problem, retry any
	if m.Key != nil {
		key = m.Key
	}
	if d.Err != nil {
		// Sprint also handles an error whose Error method panics on a nil receiver.
		problem = Truncate(fmt.Sprint(d.Err), maxErrorBytes)
	}
	switch p := d.Postponement; {
	case p != nil && !p.Outage:
		retry = ceilMillis(p.Delay)
	case p == nil && d.Retry > 0:
		retry = ceilMillis(d.Retry)
	}
	function, variant := "inbox_requeue", any(d.Postponement == nil)
	if !c.hasQueue {
		function, variant = "inbox_defer", c.MaxPending
	}
	args := []any{
		c.Name, r.Reference, Truncate(m.Topic, maxTopicBytes), m.Partition, m.Offset, key,
		append([]byte{}, m.Payload...), orNull(toText(m.ContentType)), string(headersJSON), envelope,
		r.Created.UnixMilli(), r.attemptsArg(), problem, retry, orNull(d.Ticket), c.MaxAttempts,
		variant, c.BlockKey,
	}
	var outcome string
	var attempts sql.NullInt64
	var text sql.NullString
	err = c.call(ctx, q, function, args, &outcome, &attempts, &text)
	return Deferred{outcome, int(attempts.Int64), toText(text.String)}, err
}
