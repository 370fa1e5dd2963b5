package consumer

import (
	"context"
	"time"

	"commitsend/internal/metrichook"
	"commitsend/internal/source"
	"commitsend/internal/store"
)

const (
	// The database takes a process for crashed after a minute without a heartbeat.
	maxHeartbeatInterval = 20 * time.Second
	pruneInterval        = time.Hour
)

func (r *runner) announce() error {
	return r.heartbeat(r.running, "start", nil)
}

func (r *runner) report(session source.Session) {
	reported := time.Now()
	for r.reportNow.wait(r.running, min(r.ReportInterval, maxHeartbeatInterval)) && r.awaitDatabase() {
		event := "alive"
		var backlog *store.Backlog
		if r.Health.fetched.Load() {
			oldest, progressed := r.scheduler.progress()
			if progressed {
				event = "progress"
			}
			if time.Since(reported) >= r.ReportInterval {
				reported = time.Now()
				backlog = &store.Backlog{Since: oldest, Messages: session.Waiting()}
			}
		}
		// A heartbeat that shutdown cancelled could still commit, after the event stop.
		if err := r.heartbeat(r.transactions, event, backlog); err != nil {
			r.upkeepFailed("cannot report progress", err)
		}
	}
}

// sayStop records the shutdown, so that the next start does not take it for a crash. It also
// releases the lanes.
func (r *runner) sayStop() {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.running), closeTimeout)
	defer cancel()
	if err := r.heartbeat(ctx, "stop", nil); err != nil {
		r.Logger.Warn("cannot report the shutdown", "error", err)
		return
	}
	r.releaseLanes(ctx)
}

func (r *runner) heartbeat(ctx context.Context, event string, backlog *store.Backlog) error {
	lost := r.lost.Swap(0)
	careful, err := r.store.Heartbeat(ctx, event, lost, backlog)
	if err != nil {
		r.lost.Add(lost)
		return err
	}
	r.careful.Store(careful)
	return nil
}

func (r *runner) noteLost(offsets int64) {
	r.metrics.Count(metrichook.OffsetsLost, offsets)
	r.lost.Add(offsets)
	r.reportNow.send()
}

func (r *runner) pruneInbox() {
	for r.awaitDatabase() {
		if err := r.store.Prune(r.running, r.InboxRetention); err != nil {
			r.upkeepFailed("cannot prune the inbox", err)
		}
		source.Sleep(r.running, pruneInterval)
	}
}

func (r *runner) upkeepFailed(message string, err error) {
	if r.running.Err() == nil && r.probe(r.running) {
		r.Logger.Warn(message, "error", err)
	}
}
