package store

import (
	"context"
	"errors"
	"fmt"
	"time"

	"commitsend/internal/source"
)

// This file decides what a consumer does on an older schema. No other package can ask which it has.

// Warning is a log line.
type Warning struct {
	Text string
	Err  error
}

// OpenQueue finds out which functions the schema has, and fails if the consumer needs more. It
// returns a warning if the consumer works with fewer than all.
func (c *Consumer) OpenQueue(ctx context.Context, hasBroker bool) (*Warning, error) {
	const hint = "Hint: run `outbox migrate`, and restart the consumer"
	function := "inbox_fetch"
	_, err := c.read(ctx, function, c.Name, c.run, "", 0)
	if c.hasQueue = err == nil; c.hasQueue {
		function = "inbox_fetch_lanes"
		_, err = c.read(ctx, function, c.Name, c.run, "", 0, 1)
	}
	c.hasRuns = err == nil
	const needs = "commitsend: cannot call %s: %w. %s needs it. " + hint
	switch {
	case !IsMisconfigured(err):
		return nil, err
	case c.NeedsLeases:
		return nil, fmt.Errorf(needs, function, err, "A handler without a transaction")
	case c.hasQueue:
		return &Warning{"cannot call inbox_fetch_lanes, so processes share work less evenly, and " +
			"recover more slowly from a crash. " + hint, err}, nil
	case hasBroker:
		return &Warning{"cannot call inbox_fetch, so failing messages can slow down the others. " + hint, err}, nil
	}
	return nil, fmt.Errorf(needs, function, err, "A consumer without a broker")
}

// Postponed returns the deferral that makes a message wait without using an attempt. It returns nil
// if the message must wait in memory instead.
func (c *Consumer) Postponed(failure *Failure, p *source.Postponement) *Deferral {
	if !c.hasQueue {
		return nil
	}
	return &Deferral{Err: failure.Err, Ticket: failure.Ticket, Postponement: p}
}

// Suspected returns the deferral that finds out whether a handler has committed by itself.
func (c *Consumer) Suspected(failure *Failure, retry time.Duration) *Deferral {
	d := &Deferral{Err: failure.Err, Retry: retry, Ticket: failure.Ticket}
	if c.hasQueue {
		// If the row is still there, the message has not failed alone.
		d.Postponement = &source.Postponement{}
	}
	return d
}

// ErrReportRejected is wrapped by the error of a heartbeat that was stored without its report.
var ErrReportRejected = errors.New("the database rejected the report")

// Heartbeat sends an event of the process, with the backlog unless it is nil. It returns whether
// attempts must be recorded first, and the report's response or nil.
func (c *Consumer) Heartbeat(
	ctx context.Context, event string, lost int64, backlog *Backlog, report *Report,
) (careful bool, response *Response, err error) {
	if !c.hasRuns {
		return c.heartbeat(ctx, event, lost, backlog, nil)
	}
	careful, response, err = c.heartbeat(ctx, event, lost, backlog, report)
	if rejected := err; rejected != nil {
		// Without heartbeats, other processes would take this one for crashed.
		if careful, response, err = c.heartbeat(ctx, event, lost, backlog, nil); err == nil {
			err = fmt.Errorf("%w: %w", ErrReportRejected, rejected)
		}
	}
	return careful, response, err
}
