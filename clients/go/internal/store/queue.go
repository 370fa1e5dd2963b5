package store

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
)

// OpenQueue sets HasQueue. missing is the server's error if inbox_fetch or the privilege to call
// it is missing, and err is any other error.
func (c *Consumer) OpenQueue(ctx context.Context) (missing, err error) {
	_, err = c.read(ctx, "inbox_fetch", c.Name, c.run, "", 0)
	if c.HasQueue = !IsMisconfigured(err); !c.HasQueue {
		return err, nil
	}
	return nil, err
}

// Fetch renews the leases of the held lanes, releases the others, and leases further ones. It
// returns their messages, each lane in its order.
func (c *Consumer) Fetch(ctx context.Context, held string, maxRows int) ([]Record, error) {
	records, err := c.read(ctx, "inbox_fetch", c.Name, c.run, held, maxRows)
	return records, c.dialect.hint(err, writerRole)
}

// Due returns the messages whose turn has come, on a schema without inbox_fetch.
func (c *Consumer) Due(ctx context.Context) ([]Record, error) {
	records, err := c.read(ctx, "inbox_due", c.Name)
	return records, c.dialect.hint(err, writerRole)
}

func (c *Consumer) read(ctx context.Context, function string, args ...any) ([]Record, error) {
	ctx, cancel := context.WithTimeout(ctx, maintenanceTimeout)
	defer cancel()
	var records []Record
	add := func(rows Rows) error {
		records = append(records, Record{})
		return records[len(records)-1].scan(rows)
	}
	s := c.dialect.statement(function, args...)
	var err error
	if c.driver.Fetch != nil && function == "inbox_fetch" {
		err = c.driver.Fetch(ctx, s, add)
	} else {
		err = c.commit(ctx, ForMaintenance, func(ctx context.Context, q Query) error {
			return q.each(ctx, s.SQL, s.Args, add)
		})
	}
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
