package rabbitmq

import (
	"reflect"
	"strings"
	"testing"

	"github.com/google/uuid"
	amqp "github.com/rabbitmq/amqp091-go"
)

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

func TestURLGivesOneServerForEachHost(t *testing.T) {
	var c config
	equal(t, c.applyURL("amqps://u:p%2F@127.0.0.1,[::1]:7/a%2Fb?queue=q&heartbeat=3&exchange=e"), nil)
	equal(t, c.servers, []string{
		"amqps://u:p%2F@127.0.0.1:5671?connection_timeout=5000&heartbeat=3",
		"amqps://u:p%2F@[::1]:7?connection_timeout=5000&heartbeat=3",
	})
	equal(t, []string{c.queue, c.client.Vhost}, []string{"q", "a/b"})
}

func TestInvalidURLIsRejectedWithoutItsPassword(t *testing.T) {
	for options, want := range map[string]string{
		"": "queue name", "heartbeat=x": "heartbeat", "ca=ca.pem": "amqps://", "verify=verify_none": "verify_peer",
	} {
		_, err := NewSource("amqp://u:secret@localhost?"+options, "")
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v, want an error that contains %q", options, err, want)
		}
	}
}

func TestAttributesTakePrecedenceOverProperties(t *testing.T) {
	id := uuid.New()
	m := toMessage(amqp.Delivery{RoutingKey: "route", MessageId: "other", ReplyTo: "replies", Headers: amqp.Table{
		"cloudEvents:id": id.String(), "cloudEvents:topic": "orders", "cloudEvents:partitionkey": "AP8=",
		"outbox-key-encoding": "base64", "outbox-tombstone": "true", "n": int32(7), "x-death": []any{},
	}}, "q", "")
	equal(t, []any{m.ID, m.Topic, m.Key, m.Tombstone}, []any{id, "orders", []byte{0, 255}, true})
	equal(t, m.Headers, map[string]string{
		"outbox-key-encoding": "base64", "outbox-tombstone": "true", "n": "7", "reply-to": "replies",
	})
}

func TestTypeIsReadFromTheAttributeOrAPlainHeader(t *testing.T) {
	for _, name := range []string{"cloudEvents:type", "ce_type"} {
		m := toMessage(amqp.Delivery{RoutingKey: "orders", Headers: amqp.Table{name: "order.paid"}}, "q", "")
		equal(t, m.Headers, map[string]string{"ce_type": "order.paid"})
	}
}

func TestForeignMessageIsIdentifiedByItsMessageID(t *testing.T) {
	id := uuid.New()
	equal(t, toMessage(amqp.Delivery{MessageId: id.String()}, "q", "").ID, id)
	equal(t, idOf("order-7", "orders").String(), "ce2f02e9-8e7b-54a0-8b89-5e45bf9ae8a5")
	for _, none := range []string{"", uuid.Nil.String()} {
		equal(t, idOf(none, "q") == idOf(none, "q"), false)
	}
	equal(t, idOf("\xfe", "q") == idOf("\xff", "q"), false)
}
