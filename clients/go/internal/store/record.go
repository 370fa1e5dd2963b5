package store

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"commitsend/internal/source"
)

// partDigits is the length of each of a reference's three parts: id, copy and lane.
const partDigits = 32

// Record is a message as the inbox's functions know it.
type Record struct {
	Message   source.Message
	Reference string
	// Created is the time that a deferred message's age counts from.
	Created time.Time
	// Deferred is true for a record from the queue, which sets the remaining fields.
	Deferred bool
	// Leased means that no other process gets the message until its lane is released.
	Leased   bool
	Attempts int
	Alone    bool
	// Unreadable is the error of an envelope that cannot be decoded.
	Unreadable error
}

// Lane returns the part of the reference that the messages of one key share.
func (r *Record) Lane() string { return r.Reference[2*partDigits:] }

func (r *Record) attemptsArg() any {
	if r.Deferred {
		return r.Attempts
	}
	return nil
}

// Reference names one delivery of a message to a consumer.
func Reference(consumer string, m source.Message) string {
	redrive := m.Headers["outbox-redrive"]
	if _, addressee, _ := strings.Cut(redrive, " "); addressee != consumer {
		redrive = ""
	}
	hash := sha256.New()
	hash.Write(m.Payload)
	io.WriteString(hash, "\n"+m.Headers["outbox-redelivery"]+"\n"+redrive)
	lane := m.ID[:]
	if m.Key != nil {
		sum := sha256.Sum256(m.Key)
		lane = sum[:partDigits/2]
	}
	return hex.EncodeToString(slices.Concat(m.ID[:], hash.Sum(nil)[:partDigits/2], lane))
}

func references(records []*Record) string {
	var all strings.Builder
	all.Grow(3 * partDigits * len(records))
	for _, r := range records {
		all.WriteString(r.Reference)
	}
	return all.String()
}

// envelope is what a deferred message needs besides its columns. Every language reads it.
type envelope struct {
	Topic       *string           `json:"topic"`
	ContentType *string           `json:"content_type"`
	Headers     map[string]string `json:"headers"`
	RawHeaders  [][2]*string      `json:"raw_headers"`
	Time        time.Time         `json:"time"`
	Tombstone   bool              `json:"tombstone"`
}

func encodeEnvelope(m source.Message) ([]byte, error) {
	e := envelope{
		Topic: &m.Topic, Headers: map[string]string{}, RawHeaders: [][2]*string{}, Time: m.Time.UTC(),
		Tombstone: m.Tombstone,
	}
	maps.Copy(e.Headers, m.Headers)
	if m.ContentType != "" {
		e.ContentType = &m.ContentType
	}
	if year := e.Time.Year(); year < 1 || year > 9999 {
		// RFC 3339 cannot express the producer's time.
		e.Time = time.Now().UTC()
	}
	for name, value := range m.RawHeaders {
		pair := [2]*string{&name}
		if value != nil {
			encoded := base64.StdEncoding.EncodeToString(value)
			pair[1] = &encoded
		}
		e.RawHeaders = append(e.RawHeaders, pair)
	}
	return json.Marshal(e)
}

func decodeEnvelope(document []byte, m *source.Message) error {
	var e envelope
	if err := json.Unmarshal(document, &e); err != nil {
		return err
	}
	if e.Topic == nil {
		return errors.New("it has no topic")
	}
	m.Topic, m.Time, m.Tombstone = *e.Topic, e.Time, e.Tombstone
	if e.ContentType != nil {
		m.ContentType = *e.ContentType
	}
	m.Headers, m.RawHeaders = map[string]string{}, map[string][]byte{}
	maps.Copy(m.Headers, e.Headers)
	for _, pair := range e.RawHeaders {
		if pair[0] == nil {
			return errors.New("a raw header has no name")
		}
		var value []byte
		if pair[1] != nil {
			var err error
			if value, err = base64.StdEncoding.DecodeString(*pair[1]); err != nil {
				return err
			}
		}
		m.RawHeaders[*pair[0]] = value
	}
	return nil
}
