package kafka

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"commitsend/internal/source"
)

const (
	commitInterval = 200 * time.Millisecond
	requestTimeout = 5 * time.Second
	// metadataMaxAge bounds the time to discover a new partition. franz-go rejects it beside a longer
	// kgo.MetadataMinAge, which then gets slowMetadataMaxAge.
	metadataMaxAge     = 10 * time.Second
	slowMetadataMaxAge = 30 * time.Second
)

type partitionID struct {
	topic  string
	number int32
}

type session struct {
	source.Settings
	client     *kgo.Client
	pauser     pauser
	subscriber subscriber
	// names are the configured topics or patterns.
	names      []string
	disconnect context.CancelFunc
	// roomy is signalled when fetching may continue.
	roomy chan struct{}
	// polls is odd while a poll waits, which means that the client has no records in its buffer.
	polls atomic.Int64

	mu         sync.Mutex
	partitions map[partitionID]*partition
	topics     map[string]*topic
	// listedAll means that topics has every topic that existed at the session's start.
	listedAll bool
	startsNow bool
	joined    bool
	// active and paused are the sums of the unfinished records in those partitions.
	active, paused load
	// finished counts the active partitions' records that have finished since sampledAt.
	finished  int
	sampledAt time.Time
}

func open(settings source.Settings, topics []string, opts []kgo.Opt) (source.Session, error) {
	connected, disconnect := context.WithCancel(context.Background())
	s := &session{
		Settings: settings, names: topics, disconnect: disconnect, roomy: make(chan struct{}, 1),
		partitions: map[partitionID]*partition{},
	}
	required := []kgo.Opt{
		kgo.WithContext(connected),
		kgo.ConsumerGroup(settings.Consumer),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		// Committing past transaction markers lets the group's lag reach zero.
		kgo.KeepControlRecords(),
		kgo.DisableAutoCommit(),
		// Polled records are tracked before their partition can be revoked.
		kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(s.onAssigned),
		kgo.OnPartitionsRevoked(s.onRevoked),
		kgo.OnPartitionsLost(s.onLost),
	}
	defaults := []kgo.Opt{kgo.WithLogger(logger{settings.Logger}), kgo.AdjustFetchOffsetsFn(s.onOffsets)}
	// The client may call back before NewClient returns.
	s.mu.Lock()
	defer s.mu.Unlock()
	var err error
	for _, age := range []time.Duration{metadataMaxAge, slowMetadataMaxAge} {
		all := slices.Concat([]kgo.Opt{kgo.MetadataMaxAge(age)}, defaults, opts, required)
		if s.client, err = kgo.NewClient(all...); err == nil {
			break
		}
	}
	if err != nil {
		disconnect()
		return nil, fmt.Errorf("commitsend: invalid Kafka client options: %w", err)
	}
	start := startOf(s.client)
	s.pauser, s.subscriber, s.startsNow = s.client, s.client, start == "now"
	if settings.StartsAt != nil {
		settings.StartsAt(start)
	}
	return s, nil
}

func (s *session) Fetch(ctx context.Context) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { s.watch(ctx) })
	tasks.Go(func() { s.watchTopics(ctx) })
	tasks.Go(func() {
		for source.Sleep(ctx, commitInterval) {
			s.commit(ctx, s.client)
		}
	})

	for failures := 0; ; {
		room := s.awaitRoom(ctx)
		if room == 0 {
			return
		}
		s.polls.Add(1)
		fetches := s.client.PollRecords(ctx, room)
		s.polls.Add(1)
		s.receive(fetches)
		s.client.AllowRebalance()
		if ctx.Err() != nil {
			return
		}
		switch failed := s.reportErrors(fetches); {
		case !fetches.Empty():
			failures = 0
			s.Connected(true)
		case failed:
			failures++
			s.Connected(false)
			source.Sleep(ctx, source.OutageBackoff(failures))
		case fetches.Err() != nil:
			source.Sleep(ctx, source.OutageBackoff(1))
		}
	}
}

// reportErrors returns whether a poll has failed for another reason than one topic's trouble, which
// must not delay the other topics.
func (s *session) reportErrors(fetches kgo.Fetches) (failed bool) {
	fetches.EachError(func(topic string, number int32, err error) {
		if topic != "" && errors.Is(err, kerr.TopicAuthorizationFailed) {
			s.deny(topic, err, time.Now())
		} else if topic == "" || !isTopicError(err) {
			failed = true
			s.Logger.Warn("cannot fetch from Kafka", "topic", topic, "partition", number, "error", err)
		}
	})
	return failed
}

// receive submits a poll's records together, so that a batch handler finds them all.
func (s *session) receive(fetches kgo.Fetches) {
	deliveries := make([]source.Delivery, 0, fetches.NumRecords())
	fetches.EachPartition(func(fetched kgo.FetchTopicPartition) {
		if len(fetched.Records) > 0 {
			deliveries = s.track(deliveries, fetched)
		}
	})
	s.Submit(deliveries...)
}

func (s *session) track(deliveries []source.Delivery, fetched kgo.FetchTopicPartition) []source.Delivery {
	s.mu.Lock()
	defer s.mu.Unlock()
	id, first := partitionID{fetched.Topic, fetched.Partition}, fetched.Records[0].Offset
	p := s.partition(id)
	if p.next.Offset == unknown {
		p.startAt(first)
	}
	// A gap after the log's start is compaction or an aborted transaction.
	s.skipDeleted(id, p, min(first, fetched.LogStartOffset))
	p.end = fetched.LastStableOffset
	for _, record := range fetched.Records {
		if record.Attrs.IsControl() {
			p.pass(record)
			continue
		}
		size := sizeOf(record)
		entry := p.add(record, size)
		s.loadOf(p).add(1, size)
		delivery := toDelivery(record, s.IDHeader)
		delivery.Owned = p.owned
		delivery.Done = func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			if p.owned.Err() == nil {
				p.finish(entry, size)
				s.release(id, p, size)
			}
		}
		deliveries = append(deliveries, delivery)
	}
	return deliveries
}

func (s *session) partition(id partitionID) *partition {
	if s.partitions[id] == nil {
		s.partitions[id] = newPartition()
	}
	return s.partitions[id]
}

func (s *session) skipDeleted(id partitionID, p *partition, retained int64) {
	if lost := p.skipTo(retained); lost > 0 {
		s.Logger.Warn("Kafka deleted records before the consumer had read them",
			"topic", id.topic, "partition", id.number, "offsets", lost, "resuming_at", retained)
		s.Lost(lost)
	}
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
	s.onLost(ctx, s.client, nil)
}

// logger forwards franz-go's warnings. It reports an unreachable broker in no other way.
type logger struct{ to *slog.Logger }

func (logger) Level() kgo.LogLevel { return kgo.LogLevelWarn }

func (l logger) Log(_ kgo.LogLevel, message string, fields ...any) {
	// commitEnds commits before the first fetch, which franz-go takes for a lost membership. It means
	// only its own record of commits, which the session does not use.
	if strings.HasPrefix(message, "received an OffsetCommitResponse after our group session has ended") {
		return
	}
	l.to.Warn("kafka: "+message, fields...)
}
