package consumer

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"commitsend/internal/store"
)

// The limits of a report.
const (
	maxReportedTypes  = 100
	maxReportedOldest = 3
	maxTopicBytes     = 255
)

// activity is what a process reports to inbox_run_report, and the last response.
type activity struct {
	source string
	topics []string

	mu sync.Mutex
	// from is where a new consumer starts, once its session has said so.
	from string
	// running has each handler by its first job.
	running  map[*job]runningHandler
	types    map[typeKey]typeTotals
	response store.Response
}

type runningHandler struct {
	eventType string
	began     time.Time
}

type typeKey struct{ topic, name string }

type typeTotals struct {
	applied, failed int64
	total, longest  time.Duration
}

func (a *activity) startsAt(from string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.from = from
}

// start notes a running handler. end divides its time among the jobs.
func (a *activity) start(jobs []*job) (end func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	began := time.Now()
	a.running[jobs[0]] = runningHandler{store.ReportedType(jobs[0].Message), began}
	return func() {
		each := time.Since(began) / time.Duration(len(jobs))
		for _, j := range jobs {
			j.spent = each
		}
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.running, jobs[0])
	}
}

// count adds a job that was applied, or has failed alone.
func (a *activity) count(j *job, applied bool) {
	key := typeKey{store.Truncate(j.Message.Topic, maxTopicBytes), store.ReportedType(j.Message)}
	a.mu.Lock()
	defer a.mu.Unlock()
	t, known := a.types[key]
	if !known && len(a.types) >= maxReportedTypes {
		return
	}
	if applied {
		t.applied++
	} else {
		t.failed++
	}
	t.total, t.longest = t.total+j.spent, max(t.longest, j.spent)
	a.types[key] = t
}

func (a *activity) report(workers int) *store.Report {
	a.mu.Lock()
	defer a.mu.Unlock()
	running, types := []store.RunningMessage{}, []store.TypeCounts{}
	for j, handler := range a.running {
		running = append(running, store.RunningMessage{
			ID: j.Message.ID, Type: handler.eventType, Millis: time.Since(handler.began).Milliseconds(),
		})
	}
	for key, t := range a.types {
		types = append(types, store.TypeCounts{
			Topic: key.topic, Type: key.name, Applied: t.applied, Failed: t.failed,
			TotalMillis: t.total.Milliseconds(), MaxMillis: t.longest.Milliseconds(),
		})
	}
	slices.SortFunc(running, func(x, y store.RunningMessage) int { return cmp.Compare(y.Millis, x.Millis) })
	// A report that is too long keeps the first types.
	slices.SortFunc(types, func(x, y store.TypeCounts) int {
		return cmp.Compare(y.Applied+y.Failed, x.Applied+x.Failed)
	})
	return &store.Report{
		Source: a.source, Topics: a.topics, Workers: workers, Sequence: a.response.Sequence, Types: types,
		Start: a.from, Running: len(running), Oldest: running[:min(len(running), maxReportedOldest)],
	}
}

// receive keeps a response, and returns the one before.
func (a *activity) receive(response store.Response) (previous store.Response) {
	a.mu.Lock()
	defer a.mu.Unlock()
	previous, a.response = a.response, response
	return previous
}

func (a *activity) isPaused() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.response.Paused
}
