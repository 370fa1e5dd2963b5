package kafka

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"commitsend/internal/source"
)

const (
	firstWatchInterval = 250 * time.Millisecond
	watchInterval      = 3 * time.Second
	// A position can stay before the end without a record to read, as with kgo.ConsumeStartOffset.
	maxIdleWatches = 20

	// These are the timestamps of a ListOffsets request.
	latest   = -1
	earliest = -2
)

// watch asks Kafka for the partitions' offsets while a poll waits. franz-go hides empty fetches,
// outages and offset resets, so an idle consumer learns of them only here.
func (s *session) watch(ctx context.Context) {
	interval, idle := firstWatchInterval, 0
	for source.Sleep(ctx, interval) {
		poll := s.polls.Load()
		s.mu.Lock()
		partitions, joined := maps.Clone(s.partitions), s.joined
		s.mu.Unlock()
		if poll%2 == 0 {
			continue
		}
		starts, ends, err := s.listBounds(ctx, partitions)
		switch {
		case ctx.Err() != nil:
		case s.polls.Load() != poll:
			interval = watchInterval
		case err != nil:
			s.Logger.Warn("cannot list Kafka offsets", "error", err)
			s.Connected(false)
			interval = watchInterval
		case joined:
			if idle++; s.applyBounds(partitions, starts, ends) || idle >= maxIdleWatches {
				s.Connected(true)
				interval = watchInterval
			}
		}
	}
}

// applyBounds reports deleted records, and returns whether there is nothing to read.
func (s *session) applyBounds(partitions map[partitionID]*partition, starts, ends map[partitionID]int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	caughtUp := true
	for id, p := range partitions {
		if p.owned.Err() == nil {
			s.skipDeleted(id, p, starts[id])
			p.end = ends[id]
			caughtUp = caughtUp && max(p.next.Offset, starts[id]) >= p.end
		}
	}
	return caughtUp
}

func (s *session) listBounds(
	ctx context.Context, partitions map[partitionID]*partition,
) (starts, ends map[partitionID]int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if len(partitions) == 0 {
		return nil, nil, s.client.Ping(ctx)
	}
	if starts, err = s.listOffsets(ctx, partitions, earliest); err == nil {
		ends, err = s.listOffsets(ctx, partitions, latest)
	}
	return starts, ends, err
}

func (s *session) listOffsets(
	ctx context.Context, partitions map[partitionID]*partition, timestamp int64,
) (map[partitionID]int64, error) {
	topics := map[string][]kmsg.ListOffsetsRequestTopicPartition{}
	for id := range partitions {
		one := kmsg.NewListOffsetsRequestTopicPartition()
		one.Partition, one.Timestamp = id.number, timestamp
		topics[id.topic] = append(topics[id.topic], one)
	}
	const readCommitted = 1
	request := kmsg.NewPtrListOffsetsRequest()
	request.IsolationLevel = readCommitted
	for name, listed := range topics {
		request.Topics = append(request.Topics, kmsg.ListOffsetsRequestTopic{Topic: name, Partitions: listed})
	}
	offsets := map[partitionID]int64{}
	var failure error
	// watchTopics reports a topic's trouble.
	fail := func(err error) {
		if !isTopicError(err) {
			failure = errors.Join(failure, err)
		}
	}
	for _, shard := range s.client.RequestSharded(ctx, request) {
		if shard.Err != nil {
			fail(shard.Err)
			continue
		}
		for _, topic := range shard.Resp.(*kmsg.ListOffsetsResponse).Topics {
			for _, result := range topic.Partitions {
				if err := kerr.ErrorForCode(result.ErrorCode); err != nil {
					fail(err)
				} else {
					offsets[partitionID{topic.Topic, result.Partition}] = result.Offset
				}
			}
		}
	}
	return offsets, failure
}
