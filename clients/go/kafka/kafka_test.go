package kafka

import (
	"crypto/tls"
	"log/slog"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"

	"commitsend/consumer"
	"commitsend/internal/source"
)

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

// newClient returns a client that consumes nothing, and so never connects.
func newClient(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(opts, kgo.DisableClientMetrics())...)
	equal(t, err, nil)
	t.Cleanup(client.Close)
	return client
}

func TestURLConfiguresHostsTLSAndSASL(t *testing.T) {
	opts, err := connectionOptions("kafkas://u:p%40@127.0.0.1,[::1]:7?sasl_mechanism=SCRAM-SHA-512&format=raw")
	equal(t, err, nil)
	client := newClient(t, opts...)
	equal(t, client.OptValue(kgo.SeedBrokers).([]string), []string{"127.0.0.1:9092", "[::1]:7"})
	equal(t, client.OptValue(kgo.SASL).([]sasl.Mechanism)[0].Name(), "SCRAM-SHA-512")
	equal(t, client.OptValue(kgo.DialTLSConfig).(*tls.Config) != nil, true)
}

func TestInvalidURLIsRejectedWithoutItsPassword(t *testing.T) {
	for url, want := range map[string]string{
		"amqp://u:secret@localhost":                        "kafka://",
		"kafka://u:secret":                                 "host:port",
		"kafka://u:secret/x@localhost":                     "%2F",
		"kafka://u:secret%@localhost":                      "%25",
		"kafka://u:secret@localhost?tsl=true":              `"tsl"`,
		"kafka://u:secret@localhost?tls=yes":               "true or false",
		"kafka://u:secret@localhost?ca=missing.pem":        "missing.pem",
		"kafka://u:secret@localhost?sasl_mechanism=GSSAPI": "kgo.SASL",
		"kafka://localhost?sasl_mechanism=PLAIN":           "user:password",
	} {
		_, err := NewSource(url, []string{"t"})
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v, want an error that contains %q", url, err, want)
		}
	}
}

func TestBothFormatsGiveTheSameMessage(t *testing.T) {
	id := uuid.New()
	binary := &kgo.Record{Topic: "t", Key: []byte("k"), Value: []byte(`{"a": 1}`)}
	document := `{"data":{"a": 1},"datacontenttype":"application/json"`
	for name, value := range map[string]string{
		"id": id.String(), "time": "2020-01-02T03:04:05.000006Z", "topic": "orders", "type": "orders",
		"source": "outbox", "specversion": "1.0", "partitionkey": "k", "subject": "s",
	} {
		binary.Headers = append(binary.Headers, kgo.RecordHeader{Key: "ce_" + name, Value: []byte(value)})
		document += `,"` + name + `":"` + value + `"`
	}
	binary.Headers = append(binary.Headers, kgo.RecordHeader{Key: "content-type", Value: []byte("application/json")})
	structured := &kgo.Record{Topic: "t", Key: []byte("k"), Value: []byte(document + "}"),
		Headers: []kgo.RecordHeader{{Key: "content-type", Value: []byte("application/cloudevents+json")}}}

	for _, record := range []*kgo.Record{binary, structured} {
		got := toDelivery(record, "").Message
		got.RawHeaders = nil
		equal(t, got, source.Message{
			ID: id, Topic: "t", Key: []byte("k"), Payload: []byte(`{"a": 1}`), ContentType: "application/json",
			Headers: map[string]string{"ce_subject": "s", "ce_type": "orders"},
			Time:    time.Date(2020, 1, 2, 3, 4, 5, 6000, time.UTC),
		})
	}
	for document, payload := range map[string]string{
		`{"data_base64":"AP8="}`: "\x00\xff", `{"data_base64":"?"}`: `{"data_base64":"?"}`, "null": "null",
	} {
		structured.Value = []byte(document)
		equal(t, string(toDelivery(structured, "").Message.Payload), payload)
	}
}

func TestTypeIsDroppedOnlyIfItIsBothTopics(t *testing.T) {
	for _, c := range []struct{ kafka, envelope, header, want string }{
		{"orders", "orders", "orders", ""},
		{"orders", "orders", "order.placed", "order.placed"},
		{"eu.orders", "orders", "orders", "orders"},
		{"eu.orders", "orders", "eu.orders", "eu.orders"},
	} {
		record := &kgo.Record{Topic: c.kafka, Headers: []kgo.RecordHeader{
			{Key: "ce_topic", Value: []byte(c.envelope)}, {Key: "ce_type", Value: []byte(c.header)},
		}}
		m := consumer.Message(toDelivery(record, "").Message)
		equal(t, []string{m.Topic, m.Headers["ce_type"], m.Type()}, []string{c.kafka, c.want, c.header})
	}
}

func TestIDHeaderIsOptIn(t *testing.T) {
	id := uuid.New()
	record := &kgo.Record{Headers: []kgo.RecordHeader{{Key: "id", Value: []byte(id.String())}}}
	equal(t, toDelivery(record, "id").Message.ID, id)
	equal(t, toDelivery(record, "").Message.ID.Version(), 5)
}

func TestEmptyOrNilIDIsNoID(t *testing.T) {
	for _, id := range []string{"", uuid.Nil.String()} {
		record := &kgo.Record{Headers: []kgo.RecordHeader{{Key: "ce_id", Value: []byte(id)}}}
		first := toDelivery(record, "ce_id")
		record.Offset++
		equal(t, first.Positional, true)
		equal(t, first.Message.ID == toDelivery(record, "ce_id").Message.ID, false)
	}
}

// fakeSession is assigned partition 0 of the topic t, and has no client.
type fakeSession struct {
	*session
	deliveries []source.Delivery
	lost       int64
}

func newFakeSession(t *testing.T) *fakeSession {
	f := &fakeSession{}
	f.session = &session{partitions: map[partitionID]*partition{}, Settings: source.Settings{
		MaxPending: 8, Logger: slog.New(slog.DiscardHandler), Lost: func(n int64) { f.lost += n },
	}}
	f.onAssigned(t.Context(), nil, map[string][]int32{"t": {0}})
	return f
}

func (f *fakeSession) fetch(logStart, from, count int64) {
	fetched := kgo.FetchTopicPartition{Topic: "t"}
	fetched.LogStartOffset, fetched.LastStableOffset = logStart, 100
	for n := range count {
		fetched.Records = append(fetched.Records, &kgo.Record{Offset: from + n})
	}
	f.deliveries = f.track(nil, fetched)
}

func TestFullSessionWaitsAndCommitsOnlyFinishedRecords(t *testing.T) {
	s := newFakeSession(t)
	s.fetch(0, 10, 8)
	p := s.partitions[partitionID{"t", 0}]
	equal(t, s.room(), 0)
	for i, d := range s.deliveries {
		if i != 3 {
			d.Done()
		}
	}
	equal(t, s.room(), 7)
	equal(t, p.committable().Offset, 13)
	equal(t, *s.Waiting(), 100-18+1)
	s.deliveries[3].Done()
	equal(t, p.committable().Offset, 18)

	s.fetch(0, 18, 8)
	s.onLost(t.Context(), nil, map[string][]int32{"t": {0}})
	s.deliveries[0].Done()
	equal(t, s.room(), 8)
	equal(t, s.deliveries[7].Owned.Err() != nil, true)
}

func TestOnlyOffsetsBeforeTheLogsStartAreLost(t *testing.T) {
	newGroup := newFakeSession(t)
	newGroup.fetch(50, 50, 1)
	equal(t, newGroup.lost, 0)

	s, id := newFakeSession(t), partitionID{"t", 0}
	s.onOffsets(t.Context(), map[string]map[int32]kgo.Offset{"t": {0: kgo.NewOffset().At(5)}})
	s.fetch(8, 10, 1)
	s.deliveries[0].Done()
	equal(t, s.lost, 3)
	// The gap is compaction.
	s.fetch(8, 20, 1)
	s.deliveries[0].Done()
	equal(t, s.lost, 3)

	bound := map[partitionID]int64{id: 25}
	for range 2 {
		equal(t, s.applyBounds(s.partitions, bound, bound), true)
		equal(t, s.lost, 7)
	}
	equal(t, s.partitions[id].committable().Offset, 25)
}
