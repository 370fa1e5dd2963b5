package kafka

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"commitsend/internal/source"
)

const (
	pollRecords    = 500
	commitInterval = 200 * time.Millisecond
	commitTimeout  = 5 * time.Second
)

type partitionID struct {
	topic  string
	number int32
}

func (id partitionID) asSet() map[string][]int32 {
	return map[string][]int32{id.topic: {id.number}}
}

type session struct {
	source.Settings
	client     *kgo.Client
	disconnect context.CancelFunc
	mu         sync.Mutex
	partitions map[partitionID]*partition
}

func open(settings source.Settings, opts []kgo.Opt) (source.Session, error) {
	connected, disconnect := context.WithCancel(context.Background())
	s := &session{Settings: settings, disconnect: disconnect, partitions: map[partitionID]*partition{}}
	required := []kgo.Opt{
		kgo.WithContext(connected),
		kgo.ConsumerGroup(settings.Consumer),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		// Committing past transaction markers lets the group's lag reach zero.
		kgo.KeepControlRecords(),
		kgo.DisableAutoCommit(),
		// Polled records are tracked before their partition can be revoked.
		kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsRevoked(s.onRevoked),
		kgo.OnPartitionsLost(s.onLost),
	}
	logging := []kgo.Opt{kgo.WithLogger(logger{settings.Logger})}
	var err error
	if s.client, err = kgo.NewClient(slices.Concat(logging, opts, required)...); err != nil {
		disconnect()
		return nil, fmt.Errorf("commitsend: invalid Kafka client options: %w", err)
	}
	return s, nil
}

func (s *session) Fetch(ctx context.Context) {
	var committer sync.WaitGroup
	defer committer.Wait()
	committer.Go(func() {
		for source.Sleep(ctx, commitInterval) {
			s.commit(ctx, s.client)
		}
	})

	for failures := 0; ctx.Err() == nil; {
		fetches := s.client.PollRecords(ctx, pollRecords)
		fetches.EachPartition(s.receive)
		s.client.AllowRebalance()
		if ctx.Err() != nil {
			return
		}
		fetches.EachError(func(topic string, number int32, err error) {
			s.Logger.Warn("cannot fetch from Kafka", "topic", topic, "partition", number, "error", err)
		})
		if fetches.Err() != nil && fetches.Empty() {
			failures++
			source.Sleep(ctx, source.OutageBackoff(failures))
		} else {
			failures = 0
		}
	}
}

func (s *session) receive(fetched kgo.FetchTopicPartition) {
	if len(fetched.Records) == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	id := partitionID{fetched.Topic, fetched.Partition}
	p := s.partitions[id]
	if p == nil {
		p = newPartition(fetched.Records[0].Offset)
		s.partitions[id] = p
	}
	p.end = fetched.LastStableOffset
	for _, record := range fetched.Records {
		if record.Attrs.IsControl() {
			p.pass(record)
			continue
		}
		size := sizeOf(record)
		entry := p.add(record, size)
		done := func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			p.finish(entry, size)
			if p.paused && p.hasRoom() {
				p.paused = false
				s.client.ResumeFetchPartitions(id.asSet())
			}
		}
		s.Submit(source.Delivery{Message: toMessage(record, s.IDHeader), Owned: p.owned, Done: done})
	}
	if !p.paused && p.isFull() {
		p.paused = true
		s.client.PauseFetchPartitions(id.asSet())
	}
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

	limited, cancel := context.WithTimeout(ctx, commitTimeout)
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
// its accept waits for them.
func (s *session) onRevoked(ctx context.Context, client *kgo.Client, revoked map[string][]int32) {
	if len(revoked) > 0 {
		s.commit(ctx, client)
		s.onLost(ctx, client, revoked)
	}
}

func (s *session) onLost(_ context.Context, client *kgo.Client, lost map[string][]int32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for topic, numbers := range lost {
		for _, number := range numbers {
			id := partitionID{topic, number}
			if p := s.partitions[id]; p != nil {
				p.revoke()
				p.paused = false
				delete(s.partitions, id)
			}
		}
	}
	// A pause would otherwise apply to the next assignment too.
	client.ResumeFetchPartitions(lost)
}

func (s *session) Waiting() *int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	var waiting int64
	for _, p := range s.partitions {
		waiting += p.waiting()
	}
	return &waiting
}

func (s *session) Close(ctx context.Context) {
	s.commit(ctx, s.client)
	if err := s.client.LeaveGroupContext(ctx); err != nil {
		s.Logger.Warn("cannot leave the Kafka group", "error", err)
	}
	s.disconnect()
	s.client.Close()
}

// logger forwards franz-go's warnings. It reports an unreachable broker in no other way.
type logger struct{ to *slog.Logger }

func (logger) Level() kgo.LogLevel { return kgo.LogLevelWarn }

func (l logger) Log(_ kgo.LogLevel, message string, fields ...any) {
	l.to.Warn("kafka: "+message, fields...)
}
