package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func (s *session) onAssigned(_ context.Context, _ *kgo.Client, assigned map[string][]int32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.joined = true
	for topic, numbers := range assigned {
		for _, number := range numbers {
			s.partition(partitionID{topic, number})
		}
	}
}

// onOffsets notes the group's committed offsets, and leaves them unchanged.
func (s *session) onOffsets(
	_ context.Context, offsets map[string]map[int32]kgo.Offset,
) (map[string]map[int32]kgo.Offset, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for topic, numbers := range offsets {
		for number, offset := range numbers {
			p, at := s.partitions[partitionID{topic, number}], offset.EpochOffset().Offset
			if p != nil && p.next.Offset == unknown && at >= 0 {
				p.startAt(at)
			}
		}
	}
	return offsets, nil
}

// commit stores the positions that have moved. A failed commit is repeated by the next call.
func (s *session) commit(ctx context.Context, client *kgo.Client) {
	offsets := map[string]map[int32]kgo.EpochOffset{}
	moved := map[partitionID]*partition{}
	s.mu.Lock()
	for id, p := range s.partitions {
		if position := p.committable(); position != p.committed {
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

	limited, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var failure error
	client.CommitOffsetsSync(limited, offsets, func(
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
	if failure != nil {
		if ctx.Err() == nil {
			s.Logger.Warn("cannot commit Kafka offsets", "error", failure)
		}
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, p := range moved {
		p.committed = offsets[id.topic][id.number]
	}
}

// onRevoked does not wait for running transactions. The next owner starts at their messages, and
// its claim waits for them.
func (s *session) onRevoked(ctx context.Context, client *kgo.Client, revoked map[string][]int32) {
	if len(revoked) > 0 {
		s.commit(ctx, client)
		s.onLost(ctx, client, revoked)
	}
}

func (s *session) onLost(_ context.Context, _ *kgo.Client, lost map[string][]int32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for topic, numbers := range lost {
		for _, number := range numbers {
			id := partitionID{topic, number}
			if p := s.partitions[id]; p != nil {
				p.revoke()
				// The client would keep a pause for the partition's next assignment.
				s.resume(id, p)
				s.active.add(-p.unfinished.Len(), -p.bytes)
				s.offerRoom()
				delete(s.partitions, id)
			}
		}
	}
}
