package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"commitsend/internal/source"
	"commitsend/internal/store"
)

// closeTimeout limits each step of a shutdown that follows the handlers.
const closeTimeout = 5 * time.Second

// mode is the kind of a consumer's handler.
type mode struct{ batches, withoutTransaction bool }

func run[Tx any](
	ctx context.Context, inbox *Inbox[Tx], from *Source, config Config, m mode, handler BatchHandler[any],
) (err error) {
	defer func() { logEnd(ctx, config, err) }()
	if config.Health != nil {
		config.Health.reset()
		defer config.Health.stopped.Store(true)
	}
	if inbox == nil || handler == nil {
		return errors.New("commitsend: a consumer requires an inbox and a handler")
	}
	pool, choseOnUnknownType := store.PoolOf(inbox), config.OnUnknownType != ""
	if config, err = config.withDefaults(pool); err != nil {
		return err
	}
	hasBroker, err := source.HasBroker(from, config.Name)
	if err != nil {
		return err
	}
	s := newState(ctx, config, m, hasBroker)
	defer s.stop()
	defer s.disconnect()
	s.handler, s.choseOnUnknownType = handler, choseOnUnknownType
	s.subscriber = s.newSubscriber()
	s.Listen = cmp.Or[Listen](s.Listen, inbox)
	s.activity.source, s.activity.topics = source.Describe(from)
	s.handlerTx = func(ctx context.Context, native any) any { return store.HandlerTx(ctx, inbox, native) }
	if pool != nil {
		s.checkPoolSize(pool)
		go s.watchPool(pool)
	}

	policy := store.Policy{
		Name: s.Name, Instance: s.Instance, MaxAttempts: s.MaxAttempts, MaxPending: s.MaxPending,
		BlockKey: s.OnDead == BlockKey, NeedsLeases: m.withoutTransaction,
		HeartbeatInterval: min(s.ReportInterval, maxHeartbeatInterval), FreeConnection: s.subscriber.GiveWay,
	}
	open := func() (err error) {
		s.store, err = store.Open(s.running, inbox, policy)
		return err
	}
	if s.retryUntilDone(open) {
		defer s.store.Close()
		if s.check() && s.retryUntilDone(s.openQueue) {
			s.consume(from)
		}
	}
	if failure := s.failure.Load(); failure != nil {
		return *failure
	}
	return nil
}

func logEnd(ctx context.Context, config Config, err error) {
	logger := cmp.Or(config.Logger, slog.Default())
	if err != nil {
		logger.Error(fmt.Sprintf("consumer %q stopped after an error", config.Name), "error", err)
	} else {
		logger.Info(fmt.Sprintf("consumer %q stopped after a shutdown", config.Name), "cause", context.Cause(ctx))
	}
}

// consume runs the session and the workers until shutdown is complete.
func (s *state) consume(from *Source) {
	// Even a start that shutdown has cancelled may have been stored.
	defer s.signOff()
	if !s.retryUntilDone(s.reportStart) {
		return
	}
	session, err := source.Open(from, source.Settings{
		Consumer: s.Name, IDHeader: s.IDHeader, Logger: s.Logger, MaxPending: s.MaxPending,
		Workers: s.Workers, Starved: s.scheduler.isStarved,
		Submit: s.submit, Check: s.check, Connected: s.Health.setConnected, Lost: s.reportLoss,
		StartsAt: s.activity.startsAt, Missing: s.Health.topicMissing.Store,
	})
	if err != nil {
		s.fail(err)
		return
	}
	finished := s.startTasks(session)
	session.Fetch(s.running)

	select {
	case <-finished:
	case <-time.After(s.ShutdownTimeout):
		s.Logger.Warn("shutdown timeout exceeded; cancelling the running handlers")
		s.abort(ErrShutdown)
	}
	// The workers end the cancelled transactions, and complete what has finished.
	select {
	case <-finished:
	case <-time.After(closeTimeout):
	}
	closing, cancel := context.WithTimeout(s.connected, closeTimeout)
	defer cancel()
	session.Close(closing)
}

// startTasks returns a channel that is closed when all have ended.
func (s *state) startTasks(session source.Session) <-chan struct{} {
	var workers, tasks sync.WaitGroup
	for range s.Workers {
		workers.Go(s.work)
	}
	working, stopWorking := context.WithCancel(s.transactions)
	tasks.Go(func() { s.readQueue(working) })
	tasks.Go(func() { s.report(session) })
	tasks.Go(func() { s.reportStopping(working) })
	if s.InboxRetention > 0 {
		tasks.Go(s.pruneInbox)
	}
	finished := make(chan struct{})
	go func() {
		workers.Wait()
		stopWorking()
		tasks.Wait()
		close(finished)
	}()
	return finished
}

func (s *state) submit(deliveries ...source.Delivery) {
	jobs := make([]*job, len(deliveries))
	for i, d := range deliveries {
		j := &job{owned: d.Owned, acknowledge: d.Done, positional: d.Positional, limit: s.BatchSize}
		j.Message, j.Created, j.startBy = d.Message, d.Message.Time, d.StartBy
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
	s.scheduler.submit(jobs, time.Time{})
}
