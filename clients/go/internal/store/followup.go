package store

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"sync"

	"commitsend/internal/source"
)

// subject is what a control header describes.
type subject int

const (
	ofDelivery subject = iota
	ofPayload
	ofKey
)

var controlHeaders = [...]struct {
	name string
	subject
}{
	{source.TypeHeader, ofPayload}, {source.TombstoneHeader, ofPayload},
	{source.KeyEncodingHeader, ofKey}, {"outbox-key-type", ofKey},
	{"outbox-redelivery", ofDelivery}, {"outbox-redrive", ofDelivery}, {"outbox-store", ofDelivery},
	{"outbox-blocks-key", ofDelivery}, {"outbox-occurrence", ofDelivery},
}

type header struct{ name, value string }

// parent is what a handled message's control headers describe.
type parent struct {
	payload, key []byte
	isBinaryKey  bool
	// canonical is the result of canonicalJSON for the payload.
	canonical     string
	canonicalOnce sync.Once
}

// parents has the handled messages that carry each control header.
type parents map[header][]*parent

type parentsKey struct{}

// WithHandled returns the context of a handler of these messages. A message that is enqueued with it
// does not inherit their control headers.
func WithHandled[M ~source.Fields](ctx context.Context, messages ...M) context.Context {
	var all parents
	for i := range messages {
		m := source.Message(messages[i])
		var p *parent
		for _, control := range controlHeaders {
			value, found := m.Headers[control.name]
			if !found {
				continue
			}
			if p == nil {
				p = &parent{payload: m.Payload, key: m.Key, isBinaryKey: m.Headers[source.KeyEncodingHeader] == "base64"}
			}
			if all == nil {
				all = parents{}
			}
			h := header{control.name, value}
			all[h] = append(all[h], p)
		}
	}
	return context.WithValue(ctx, parentsKey{}, all)
}

// dropInherited removes each control header that has a handled message's value, unless it goes with
// the payload or key that it describes. key is as the outbox stores it.
func dropInherited(ctx context.Context, headers map[string]string, payload []byte, key string, explicitType bool) {
	if len(headers) == 0 {
		return
	}
	all, _ := ctx.Value(parentsKey{}).(parents)
	if all == nil {
		return
	}
	for _, control := range controlHeaders {
		value, found := headers[control.name]
		carriers := all[header{control.name, value}]
		switch {
		case !found || carriers == nil:
		case control.name == source.TypeHeader && explicitType:
		case control.subject == ofPayload && hasPayload(carriers, payload):
		case control.subject == ofKey && hasKey(carriers, key):
		default:
			delete(headers, control.name)
		}
	}
}

func hasPayload(carriers []*parent, payload []byte) bool {
	for _, p := range carriers {
		if bytes.Equal(p.payload, payload) {
			return true
		}
	}
	canonical := canonicalJSON(payload)
	for i := 0; canonical != "" && i < len(carriers); i++ {
		p := carriers[i]
		p.canonicalOnce.Do(func() { p.canonical = canonicalJSON(p.payload) })
		if p.canonical == canonical {
			return true
		}
	}
	return false
}

func hasKey(carriers []*parent, key string) bool {
	for _, p := range carriers {
		if p.isBinaryKey && base64.StdEncoding.EncodeToString(p.key) == key || !p.isBinaryKey && string(p.key) == key {
			return true
		}
	}
	return false
}

// canonicalJSON is equal for documents that differ only in white space, escapes and the order of
// members. It is empty for anything but JSON.
func canonicalJSON(payload []byte) string {
	var value any
	decoder := json.NewDecoder(bytes.NewReader(payload))
	decoder.UseNumber()
	if !json.Valid(payload) || decoder.Decode(&value) != nil {
		return ""
	}
	// A decoded value cannot fail.
	canonical, _ := json.Marshal(value)
	return string(canonical)
}
