package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// onAssigned follows every rebalance, and shows which of the revoked partitions are lost.
func (s *session) onAssigned(_ context.Context, _ *kgo.Client, assigned map[string][]int32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.joined = true
	for topic, numbers := range assigned {
		for _, number := range numbers {
			p := s.partition(partitionID{topic, number})
			p.returned, p.suspended = p.suspended, false
		}
	}
	s.dropSuspended()
}

// onRevoked cancels nothing, because an eager strategy revokes every partition and then returns
// most. Nor does it wait for running transactions. The next owner starts at their messages, and its
// claim waits for them.
func (s *session) onRevoked(ctx context.Context, client *kgo.Client, revoked map[string][]int32) {
	if len(revoked) > 0 {
		s.commit(ctx, client)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.suspend(revoked)
	}
}

func (s *session) onLost(_ context.Context, _ *kgo.Client, lost map[string][]int32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.suspend(lost)
	s.dropSuspended()
}

func (s *session) suspend(partitions map[string][]int32) {
	for topic, numbers := range partitions {
		for _, number := range numbers {
			if p := s.partitions[partitionID{topic, number}]; p != nil {
				p.suspended = true
			}
		}
	}
}

func (s *session) dropSuspended() {
	for id, p := range s.partitions {
		if !p.suspended {
			continue
		}
		// The client would keep a pause for the partition's next assignment.
		s.resume(id, p)
		// No other process can get a deleted topic's records, so those in memory still run.
		if !p.deleted {
			p.revoke()
			s.active.add(-p.unfinished.Len(), -p.bytes)
		}
		s.offerRoom()
		delete(s.partitions, id)
	}
}

// commit stores the positions that have moved. A failed commit is repeated by the next call.
func (s *session) commit(ctx context.Context, client *kgo.Client) {
	offsets := map[string]map[int32]kgo.EpochOffset{}
	moved := map[partitionID]*partition{}
	s.mu.Lock()
	for id, p := range s.partitions {
		if position := p.committable(); position != p.committed && !p.suspended && !p.retired {
			if offsets[id.topic] == nil {
				offsets[id.topic] = map[int32]kgo.EpochOffset{}
			}
			offsets[id.topic][id.number], moved[id] = position, p
		}
	}
	s.mu.Unlock()
	if len(moved) == 0 {
		return
	}
	if err := commitOffsets(ctx, client, offsets); err != nil {
		// watchTopics reports a topic's trouble.
		if ctx.Err() == nil && !isTopicError(err) {
			s.Logger.Warn("cannot commit Kafka offsets", "error", err)
		}
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, p := range moved {
		p.committed = offsets[id.topic][id.number]
	}
}

func commitOffsets(
	ctx context.Context, client *kgo.Client, offsets map[string]map[int32]kgo.EpochOffset,
) (failure error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	client.CommitOffsetsSync(ctx, offsets, func(
		_ *kgo.Client, _ *kmsg.OffsetCommitRequest, response *kmsg.OffsetCommitResponse, err error,
	) {
		if failure = err; err != nil {
			return
		}
		for _, topic := range response.Topics {
			for _, result := range topic.Partitions {
				if err := kerr.ErrorForCode(result.ErrorCode); err != nil {
					failure = err
				}
			}
		}
	})
	return failure
}
