package consumer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"commitsend/internal/metrichook"
	"commitsend/internal/source"
	"commitsend/internal/store"
)

const (
	// The database takes a process for crashed after three intervals without a heartbeat, and an
	// older schema after a minute.
	maxHeartbeatInterval = 20 * time.Second
	pruneInterval        = time.Hour
	// A paused consumer learns of a resume from its heartbeats.
	pausedInterval = time.Second
)

func (s *state) reportStart() error {
	return s.heartbeat(s.running, "start", nil)
}

func (s *state) report(session source.Session) {
	reported := time.Now()
	var unreadableSince time.Time
	for s.reportNow.wait(s.running, s.heartbeatInterval()) && s.awaitDatabase() {
		event := "alive"
		var backlog *store.Backlog
		if s.Health.fetched.Load() {
			oldest, progressed := s.scheduler.progress()
			if progressed || s.activity.isPaused() {
				event = "progress"
			}
			// Without its broker it has no message in memory, and must not look as if it had caught up.
			if !s.Health.cannotRead() {
				unreadableSince = time.Time{}
			} else if unreadableSince.IsZero() {
				unreadableSince = time.Now()
			}
			if oldest.IsZero() {
				oldest = unreadableSince
			}
			if time.Since(reported) >= s.ReportInterval {
				reported = time.Now()
				backlog = &store.Backlog{Since: oldest, Messages: session.Waiting()}
			}
		}
		// A heartbeat that shutdown cancelled could still commit, after the event stop.
		if err := s.heartbeat(s.transactions, event, backlog); err != nil {
			s.maintenanceFailed("cannot report progress", err)
		}
	}
}

func (s *state) heartbeatInterval() time.Duration {
	if s.activity.isPaused() {
		return min(s.store.HeartbeatInterval, pausedInterval)
	}
	return s.store.HeartbeatInterval
}

// reportStopping announces a shutdown, so that a kill during it does not count as a crash. working
// ends with the last worker, and signOff then logs an error that persists.
func (s *state) reportStopping(working context.Context) {
	<-s.running.Done()
	for failures := 1; working.Err() == nil && s.heartbeat(s.transactions, "stopping", nil) != nil; failures++ {
		source.Sleep(working, source.OutageBackoff(failures))
	}
}

// signOff records the shutdown, so that the next start does not take it for a crash. It also
// releases the lanes.
func (s *state) signOff() {
	ctx, cancel := context.WithTimeout(s.connected, closeTimeout)
	defer cancel()
	if err := s.heartbeat(ctx, "stop", nil); err != nil {
		s.Logger.Warn("cannot report the shutdown", "error", err)
		return
	}
	if _, err := s.store.FetchLanes(ctx, "", 0, 1); err != nil {
		s.Logger.Warn("cannot release the queue's keys", "error", err)
	}
}

func (s *state) heartbeat(ctx context.Context, event string, backlog *store.Backlog) error {
	lost := s.lost.Swap(0)
	careful, response, err := s.store.Heartbeat(ctx, event, lost, backlog, s.activity.report(s.Workers))
	if errors.Is(err, store.ErrReportRejected) {
		s.warnRarely("cannot report the handlers' activity", "error", err)
	} else if err != nil {
		s.lost.Add(lost)
		return err
	}
	s.careful.Store(careful)
	if response != nil {
		s.logChanges(s.activity.receive(*response), *response)
	}
	return nil
}

func (s *state) logChanges(before, now store.Response) {
	for _, warning := range now.Warnings {
		if !slices.Contains(before.Warnings, warning) {
			// It can quote a broker's topic, and slog's default handler escapes only attributes.
			s.Logger.Warn(strings.Join(strings.FieldsFunc(warning, unicode.IsControl), " "))
		}
	}
	if now.Paused && !before.Paused {
		s.Logger.Warn(fmt.Sprintf("consumer %q is paused. Hint: run `outbox resume` with its name", s.Name))
	} else if before.Paused && !now.Paused {
		s.Logger.Info(fmt.Sprintf("consumer %q is resumed", s.Name))
		s.pollNow()
	}
}

func (s *state) reportLoss(offsets int64) {
	s.metrics.Count(metrichook.OffsetsLost, offsets)
	s.lost.Add(offsets)
	s.reportNow.set()
}

func (s *state) pruneInbox() {
	for s.awaitDatabase() {
		if err := s.store.Prune(s.running, s.InboxRetention); err != nil {
			s.maintenanceFailed("cannot prune the inbox", err)
		}
		source.Sleep(s.running, pruneInterval)
	}
}

func (s *state) maintenanceFailed(message string, err error) {
	if s.running.Err() == nil && s.probe(s.running) {
		s.Logger.Warn(message, "error", err)
	}
}
