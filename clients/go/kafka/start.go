package kafka

import (
	"cmp"
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"commitsend/internal/source"
)

// A commit that was meant for a deleted topic can reach its successor. The group's offsets are
// ignored for this long after that was found, and the inbox skips what is then read twice.
const staleOffsetsPeriod = time.Minute

var beginning = kgo.NewOffset().AtStart()

// startOf returns where a group without offsets starts, or "" if that is neither end of the topic.
func startOf(client *kgo.Client) string {
	switch client.OptValue(kgo.ConsumeStartOffset) {
	case beginning:
		return "beginning"
	case kgo.NewOffset().AtEnd():
		return "now"
	}
	return ""
}

// onOffsets chooses where each newly assigned partition starts.
func (s *session) onOffsets(
	ctx context.Context, offsets map[string]map[int32]kgo.Offset,
) (map[string]map[int32]kgo.Offset, error) {
	for topic, numbers := range offsets {
		// An error would make the client give up its other partitions too.
		for failures := 1; s.needsStart(numbers); failures++ {
			err := s.resolveNow(ctx, topic, numbers)
			if err == nil || isTopicError(err) {
				break
			}
			if ctx.Err() == nil {
				s.Logger.Warn("cannot find where the Kafka group starts", "topic", topic, "error", err)
			}
			if !source.Sleep(ctx, source.OutageBackoff(failures)) {
				return nil, ctx.Err()
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for topic, numbers := range offsets {
		for number, offset := range numbers {
			switch p, at := s.partitions[partitionID{topic, number}], offset.EpochOffset().Offset; {
			case p == nil:
			case p.returned && p.next.Offset != unknown:
				// Its earlier records are still in memory.
				numbers[number] = kgo.NewOffset().At(p.next.Offset).WithEpoch(p.next.Epoch)
			case time.Since(s.topic(topic).recreatedAt) < staleOffsetsPeriod:
				numbers[number] = beginning
			case p.next.Offset == unknown && at >= 0:
				p.startAt(at)
			}
		}
	}
	return offsets, nil
}

// needsStart reports whether the client would start one of these partitions at its end.
func (s *session) needsStart(numbers map[int32]kgo.Offset) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, offset := range numbers {
		if s.startsNow && offset.EpochOffset().Offset < 0 {
			return true
		}
	}
	return false
}

// resolveNow replaces the start "now". It applies only when the group first reads a topic, and the
// group then commits the end of every partition. So a partition without an offset was added later.
func (s *session) resolveNow(ctx context.Context, topic string, numbers map[int32]kgo.Offset) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	committed, err := s.fetchCommitted(ctx, topic)
	if err == nil && len(committed) == 0 && !s.isLate(topic) {
		committed, err = s.commitEnds(ctx, topic)
	}
	if err != nil {
		return err
	}
	for number, offset := range numbers {
		if offset.EpochOffset().Offset >= 0 {
			continue
		}
		if at, found := committed[number]; found {
			numbers[number] = kgo.NewOffset().At(at.Offset)
		} else {
			numbers[number] = beginning
			s.Logger.Info("a Kafka partition is new to the group, and is read from its beginning",
				"topic", topic, "partition", number)
		}
	}
	return nil
}

// fetchCommitted returns the group's offsets in a topic, including those of other members.
func (s *session) fetchCommitted(ctx context.Context, topic string) (map[int32]kgo.EpochOffset, error) {
	request := kmsg.NewPtrOffsetFetchRequest()
	request.Group = s.Consumer
	response, err := request.RequestWith(ctx, s.client)
	if err != nil {
		return nil, err
	}
	committed, err := map[int32]kgo.EpochOffset{}, kerr.ErrorForCode(response.ErrorCode)
	for _, listed := range response.Topics {
		if listed.Topic != topic {
			continue
		}
		for _, p := range listed.Partitions {
			if err = cmp.Or(err, kerr.ErrorForCode(p.ErrorCode)); p.Offset >= 0 {
				committed[p.Partition] = kgo.EpochOffset{Epoch: -1, Offset: p.Offset}
			}
		}
	}
	return committed, err
}

func (s *session) commitEnds(ctx context.Context, topic string) (map[int32]kgo.EpochOffset, error) {
	described, err := s.describe(ctx, []string{topic})
	if err = cmp.Or(err, described[topic].err); err != nil {
		return nil, err
	}
	partitions := map[partitionID]*partition{}
	for number := range int32(described[topic].partitions) {
		partitions[partitionID{topic, number}] = nil
	}
	listed, err := s.listOffsets(ctx, partitions, latest)
	if err != nil {
		return nil, err
	}
	if len(listed) < len(partitions) {
		// The broker that leads a new partition may not know it yet.
		return nil, kerr.LeaderNotAvailable
	}
	ends := map[int32]kgo.EpochOffset{}
	for id, end := range listed {
		ends[id.number] = kgo.EpochOffset{Epoch: -1, Offset: end}
	}
	return ends, commitOffsets(ctx, s.client, map[string]map[int32]kgo.EpochOffset{topic: ends})
}
