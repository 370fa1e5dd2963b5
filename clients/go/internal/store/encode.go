package store

import (
	"cmp"
	"context"
	"database/sql/driver"
	"encoding"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"

	"commitsend"
	"commitsend/internal/jsonform"
	"commitsend/internal/source"
	"commitsend/internal/tracehook"
)

const jsonType = "application/json"

// encoded holds the arguments of enqueue_bytes. A batch travels as a JSON array of these.
type encoded struct {
	Topic        string    `json:"topic"`
	Payload      []byte    `json:"payload"`
	ContentType  string    `json:"content_type"`
	Key          string    `json:"key,omitzero"`
	Headers      string    `json:"headers"`
	DeliverAfter time.Time `json:"deliver_after,omitzero"`
	DelayMicros  int64     `json:"delay,omitzero"`
	ExpiresAt    time.Time `json:"expires_at,omitzero"`
	ExpiryMicros int64     `json:"expires_in,omitzero"`
	ID           uuid.UUID `json:"id,omitzero"`
}

func encode(ctx context.Context, m commitsend.Message) (encoded, error) {
	if err := checkTimes(m); err != nil {
		return encoded{}, err
	}
	key, isBinary, err := encodeKey(m.Key)
	if err != nil {
		return encoded{}, err
	}
	if m.Tombstone && (key == "" || m.Payload != nil) {
		return encoded{}, errors.New("a tombstone requires a Key and no Payload")
	}
	payload, contentType, err := encodePayload(m)
	if err != nil {
		return encoded{}, err
	}

	headers := make(map[string]string, len(m.Headers))
	maps.Copy(headers, m.Headers)
	dropInherited(ctx, headers, payload, key, m.ExplicitType)
	tracehook.Inject(ctx, headers)
	if isBinary {
		headers[source.KeyEncodingHeader] = "base64"
	}
	if m.Tombstone {
		headers[source.TombstoneHeader] = "true"
	}
	for name, value := range headers {
		if !isText(name) || !isText(value) {
			return encoded{}, fmt.Errorf("header %q contains NUL or invalid UTF-8", name)
		}
	}
	if !isText(m.Topic) || !isText(m.ContentType) {
		return encoded{}, errors.New("the topic or content type contains NUL or invalid UTF-8")
	}
	headersJSON, err := json.Marshal(headers)
	return encoded{
		Topic:        m.Topic,
		Payload:      payload,
		ContentType:  cmp.Or(m.ContentType, contentType),
		Key:          key,
		Headers:      string(headersJSON),
		DeliverAfter: m.DeliverAfter.UTC().Truncate(time.Microsecond),
		DelayMicros:  m.Delay.Microseconds(),
		ExpiresAt:    m.ExpiresAt.UTC().Truncate(time.Microsecond),
		ExpiryMicros: m.ExpiresIn.Microseconds(),
		ID:           m.ID,
	}, err
}

func encodeAll(ctx context.Context, messages []commitsend.Message) ([]encoded, error) {
	batch := make([]encoded, len(messages))
	for i, m := range messages {
		var err error
		if batch[i], err = encode(ctx, m); err != nil {
			return nil, fmt.Errorf("%w at index %d: %w", commitsend.ErrInvalidMessage, i, err)
		}
	}
	return batch, nil
}

func checkTimes(m commitsend.Message) error {
	if m.Delay != 0 && !m.DeliverAfter.IsZero() {
		return errors.New("both Delay and DeliverAfter are set")
	}
	if m.ExpiresIn != 0 && !m.ExpiresAt.IsZero() {
		return errors.New("both ExpiresIn and ExpiresAt are set")
	}
	return cmp.Or(checkYear(m.DeliverAfter), checkYear(m.ExpiresAt))
}

func checkYear(at time.Time) error {
	if year := at.UTC().Year(); year < 1 || year > 9999 {
		return fmt.Errorf("the year %d is not between 1 and 9999", year)
	}
	return nil
}

// encodePayload never returns a nil slice with a nil error, because drivers send nil as NULL.
func encodePayload(m commitsend.Message) (payload []byte, contentType string, err error) {
	const binaryType = "application/octet-stream"
	switch value := m.Payload.(type) {
	case nil:
		if m.Tombstone {
			return []byte{}, binaryType, nil
		}
		return nil, "", errors.New("the payload is nil. Hint: pass []byte{} for an empty payload")
	case []byte:
		if value == nil {
			value = []byte{}
		}
		return value, binaryType, nil
	case string:
		if !utf8.ValidString(value) {
			return nil, "", errors.New("the payload is not valid UTF-8. Hint: pass a []byte")
		}
		return []byte(value), "text/plain; charset=utf-8", nil
	case json.RawMessage:
		if !json.Valid(value) {
			return nil, "", errors.New("the payload is a json.RawMessage but not valid JSON")
		}
		return value, jsonType, nil
	}
	if payload, err = jsonform.Default(m.Payload); err != nil {
		return nil, "", fmt.Errorf("cannot encode the payload as JSON: %w", err)
	}
	return payload, jsonType, nil
}

// encodeKey returns an empty text only for a message without a key.
func encodeKey(key any) (text string, isBinary bool, err error) {
	value := reflect.ValueOf(key)
	if key == nil || value.Kind() == reflect.Pointer && value.IsNil() {
		return "", false, nil
	}
	marshaler, isMarshaler := key.(encoding.TextMarshaler)
	valuer, isValuer := key.(driver.Valuer)
	switch {
	case value.Kind() == reflect.String:
		text = value.String()
	case value.CanInt():
		text = strconv.FormatInt(value.Int(), 10)
	case value.CanUint():
		text = strconv.FormatUint(value.Uint(), 10)
	case isValuer:
		// This precedes TextMarshaler, which writes a null uuid.NullUUID as "null".
		stored, err := valuer.Value()
		if err != nil {
			return "", false, fmt.Errorf("cannot encode the key: %w", err)
		}
		return encodeKey(stored)
	case isMarshaler:
		marshaled, err := marshaler.MarshalText()
		if err != nil {
			return "", false, fmt.Errorf("cannot encode the key: %w", err)
		}
		text = string(marshaled)
	case value.Kind() == reflect.Slice && value.Type().Elem().Kind() == reflect.Uint8:
		text, isBinary = base64.StdEncoding.EncodeToString(value.Bytes()), true
	case value.Kind() == reflect.Pointer:
		return encodeKey(value.Elem().Interface())
	default:
		return "", false, fmt.Errorf(
			"the key has type %T. Hint: pass a string, an integer, a UUID or a []byte", key)
	}
	if text == "" {
		return "", false, errors.New("the key is empty. Hint: leave Key nil for no order")
	}
	if !isText(text) {
		return "", false, errors.New("the key contains NUL or invalid UTF-8. Hint: pass a []byte")
	}
	return text, isBinary, nil
}

// isText reports whether PostgreSQL can store s as text.
func isText(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsRune(s, 0)
}
