package kafka

import (
	"crypto/tls"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"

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
		got := toMessage(record, "")
		got.RawHeaders = nil
		equal(t, got, source.Message{
			ID: id, Topic: "t", Key: []byte("k"), Payload: []byte(`{"a": 1}`), ContentType: "application/json",
			Headers: map[string]string{"ce_subject": "s"}, Time: time.Date(2020, 1, 2, 3, 4, 5, 6000, time.UTC),
		})
	}
	for document, payload := range map[string]string{
		`{"data_base64":"AP8="}`: "\x00\xff", `{"data_base64":"?"}`: `{"data_base64":"?"}`, "null": "null",
	} {
		structured.Value = []byte(document)
		equal(t, string(toMessage(structured, "").Payload), payload)
	}
}

func TestIDHeaderIsOptIn(t *testing.T) {
	id := uuid.New()
	record := &kgo.Record{Headers: []kgo.RecordHeader{{Key: "id", Value: []byte(id.String())}}}
	equal(t, toMessage(record, "id").ID, id)
	equal(t, toMessage(record, "").ID.Version(), 5)
}

func TestFullPartitionPausesAndCommitsOnlyFinishedRecords(t *testing.T) {
	var deliveries []source.Delivery
	s := &session{client: newClient(t), partitions: map[partitionID]*partition{}}
	s.Submit = func(d source.Delivery) { deliveries = append(deliveries, d) }
	fetch := func(from int64) {
		fetched := kgo.FetchTopicPartition{Topic: "t"}
		fetched.LastStableOffset = 5000
		for n := range int64(maxUnfinishedRecords) {
			fetched.Records = append(fetched.Records, &kgo.Record{Offset: from + n})
		}
		s.receive(fetched)
	}
	isPaused := func() bool { return len(s.client.PauseFetchPartitions(nil)) > 0 }

	fetch(10)
	p := s.partitions[partitionID{"t", 0}]
	equal(t, isPaused(), true)
	for i, d := range deliveries {
		if i != 3 {
			d.Done()
		}
	}
	equal(t, isPaused(), false)
	equal(t, p.committable().Offset, 13)
	equal(t, *s.Waiting(), 5000-1010+1)
	deliveries[3].Done()
	equal(t, p.committable().Offset, 1010)

	fetch(1010)
	s.onLost(t.Context(), s.client, map[string][]int32{"t": {0}})
	equal(t, isPaused(), false)
	equal(t, deliveries[len(deliveries)-1].Owned.Err() != nil, true)
}
