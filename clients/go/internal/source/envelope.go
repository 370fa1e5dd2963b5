package source

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"strings"
	"time"

	"github.com/google/uuid"
)

// Headers that the relay obeys.
const (
	TombstoneHeader   = "outbox-tombstone"
	KeyEncodingHeader = "outbox-key-encoding"
	TypeHeader        = "ce_type"
)

// Envelope is a broker message with its CloudEvents attributes separated from its own headers.
type Envelope struct {
	// Message has a zero ID, Topic, Key and Time where the attribute is missing.
	Message Message
	key     *string
}

// Unwrap reads a message in the binary or structured format. The names of attributes start with
// prefix. A UUID in idHeader, if that is set, takes precedence over the attribute id. So does
// topic over the attribute topic.
func Unwrap(
	raw map[string][]byte, contentType string, payload []byte, prefix, idHeader, topic string,
) Envelope {
	e := Envelope{Message: Message{
		Payload:     payload,
		ContentType: Text(contentType),
		Headers:     make(map[string]string, len(raw)),
		RawHeaders:  raw,
	}}
	m := &e.Message
	for name, value := range raw {
		if attribute, ok := strings.CutPrefix(name, prefix); ok {
			e.setAttribute(Text(attribute), Text(string(value)))
		} else {
			m.Headers[Text(name)] = Text(string(value))
		}
	}
	if strings.HasPrefix(contentType, "application/cloudevents+json") {
		e.readDocument()
	}
	if id, ok := ParseID(string(raw[idHeader])); ok && idHeader != "" {
		m.ID = id
	}
	if e.key != nil {
		m.Key = DecodeKey(*e.key, m.Headers)
	}
	// The relay adds the type and the source if the producer did not set them. On a renamed topic,
	// only the header still has the type.
	enqueuedTo := m.Topic
	m.Topic = cmp.Or(topic, enqueuedTo)
	if m.Headers[TypeHeader] == enqueuedTo && enqueuedTo == m.Topic {
		delete(m.Headers, TypeHeader)
	}
	if m.Headers["ce_source"] == "outbox" {
		delete(m.Headers, "ce_source")
	}
	return e
}

func (e *Envelope) setAttribute(name, value string) {
	switch name {
	case "id":
		if id, ok := ParseID(value); ok {
			e.Message.ID = id
			return
		}
	case "time":
		if at, err := time.Parse(time.RFC3339Nano, value); err == nil {
			e.Message.Time = at
			return
		}
	case "topic":
		e.Message.Topic = value
		return
	case "partitionkey":
		e.key = &value
		return
	case "specversion":
		return
	}
	e.Message.Headers["ce_"+name] = value
}

// readDocument unpacks the structured format. An unreadable document stays the payload.
func (e *Envelope) readDocument() {
	var members map[string]json.RawMessage
	if json.Unmarshal(e.Message.Payload, &members) != nil || members == nil {
		return
	}
	payload, hasData := members["data"]
	if encoded, ok := members["data_base64"]; ok && !hasData {
		var decoded []byte
		if json.Unmarshal(encoded, &decoded) != nil {
			return
		}
		payload = decoded
	}
	e.Message.Payload, e.Message.ContentType = payload, ""
	for name, member := range members {
		if name == "data" || name == "data_base64" {
			continue
		}
		var value string
		if json.Unmarshal(member, &value) != nil {
			value = Text(string(member))
		}
		if name == "datacontenttype" {
			e.Message.ContentType = value
		} else {
			e.setAttribute(name, value)
		}
	}
}

// ParseID parses a UUID other than the nil UUID. uuid.Parse alone accepts any two characters in
// place of braces.
func ParseID(text string) (uuid.UUID, bool) {
	if uuid.Validate(text) != nil {
		return uuid.Nil, false
	}
	id, err := uuid.Parse(text)
	return id, err == nil && id != uuid.Nil
}

// DecodeKey returns the bytes of a stored key, which headers may declare as base64.
func DecodeKey(key string, headers map[string]string) []byte {
	if headers[KeyEncodingHeader] == "base64" {
		if decoded, err := base64.StdEncoding.DecodeString(key); err == nil {
			return decoded
		}
	}
	return []byte(key)
}

// TypeOf returns a message's event type.
func TypeOf(topic string, headers map[string]string) string {
	return cmp.Or(headers[TypeHeader], topic)
}

// IsTombstone reports whether a message was enqueued as a tombstone.
func IsTombstone(payload []byte, headers map[string]string) bool {
	return len(payload) == 0 && headers[TombstoneHeader] == "true"
}

// Text replaces invalid UTF-8.
func Text(s string) string {
	return strings.ToValidUTF8(s, "\uFFFD")
}
