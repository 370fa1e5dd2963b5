package store

import (
	"context"
	"database/sql"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"time"

	"github.com/google/uuid"

	"commitsend/internal/source"
)

const (
	probeTimeout       = 10 * time.Second
	maintenanceTimeout = time.Minute
	// A dead letter's topic is indexed, and PostgreSQL limits the size of an index entry.
	maxTopicBytes = 255
	// MySQL adds a prefix, and cuts at 4,096 bytes even inside a character.
	maxErrorBytes = 3900
	pruneBatch    = 10_000
)

// Policy is the part of a consumer's configuration that the inbox's functions apply.
type Policy struct {
	Name        string
	Instance    string
	MaxAttempts int
	MaxPending  int
	BlockKey    bool
}

// Consumer calls the inbox's functions for one run of a consumer. consumer/README.md
// describes them.
type Consumer struct {
	Policy
	// HasQueue is false if inbox_due and inbox_defer stand in for inbox_fetch and inbox_requeue.
	HasQueue  bool
	run       string
	dialect   Dialect
	driver    Driver
	claimSQL  string
	commitSQL string
}

// Open returns a consumer of the inbox, which must be closed. It may connect.
func Open[Tx any](ctx context.Context, in *Inbox[Tx], policy Policy) (*Consumer, error) {
	run := uuid.New()
	c := &Consumer{
		Policy: policy, HasQueue: true, run: hex.EncodeToString(run[:]), dialect: in.dialect, driver: in.driver,
	}
	if schema, ok := in.dialect.(Schema); ok {
		c.claimSQL, c.commitSQL = schema.sql(claimAndKeepSQL), verifyAndCommitSQL
	}
	if in.driver.Adapt == nil {
		return c, nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var err error
	if c.driver, err = in.driver.Adapt(ctx); err != nil {
		return nil, in.dialect.hint(err, writerRole)
	}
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

// Start records that attempts begin, so that a crash can be traced to them.
func (c *Consumer) Start(ctx context.Context, records []*Record, alone bool) error {
	return c.write(ctx, func(ctx context.Context, q Query) error {
		return c.call(ctx, q, "inbox_start", []any{c.Name, references(records), c.run, alone})
	})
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
	if !c.HasQueue {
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
	err = c.write(ctx, func(ctx context.Context, q Query) error {
		return c.call(ctx, q, function, args, &outcome, &attempts, &text)
	})
	return Deferred{outcome, int(attempts.Int64), toText(text.String)}, err
}

// Backlog is what a process has not applied yet.
type Backlog struct {
	// Since is zero if nothing waits.
	Since time.Time
	// Messages is nil if the number is unknown.
	Messages *int64
}

// Heartbeat reports the backlog, unless that is nil, and an event of the process. It returns
// whether attempts must be recorded by Start.
func (c *Consumer) Heartbeat(
	ctx context.Context, event string, lost int64, backlog *Backlog,
) (careful bool, err error) {
	err = c.write(ctx, func(ctx context.Context, q Query) error {
		if backlog != nil {
			err := c.dialect.report(ctx, q, c.Name, orNull(backlog.Since), backlog.Messages, c.Instance)
			if err != nil {
				return err
			}
		}
		return c.call(ctx, q, "inbox_heartbeat", []any{c.Name, c.Instance, event, lost}, &careful)
	})
	return careful, err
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
	tx, err := c.driver.Begin(ctx, use)
	if err == nil {
		if err = run(ctx, tx.Query); err == nil {
			err = tx.Commit(ctx)
		}
		tx.end(ctx, err == nil)
	}
	return err
}
