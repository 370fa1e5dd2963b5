package store

import (
	"context"
	"database/sql"
	"encoding/hex"
	"strings"
	"time"

	"github.com/google/uuid"
)

const (
	probeTimeout       = 10 * time.Second
	maintenanceTimeout = time.Minute
	pruneBatch         = 10_000
)

// Policy is the part of a consumer's configuration that the inbox's functions apply.
type Policy struct {
	Name        string
	Instance    string
	MaxAttempts int
	MaxPending  int
	BlockKey    bool
	// HeartbeatInterval tells the database how soon silence means a crash.
	HeartbeatInterval time.Duration
	// NeedsLeases means that only a lease keeps another process from running the same message.
	NeedsLeases bool
	// FreeConnection, if set, is called when the server has refused a connection as one too many. It
	// returns whether another try may succeed.
	FreeConnection func() bool
}

// Consumer calls the inbox's functions for one run of a consumer. consumer/README.md
// describes them.
type Consumer struct {
	Policy
	// hasQueue is false if inbox_due and inbox_defer stand in for inbox_fetch and inbox_requeue.
	hasQueue bool
	// hasRuns is false on a schema without inbox_fetch_lanes and the functions that came with it.
	hasRuns          bool
	run              string
	dialect          Dialect
	driver           Driver
	claimSQL         string
	claimRecordedSQL string
}

// Open returns a consumer of the inbox, which must be closed. It may connect.
func Open[Tx any](ctx context.Context, in *Inbox[Tx], policy Policy) (*Consumer, error) {
	run := uuid.New()
	c := &Consumer{
		Policy: policy, hasQueue: true, run: hex.EncodeToString(run[:]), dialect: in.dialect, driver: in.driver,
	}
	if schema, ok := in.dialect.(Schema); ok {
		c.claimSQL, c.claimRecordedSQL = schema.sql(claimSQL), schema.sql(claimRecordedSQL)
	}
	if in.driver.Adapt == nil {
		c.driver = c.retryingRefusals(c.driver)
		return c, nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var err error
	if c.driver, err = in.driver.Adapt(ctx, policy.NeedsLeases); err != nil {
		return nil, in.dialect.hint(err, writerRole)
	}
	c.driver = c.retryingRefusals(c.driver)
	return c, nil
}

// Close closes the connections that the consumer has opened itself.
func (c *Consumer) Close() {
	if c.driver.Close != nil {
		c.driver.Close()
	}
}

// Probe fails if the consumer can work neither on a pooled connection nor on a fresh one. It may
// return a warning to log.
func (c *Consumer) Probe(ctx context.Context) (string, error) {
	var warning sql.NullString
	check := func(ctx context.Context, q Query) error {
		return c.call(ctx, q, "inbox_check", []any{c.Name}, &warning)
	}
	err := c.transact(ctx, ForMaintenance, probeTimeout, check)
	if err != nil {
		err = c.transact(ctx, ForProbe, probeTimeout, check)
	}
	return warning.String, err
}

// Identify replaces the ids of records that have only a position in Kafka.
func (c *Consumer) Identify(ctx context.Context, records []*Record) error {
	ids := make([]uuid.UUID, len(records))
	err := c.write(ctx, func(ctx context.Context, q Query) error {
		for i, r := range records {
			args := []any{c.Name, r.Message.ID.String(), r.Created.UnixMilli()}
			if err := c.call(ctx, q, "inbox_identify", args, &ids[i]); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil {
		for i, r := range records {
			r.Message.ID = ids[i]
		}
	}
	return err
}

// Prune deletes the consumer's inbox rows that are older than age, in short transactions.
func (c *Consumer) Prune(ctx context.Context, age time.Duration) error {
	for {
		var deleted int64
		err := c.write(ctx, func(ctx context.Context, q Query) (err error) {
			deleted, err = c.dialect.prune(ctx, q, c.Name, age)
			return err
		})
		if err != nil || deleted < pruneBatch {
			return err
		}
	}
}

// call runs one of the inbox's functions, and scans its row into dest if there is any.
func (c *Consumer) call(ctx context.Context, q Query, function string, args []any, dest ...any) error {
	s := c.dialect.statement(function, args...)
	if len(dest) == 0 {
		return q.exec(ctx, s.SQL, s.Args...)
	}
	return q.each(ctx, s.SQL, s.Args, func(rows Rows) error { return rows.Scan(dest...) })
}

// callAlone commits one function in as few round trips as the driver allows.
func (c *Consumer) callAlone(
	ctx context.Context, use Use, function string, args []any, row func(Rows) error,
) error {
	ctx, cancel := context.WithTimeout(ctx, maintenanceTimeout)
	defer cancel()
	s := c.dialect.statement(function, args...)
	// Of MySQL's procedures, only the fetches run their own transaction.
	_, isPostgres := c.dialect.(Schema)
	if c.driver.Call != nil && (isPostgres || strings.HasPrefix(function, "inbox_fetch")) {
		return c.driver.Call(ctx, use, s, row)
	}
	return c.commit(ctx, use, func(ctx context.Context, q Query) error {
		return q.each(ctx, s.SQL, s.Args, row)
	})
}

func (c *Consumer) write(ctx context.Context, run func(context.Context, Query) error) error {
	return c.transact(ctx, ForMaintenance, maintenanceTimeout, run)
}

func (c *Consumer) transact(
	ctx context.Context, use Use, timeout time.Duration, run func(context.Context, Query) error,
) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return c.dialect.hint(c.commit(ctx, use, run), writerRole)
}

// commit commits run's statements. An error closes the connection, because after a failover a
// pooled connection to the old primary stays read-only.
func (c *Consumer) commit(ctx context.Context, use Use, run func(context.Context, Query) error) error {
	tx, err := c.driver.Begin(ctx, use, sql.LevelReadCommitted)
	if err == nil {
		if err = run(ctx, tx.Query); err == nil {
			err = tx.Commit(ctx)
		}
		tx.end(ctx, err == nil)
	}
	return err
}
