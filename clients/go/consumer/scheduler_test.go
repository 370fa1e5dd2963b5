package consumer

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
)

// queued returns a job from the queue for each letter, which is its lane.
func queued(lanes string, limit, suspectLimit int) (jobs []*job) {
	for _, name := range lanes {
		j := &job{owned: context.Background(), limit: limit, suspectLimit: suspectLimit}
		j.Deferred, j.Message.ID, j.Reference = true, uuid.New(), strings.Repeat("0", 64)+string(name)
		jobs = append(jobs, j)
	}
	return jobs
}

// take expects the next batch, and finishes its jobs without releasing it.
func take(t *testing.T, s *scheduler, want string) *batch {
	t.Helper()
	equal(t, s.turn() >= 0, true)
	b, got := s.next(), ""
	for _, run := range b.runs {
		for _, j := range run.jobs {
			got += j.Lane()
			j.finish()
		}
	}
	equal(t, got, want)
	return b
}

func TestSuspectsShareTheirLimitAndLeaveOtherBatchesWhole(t *testing.T) {
	s := newScheduler(t.Context(), newWindow(4, 8, false))
	s.submit(queued("x", 8, 0), time.Time{})
	s.submit(queued("abc", 8, 2), time.Time{})
	s.submit(queued("yyz", 8, 0), time.Time{})
	take(t, s, "xyyz")
	suspects := take(t, s, "ab")
	equal(t, s.demand().urgency, starved)
	s.release(suspects, 0)
	take(t, s, "c")
}

func TestJobThatRunsAloneExcludesAllOthers(t *testing.T) {
	s, jobs := newScheduler(t.Context(), newWindow(4, 1, false)), queued("abc", 1, 0)
	jobs[2].Alone = true
	s.submit(jobs[:1], time.Time{})
	running := take(t, s, "a")
	s.submit(jobs[1:], time.Time{})
	for _, next := range []string{"c", "b"} {
		equal(t, []int{s.turn(), s.demand().rows}, []int{-1, 0})
		s.release(running, 0)
		running = take(t, s, next)
	}
}

func TestOverdueJobsAreGivenBackUnlessTheyMadeProgress(t *testing.T) {
	s, jobs := newScheduler(t.Context(), newWindow(1, 1, false)), queued("aabcc", 1, 0)
	s.window.observe(time.Millisecond)
	split(jobs[3:4])
	startBy := time.Now().Add(-time.Second)
	s.submit(jobs, startBy)
	running := take(t, s, "a")
	equal(t, s.giveBack(startBy), false)
	equal(t, s.giveBack(time.Now()), true)
	s.release(running, 0)
	equal(t, []any{s.heldLanes(), len(s.deferred), s.window.turns()}, []any{"c", 1, 1})
}

func TestShutdownHoldsOnlyRunningLanes(t *testing.T) {
	running, stop := context.WithCancel(t.Context())
	s := newScheduler(running, newWindow(1, 1, false))
	s.submit(queued("ab", 1, 0), time.Time{})
	take(t, s, "a")
	stop()
	equal(t, s.heldLanes(), "a")
}

func TestLateRenewalDoesNotReviveALease(t *testing.T) {
	var l lease
	lost := l.renew(time.Now().Add(-leaseDuration))
	current := l.renew(time.Now().Add(time.Hour))
	<-lost.Done()
	equal(t, l.renew(time.Now().Add(time.Hour)) == current, true)
	equal(t, current.Err(), nil)
}
