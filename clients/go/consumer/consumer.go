// Package consumer applies each message from a broker, or from a queue in the database, once. The
// handler's writes and the message's inbox row commit in one transaction, and the message is
// acknowledged afterwards.
package consumer

import (
	"context"
	"errors"
	"sync"
	"time"

	"commitsend/internal/compat"
	"commitsend/internal/metrichook"
	"commitsend/internal/source"
	"commitsend/internal/store"
	"commitsend/internal/tracehook"
)

const closeTimeout = 5 * time.Second

// Inbox is the database in which a consumer applies messages. Tx is the driver's transaction type.
// The NewInbox functions of pgxoutbox, sqloutbox, mysqloutbox and gormoutbox return one.
type Inbox[Tx any] = store.Inbox[Tx]

// Source is a consumer's broker. kafka.NewSource and rabbitmq.NewSource return one. With a nil
// source, the consumer reads only its queue in the database.
type Source = source.Source

// Handler applies a message by writing through tx. It must not commit or roll back tx. An error or
// a panic rolls back, and the message is retried. Messages with different keys are handled
// concurrently.
type Handler[Tx any] func(ctx context.Context, tx Tx, message Message) error

// BatchHandler applies up to Config.BatchSize messages in one transaction. The messages of a key
// are in order. If it fails, the messages are tried again in smaller batches, and only a message
// that fails alone uses an attempt.
type BatchHandler[Tx any] func(ctx context.Context, tx Tx, messages []Message) error

// Run consumes messages until ctx ends, then shuts down gracefully and returns nil. It waits out
// database and broker outages. It returns an error for invalid configuration, a missing schema or
// a missing privilege.
//
// The handler's context has the values of ctx. It ends after Config.HandlerTimeout, or
// Config.ShutdownTimeout after ctx.
func Run[Tx any](
	ctx context.Context, inbox *Inbox[Tx], from *Source, config Config, handler Handler[Tx],
) error {
	var single BatchHandler[Tx]
	if handler != nil {
		single = func(ctx context.Context, tx Tx, messages []Message) error {
			return handler(ctx, tx, messages[0])
		}
	}
	return run(ctx, inbox, from, config, single, false)
}

// RunBatch is like [Run], but applies the messages that have already arrived together.
func RunBatch[Tx any](
	ctx context.Context, inbox *Inbox[Tx], from *Source, config Config, handler BatchHandler[Tx],
) error {
	return run(ctx, inbox, from, config, handler, true)
}

func run[Tx any](
	ctx context.Context, inbox *Inbox[Tx], from *Source, config Config, handler BatchHandler[Tx],
	batches bool,
) error {
	if config.Health != nil {
		config.Health.reset()
		defer config.Health.stopped.Store(true)
	}
	if inbox == nil || handler == nil {
		return errors.New("commitsend: a consumer requires an inbox and a handler")
	}
	config, err := config.withDefaults()
	if err != nil {
		return err
	}
	hasBroker, err := source.HasBroker(from, config.Name)
	if err != nil {
		return err
	}
	if !batches {
		config.BatchSize = 1
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	transactions, abort := context.WithCancel(context.WithoutCancel(ctx))
	defer abort()
	failure := make(chan error, 1)
	s := &state{
		Config: config,
		handler: func(ctx context.Context, nativeTx any, messages []Message) error {
			if !batches {
				ctx = tracehook.Extract(ctx, messages[0].Headers)
			}
			return handler(ctx, store.HandlerTx(ctx, inbox, nativeTx), messages)
		},
		scheduler:    newScheduler(running, config),
		hasBroker:    hasBroker,
		metrics:      metrichook.New(config.Name),
		running:      running,
		transactions: transactions,
		fail: func(err error) {
			select {
			case failure <- err:
			default:
			}
			stop()
		},
		reportNow: newSignal(),
		pollNow:   newSignal(),
	}

	policy := store.Policy{
		Name: s.Name, Instance: s.Instance, MaxAttempts: s.MaxAttempts, MaxPending: s.MaxPending,
		BlockKey: s.OnDead == BlockKey,
	}
	open := func() (err error) {
		s.store, err = store.Open(running, inbox, policy)
		return err
	}
	if s.retryUntilDone(open) {
		defer s.store.Close()
		if s.check() && s.retryUntilDone(s.openQueue) && s.retryUntilDone(s.reportStart) {
			s.consume(from, abort)
		}
	}
	select {
	case err := <-failure:
		return err
	default:
		return nil
	}
}

// consume runs the session and the workers until shutdown is complete.
func (s *state) consume(from *Source, abort context.CancelFunc) {
	defer s.signOff()
	session, err := source.Open(from, source.Settings{
		Consumer: s.Name, IDHeader: s.IDHeader, Logger: s.Logger, MaxPending: s.MaxPending,
		Submit: s.submit, Check: s.check, Connected: s.Health.setConnected, Lost: s.reportLoss,
	})
	if err != nil {
		s.fail(err)
		return
	}
	var tasks sync.WaitGroup
	for range s.Workers {
		compat.Go(&tasks, s.work)
	}
	compat.Go(&tasks, s.readQueue)
	compat.Go(&tasks, func() { s.report(session) })
	if s.InboxRetention > 0 {
		compat.Go(&tasks, s.pruneInbox)
	}
	session.Fetch(s.running)

	finished := make(chan struct{})
	go func() {
		tasks.Wait()
		close(finished)
	}()
	select {
	case <-finished:
	case <-time.After(s.ShutdownTimeout):
		s.Logger.Warn("shutdown timeout exceeded; cancelling the running handlers")
		abort()
	}
	closing, cancel := context.WithTimeout(context.WithoutCancel(s.running), closeTimeout)
	defer cancel()
	session.Close(closing)
	// Workers get the remaining time to close the connections of cancelled handlers.
	select {
	case <-finished:
	case <-closing.Done():
	}
}

func (s *state) submit(deliveries ...source.Delivery) {
	jobs := make([]*job, len(deliveries))
	for i, d := range deliveries {
		j := &job{owned: d.Owned, acknowledge: d.Done, positional: d.Positional, limit: s.BatchSize}
		j.Message, j.Created = d.Message, d.Message.Time
		if d.Positional {
			// inbox_identify compares the record's own timestamp.
			j.Created = d.Timestamp
		} else {
			j.Reference = store.Reference(s.Name, d.Message)
		}
		if d.NearLimit {
			j.deferral = &store.Deferral{}
		}
		jobs[i] = j
	}
	s.scheduler.submit(jobs)
}
