// Package source is the contract between the consumer and a broker client.
package source

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/google/uuid"
)

// Message is a received message.
type Message Fields

// Fields are those of consumer.Message, which documents them.
type Fields = struct {
	ID          uuid.UUID
	Topic       string
	Key         []byte
	Payload     []byte
	ContentType string
	Headers     map[string]string
	RawHeaders  map[string][]byte
	Time        time.Time
	Attempt     int
	Tombstone   bool
	Partition   int32
	Offset      int64
}

// Delivery is a message that a session has received and not yet acknowledged.
type Delivery struct {
	Message Message
	// Positional means that the message's id is derived from its position in Kafka. Timestamp is
	// then the record's.
	Positional bool
	Timestamp  time.Time
	// NearLimit means that the broker may drop the message if it has to deliver it again.
	NearLimit bool
	// StartBy, unless it is zero, is when a message that has not started must leave the broker for
	// the queue in the database.
	StartBy time.Time
	// Owned ends when the session loses the partition or channel. The broker then delivers the
	// message again.
	Owned context.Context
	// Done acknowledges the message. The consumer calls it at most once.
	Done func()
}

// Settings are what a session needs from the consumer.
type Settings struct {
	Consumer string
	IDHeader string
	Logger   *slog.Logger
	// MaxPending is the most unfinished deliveries that the session may submit. It may submit as many
	// again while slow partitions hold those.
	MaxPending int
	// Workers is the number of handlers that can run at a time.
	Workers int
	// Starved reports whether a worker is idle because no delivery can start.
	Starved func() bool
	// Submit queues deliveries and never blocks.
	Submit func(...Delivery)
	// Check waits until the consumer can work. It returns false if the consumer shuts down first.
	Check func() bool
	// Connected reports true when a fetch has returned or there is nothing to read, and false when
	// the broker is unavailable.
	Connected func(bool)
	// Missing reports whether a topic that the consumer should read is missing or forbidden. It may
	// be nil.
	Missing func(bool)
	// Lost reports offsets that the broker deleted unread.
	Lost func(offsets int64)
	// StartsAt reports where a new consumer starts: "beginning" or "now". It may be nil.
	StartsAt func(string)
}

// Session is one consumer's use of a broker.
type Session interface {
	// Fetch submits deliveries until ctx ends. It outlasts broker outages.
	Fetch(ctx context.Context)
	// Waiting returns the number of unapplied messages, or nil if it is unknown.
	Waiting() *int64
	// Close sends outstanding acknowledgements and disconnects. It is called after Fetch returns.
	Close(ctx context.Context)
}

// Source opens sessions. It has no methods, because package consumer exposes it.
type Source struct {
	// open is nil without a broker. inbox is then the NAME of the URL inbox:NAME.
	open  func(Settings) (Session, error)
	inbox string
	// kind and topics are for the consumer's reports.
	kind   string
	topics []string
}

// New returns the source whose sessions come from open.
func New(open func(Settings) (Session, error)) *Source {
	return &Source{open: open, kind: "other"}
}

// Label sets what [Describe] returns, and returns s.
func Label(s *Source, kind string, topics ...string) *Source {
	s.kind, s.topics = kind, slices.Clone(topics)
	return s
}

// Describe returns the broker's kind and the configured topics. s may be nil.
func Describe(s *Source) (kind string, topics []string) {
	s = cmp.Or(s, &Source{})
	return cmp.Or(s.kind, "inbox"), append([]string{}, s.topics...)
}

// Open starts a session. It fails only for invalid configuration. s may be nil.
func Open(s *Source, settings Settings) (Session, error) {
	if s == nil || s.open == nil {
		settings.Logger.Info("the consumer has no broker, and reads only its queue")
		return noBroker{}, nil
	}
	return s.open(settings)
}

// Backoff returns the pause after the given number of failures. The pause doubles from first up to
// limit, and jitter shortens it by up to a quarter.
func Backoff(failures int, first, limit time.Duration) time.Duration {
	pause := limit
	if doublings := failures - 1; first <= limit>>doublings {
		pause = first << doublings
	}
	return pause - rand.N(pause/4+1)
}

// OutageBackoff returns the pause before the next try to reach a database or broker.
func OutageBackoff(failures int) time.Duration {
	return Backoff(failures, 100*time.Millisecond, 5*time.Second)
}

// Sleep waits for d, and returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}
