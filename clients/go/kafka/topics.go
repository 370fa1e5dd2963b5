package kafka

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"commitsend/internal/source"
)

const (
	topicsInterval = 3 * time.Second
	// A topic that may not be read is tried again after deniedPause. It counts as readable if Kafka
	// has not denied it again by deniedExpiry.
	deniedPause  = 5 * time.Second
	deniedExpiry = 15 * time.Second
)

// subscriber is a *kgo.Client.
type subscriber interface {
	AddConsumeTopics(...string)
	PurgeTopicsFromClient(...string)
	PauseFetchTopics(...string) []string
	ResumeFetchTopics(...string)
}

// topic is what the session knows of a topic that it should read.
type topic struct {
	// seen means that it has existed. id is zero before Kafka 2.8.
	seen bool
	id   [16]byte
	// doubted means that one broker has not known it, which a broker that has just started may not.
	doubted bool
	absent  bool
	// late means that it was created after the session's start.
	late        bool
	recreatedAt time.Time
	// purged means that the client does not subscribe to it.
	purged bool
	// deniedAt is when Kafka last rejected a fetch for lack of a permission.
	deniedAt time.Time
}

// description is a topic's metadata.
type description struct {
	id         [16]byte
	partitions int
	err        error
}

// isTopicError reports whether err means that a topic is missing or forbidden.
func isTopicError(err error) bool {
	return errors.Is(err, kerr.UnknownTopicOrPartition) || errors.Is(err, kerr.UnknownTopicID) ||
		errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.InvalidTopicException)
}

func (s *session) topic(name string) *topic {
	if s.topics == nil {
		s.topics = map[string]*topic{}
	}
	if s.topics[name] == nil {
		s.topics[name] = new(topic)
	}
	return s.topics[name]
}

// isLate reports whether a topic was created after the session's start.
func (s *session) isLate(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.topic(name).late || s.listedAll && !s.topic(name).seen
}

// watchTopics follows the topics that come and go. franz-go does not report a missing topic, and
// keeps asking for a deleted one by its old id.
func (s *session) watchTopics(ctx context.Context) {
	// With patterns, franz-go does drop a deleted topic, and no topic can be said to be missing.
	patterns, names := s.client.OptValue(kgo.ConsumeRegex) == true, s.names
	if patterns {
		names = nil
	}
	for listed := false; ctx.Err() == nil; source.Sleep(ctx, topicsInterval) {
		var described map[string]description
		if !patterns || !listed {
			// watch reports an outage.
			described, _ = s.describe(ctx, names)
		}
		if patterns && described != nil {
			s.noteExisting(described)
			listed, described = true, nil
		}
		s.applyTopics(described, time.Now())
	}
}

func (s *session) noteExisting(described map[string]description) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range described {
		s.topic(name).seen = true
	}
	s.listedAll = true
}

// describe returns the metadata of these topics, or of all if names is nil.
func (s *session) describe(ctx context.Context, names []string) (map[string]description, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	request := kmsg.NewPtrMetadataRequest()
	request.AllowAutoTopicCreation = s.client.OptValue(kgo.AllowAutoTopicCreation) == true
	for _, name := range names {
		request.Topics = append(request.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	response, err := request.RequestWith(ctx, s.client)
	if err != nil {
		return nil, err
	}
	described := map[string]description{}
	for _, t := range response.Topics {
		if t.Topic != nil {
			described[*t.Topic] = description{t.TopicID, len(t.Partitions), kerr.ErrorForCode(t.ErrorCode)}
		}
	}
	return described, nil
}

// applyTopics subscribes to the topics that can be read, and to no others.
func (s *session) applyTopics(described map[string]description, now time.Time) {
	var add, purge []string
	s.mu.Lock()
	for name, d := range described {
		t := s.topic(name)
		switch replaced := s.observe(name, t, d, now); {
		case !t.purged && (t.absent || replaced):
			t.purged, purge = true, append(purge, name)
			s.retire(name, !errors.Is(d.err, kerr.TopicAuthorizationFailed))
		case t.purged && !t.absent && !s.holds(name):
			// The client would not fetch a partition that never left its assignment.
			t.purged, add = false, append(add, name)
		}
	}
	for name, t := range s.topics {
		if denied := now.Sub(t.deniedAt); !t.deniedAt.IsZero() && denied >= deniedPause {
			s.subscriber.ResumeFetchTopics(name)
			if denied >= deniedExpiry {
				t.deniedAt = time.Time{}
			}
		}
	}
	s.reportTopics()
	s.mu.Unlock()
	// These wait for the rebalance callbacks, which take the lock.
	s.subscriber.PurgeTopicsFromClient(purge...)
	s.subscriber.AddConsumeTopics(add...)
}

// observe notes a topic's metadata, and returns whether another topic has taken its name.
func (s *session) observe(name string, t *topic, d description, now time.Time) (replaced bool) {
	switch {
	case d.err == nil:
		if t.absent {
			s.Logger.Info("a Kafka topic can be read again", "topic", name)
		}
		if replaced = t.seen && t.id != d.id && t.id != [16]byte{} && d.id != [16]byte{}; replaced {
			t.late, t.recreatedAt = true, now
			if !t.absent {
				s.Logger.Warn("a Kafka topic was deleted and created again, and is read from its beginning",
					"topic", name)
			}
		}
		t.seen, t.id, t.doubted, t.absent = true, d.id, false, false
	case !isTopicError(d.err) || t.absent:
	case t.seen && !t.doubted:
		t.doubted = true
	default:
		t.absent, t.late = true, t.late || !errors.Is(d.err, kerr.TopicAuthorizationFailed)
		s.warnUnreadable(name, d.err)
	}
	return replaced
}

// deny pauses a topic that the login may describe, but not read.
func (s *session) deny(name string, err error, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.topic(name)
	if t.deniedAt.IsZero() && !t.absent {
		s.warnUnreadable(name, err)
	}
	t.deniedAt = now
	s.subscriber.PauseFetchTopics(name)
	s.reportTopics()
}

func (s *session) warnUnreadable(name string, err error) {
	s.Logger.Warn("cannot read a Kafka topic; the others continue. Hint: create the topic, grant the "+
		"permission to read it, or remove it from the consumer's topics", "topic", name, "error", err)
}

func (s *session) reportTopics() {
	missing := false
	for _, t := range s.topics {
		missing = missing || t.absent || t.purged || !t.deniedAt.IsZero()
	}
	if s.Missing != nil {
		s.Missing(missing)
	}
}

// retire ends the commits for a topic's partitions.
func (s *session) retire(name string, deleted bool) {
	for id, p := range s.partitions {
		if id.topic == name {
			p.retired, p.deleted = true, deleted
		}
	}
}

func (s *session) holds(name string) bool {
	for id := range s.partitions {
		if id.topic == name {
			return true
		}
	}
	return false
}
