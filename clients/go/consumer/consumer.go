// Package consumer applies each message from a broker once. The handler's writes and the message's
// inbox row commit in one transaction, and the message is acknowledged afterwards.
package consumer

import (
	"context"
	"errors"
	"sync"
	"time"

	"commitsend/internal/source"
	"commitsend/internal/store"
)

const (
	closeTimeout  = 5 * time.Second
	reportTimeout = 10 * time.Second
	pruneInterval = time.Hour
)

// Inbox is the database in which a consumer applies messages. Tx is the driver's transaction type.
// The NewInbox functions of pgxoutbox, sqloutbox and mysqloutbox return one.
type Inbox[Tx any] = store.Inbox[Tx]

// Source is where a consumer reads messages. kafka.NewSource and rabbitmq.NewSource return one.
type Source = source.Source

// Handler applies a message by writing through tx. It must not commit or roll back tx. An error or
// a panic rolls back, and the message is retried. Messages with different keys are handled
// concurrently.
type Handler[Tx any] func(ctx context.Context, tx Tx, message Message) error

type runner[Tx any] struct {
	Config
	inbox     *Inbox[Tx]
	handler   Handler[Tx]
	scheduler *scheduler
	// running ends when shutdown starts.
	running context.Context
	// transactions ends when the shutdown timeout has passed.
	transactions context.Context
	// fail starts shutdown, and makes Run return the error.
	fail func(error)
}

// Run consumes messages until ctx ends, then shuts down gracefully and returns nil. It waits out
// database and broker outages. It returns an error for invalid configuration, a missing schema or
// a missing privilege.
//
// The handler's context has the values of ctx, but ends only Config.ShutdownTimeout after it.
func Run[Tx any](
	ctx context.Context, inbox *Inbox[Tx], from *Source, config Config, handler Handler[Tx],
) error {
	if inbox == nil || from == nil || handler == nil {
		return errors.New("commitsend: consumer.Run requires an inbox, a source and a handler")
	}
	config, err := config.withDefaults()
	if err != nil {
		return err
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	transactions, abort := context.WithCancel(context.WithoutCancel(ctx))
	defer abort()
	failure := make(chan error, 1)
	r := &runner[Tx]{
		Config:       config,
		inbox:        inbox,
		handler:      handler,
		scheduler:    newScheduler(running),
		running:      running,
		transactions: transactions,
		fail: func(err error) {
			select {
			case failure <- err:
			default:
			}
			stop()
		},
	}

	if r.persist(running, func() (store.Outcome, error) { return store.Check(running, inbox, r.Name) }) {
		session, err := source.Open(from, source.Settings{
			Consumer: r.Name, IDHeader: r.IDHeader, Logger: r.Logger, Submit: r.scheduler.submit,
		})
		if err != nil {
			return err
		}
		r.consume(session, abort)
	}
	select {
	case err := <-failure:
		return err
	default:
		return nil
	}
}

// consume runs the session and the workers until shutdown is complete.
func (r *runner[Tx]) consume(session source.Session, abort context.CancelFunc) {
	var tasks sync.WaitGroup
	for range r.Workers {
		tasks.Go(r.work)
	}
	tasks.Go(func() { r.reportProgress(session) })
	if r.InboxRetention > 0 {
		tasks.Go(r.pruneInbox)
	}
	session.Fetch(r.running)

	finished := make(chan struct{})
	go func() {
		tasks.Wait()
		close(finished)
	}()
	select {
	case <-finished:
	case <-time.After(r.ShutdownTimeout):
		r.Logger.Warn("shutdown timeout exceeded; cancelling the running handlers")
		abort()
	}
	closing, cancel := context.WithTimeout(context.WithoutCancel(r.running), closeTimeout)
	defer cancel()
	session.Close(closing)
	// Cancelled handlers get the remaining time to roll back. One that ignores its context is left.
	select {
	case <-finished:
	case <-closing.Done():
	}
}

func (r *runner[Tx]) reportProgress(session source.Session) {
	for source.Sleep(r.running, r.ProgressInterval) {
		ctx, cancel := context.WithTimeout(r.running, reportTimeout)
		err := store.Report(ctx, r.inbox, r.Name, r.Instance, r.scheduler.oldest(), session.Waiting())
		cancel()
		if err != nil && r.running.Err() == nil {
			r.Logger.Warn("cannot report progress", "error", err)
		}
	}
}

func (r *runner[Tx]) pruneInbox() {
	for {
		err := store.Prune(r.running, r.inbox, r.Name, r.InboxRetention)
		if err != nil && r.running.Err() == nil {
			r.Logger.Warn("cannot prune the inbox", "error", err)
		}
		if !source.Sleep(r.running, pruneInterval) {
			return
		}
	}
}
