package kafka

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// subscription records what a session asks of its client.
type subscription struct{ calls []string }

func (s *subscription) note(call string, topics []string) []string {
	for _, topic := range topics {
		s.calls = append(s.calls, call+" "+topic)
	}
	return nil
}

func (s *subscription) AddConsumeTopics(topics ...string)          { s.note("add", topics) }
func (s *subscription) PurgeTopicsFromClient(topics ...string)     { s.note("purge", topics) }
func (s *subscription) PauseFetchTopics(topics ...string) []string { return s.note("pause", topics) }
func (s *subscription) ResumeFetchTopics(topics ...string)         { s.note("resume", topics) }

var firstPartition = map[string][]int32{"t": {0}}

func (f *fakeSession) startOffset(t *testing.T, committed int64) int64 {
	offsets, err := f.onOffsets(t.Context(), map[string]map[int32]kgo.Offset{"t": {0: kgo.NewOffset().At(committed)}})
	equal(t, err, nil)
	return offsets["t"][0].EpochOffset().Offset
}

func TestRebalanceCancelsOnlyWhatItDoesNotReturn(t *testing.T) {
	s := newFakeSession(t)
	s.fetch(0, 10, 3)
	owned := s.deliveries[0].Owned
	s.onRevoked(t.Context(), nil, firstPartition)
	s.onAssigned(t.Context(), nil, firstPartition)
	equal(t, []any{owned.Err(), s.startOffset(t, 10)}, []any{nil, int64(13)})

	s.onRevoked(t.Context(), nil, firstPartition)
	s.onAssigned(t.Context(), nil, nil)
	equal(t, []any{owned.Err() != nil, s.room()}, []any{true, 8})
}

func TestRecreatedTopicIsReadFromItsBeginningAfterARebalance(t *testing.T) {
	s, client, missing := newFakeSession(t), new(subscription), false
	s.subscriber, s.Missing = client, func(is bool) { missing = is }
	describe := func(d description) { s.applyTopics(map[string]description{"t": d}, time.Now()) }
	s.fetch(0, 10, 1)
	describe(description{id: [16]byte{1}})
	// One broker's doubt changes nothing.
	describe(description{err: kerr.UnknownTopicOrPartition})
	describe(description{id: [16]byte{1}})
	equal(t, []any{len(client.calls), missing}, []any{0, false})

	describe(description{id: [16]byte{2}})
	describe(description{id: [16]byte{2}})
	equal(t, []any{client.calls, missing}, []any{[]string{"purge t"}, true})
	s.onRevoked(t.Context(), nil, firstPartition)
	s.onAssigned(t.Context(), nil, nil)
	describe(description{id: [16]byte{2}})
	equal(t, []any{client.calls, missing}, []any{[]string{"purge t", "add t"}, false})
	s.onAssigned(t.Context(), nil, firstPartition)
	equal(t, s.startOffset(t, 11), beginning.EpochOffset().Offset)

	// The deleted topic's record still runs.
	equal(t, s.deliveries[0].Owned.Err(), nil)
	s.deliveries[0].Done()
	equal(t, s.room(), 8)
}

func TestForbiddenTopicIsNamedOnceAndTriedAgain(t *testing.T) {
	s, client, missing := newFakeSession(t), new(subscription), false
	var log strings.Builder
	s.subscriber, s.Missing = client, func(is bool) { missing = is }
	s.Logger = slog.New(slog.NewTextHandler(&log, nil))
	denied := kgo.Fetches{{Topics: []kgo.FetchTopic{
		{Topic: "t", Partitions: []kgo.FetchPartition{{Err: kerr.TopicAuthorizationFailed}}},
	}}}
	for range 2 {
		equal(t, s.reportErrors(denied), false)
		s.applyTopics(nil, time.Now().Add(deniedPause))
	}
	equal(t, client.calls, []string{"pause t", "resume t", "pause t", "resume t"})
	equal(t, []any{strings.Count(log.String(), "topic=t"), missing}, []any{1, true})
	s.applyTopics(nil, time.Now().Add(deniedExpiry))
	equal(t, missing, false)
}
