package store

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
)

// FetchLanes renews the leases of the held lanes, releases the others, and leases further ones. It
// returns up to laneRows messages of each, in order.
func (c *Consumer) FetchLanes(ctx context.Context, held string, maxRows, laneRows int) ([]Record, error) {
	if !c.hasRuns {
		return c.Fetch(ctx, held, maxRows)
	}
	records, err := c.read(ctx, "inbox_fetch_lanes", c.Name, c.run, held, maxRows, laneRows)
	return records, c.dialect.hint(err, writerRole)
}

// Fetch stands in for FetchLanes on an older schema. Without hasQueue it leases nothing, and also
// returns the messages of held lanes.
func (c *Consumer) Fetch(ctx context.Context, held string, maxRows int) (records []Record, err error) {
	if c.hasQueue {
		records, err = c.read(ctx, "inbox_fetch", c.Name, c.run, held, maxRows)
	} else if maxRows > 0 {
		records, err = c.read(ctx, "inbox_due", c.Name)
	}
	return records, c.dialect.hint(err, writerRole)
}

func (c *Consumer) read(ctx context.Context, function string, args ...any) (records []Record, err error) {
	err = c.callAlone(ctx, ForRenewal, function, args, func(rows Rows) error {
		records = append(records, Record{Leased: function != "inbox_due"})
		return records[len(records)-1].scan(rows)
	})
	return records, err
}

// scan reads a row of inbox_fetch or inbox_due.
func (r *Record) scan(rows Rows) error {
	r.Deferred, r.Created = true, time.Now()
	m := &r.Message
	var envelope []byte
	err := rows.Scan(
		&r.Reference, &r.Attempts, &r.Alone, &m.Partition, &m.Offset, &m.Key, &m.Payload, &envelope)
	if err != nil {
		return err
	}
	if m.ID, err = uuid.Parse(r.Reference[:partDigits]); err != nil {
		return err
	}
	if err := decodeEnvelope(envelope, m); err != nil {
		r.Unreadable = fmt.Errorf("cannot read the deferred message's envelope: %w", err)
	}
	return nil
}
