package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/google/uuid"

	"commitsend"
)

const topicCharacters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._-"

// Preview returns a message as a store would hold it.
func Preview(ctx context.Context, m commitsend.Message) (Stored, error) {
	e, err := encode(ctx, m)
	if err != nil {
		return Stored{}, invalid(err)
	}
	return e.stored(time.Now())
}

// stored does the database's part of an enqueue, including its checks of the topic and the key.
func (e encoded) stored(now time.Time) (Stored, error) {
	if strings.Trim(e.Topic, topicCharacters) != "" || e.Topic == "." || e.Topic == ".." {
		return Stored{}, invalid(fmt.Errorf(
			"the topic is %q. Hint: use A-Z a-z 0-9 . _ -, but not . or .. alone", e.Topic))
	}
	if err := cmp.Or(checkSize("topic", e.Topic, 249), checkSize("key", cmp.Or(e.Key, "none"), 512)); err != nil {
		return Stored{}, err
	}
	instant := func(at time.Time, afterMicros int64) time.Time {
		if afterMicros == 0 {
			return at
		}
		return now.Add(time.Duration(afterMicros) * time.Microsecond)
	}
	m, err := withHeaders(commitsend.Enqueued{
		ID: cmp.Or(e.ID, uuid.Must(uuid.NewV7())), Topic: e.Topic, Key: e.Key,
		Payload: bytes.Clone(e.Payload), ContentType: e.ContentType,
		DeliverAfter: instant(e.DeliverAfter, e.DelayMicros), ExpiresAt: instant(e.ExpiresAt, e.ExpiryMicros),
	}, e.Headers)
	if !m.ExpiresAt.IsZero() && !m.ExpiresAt.After(m.DeliverAfter) {
		err = invalid(errors.New("the message expires before it is due. Hint: set a later expiry"))
	}
	return Stored{Enqueued: m, Created: now}, err
}

func checkSize(what, text string, limit int) error {
	if text == "" || len(text) > limit {
		return invalid(fmt.Errorf("the %s has %d bytes. Hint: use 1 to %d", what, len(text), limit))
	}
	return nil
}

func cloneEnqueued(m commitsend.Enqueued) commitsend.Enqueued {
	m.Payload, m.Headers = bytes.Clone(m.Payload), maps.Clone(m.Headers)
	return m
}

// add requires the lock.
func (f *Fake) add(m Stored) uuid.UUID {
	f.position++
	m.Position = f.position
	f.messages = append(f.messages, m)
	f.onRollback(func() {
		f.messages = slices.DeleteFunc(f.messages, func(other Stored) bool { return other.Position == m.Position })
	})
	return m.ID
}

func (f *Fake) Enqueue(ctx context.Context, _ Query, m commitsend.Message, _ TxCheck) (uuid.UUID, error) {
	stored, err := Preview(ctx, m)
	if err != nil {
		return uuid.Nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.add(stored), nil
}

func (f *Fake) EnqueueMany(
	ctx context.Context, _ Query, messages []commitsend.Message, _ TxCheck,
) ([]uuid.UUID, error) {
	batch, err := encodeAll(ctx, messages)
	if len(batch) == 0 {
		return nil, err
	}
	now, stored := time.Now(), make([]Stored, len(batch))
	for i, e := range batch {
		if stored[i], err = e.stored(now); err != nil {
			return nil, fmt.Errorf("at index %d: %w", i, err)
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	ids := make([]uuid.UUID, len(stored))
	for i, m := range stored {
		ids[i] = f.add(m)
	}
	return ids, nil
}

func (f *Fake) enqueueOnce(_ context.Context, _ Tx, id any, dedup commitsend.Dedup, e encoded) error {
	if dedup.Window < time.Millisecond || dedup.Window > 366*24*time.Hour {
		return invalid(fmt.Errorf("the dedup window is %v. Hint: use 1 ms to 366 days", dedup.Window))
	}
	m, err := e.stored(time.Now())
	if err := cmp.Or(checkSize("dedup key", dedup.Key, 512), err); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	key := [2]string{m.Topic, dedup.Key}
	if !f.windows[key].end.After(m.Created) {
		remember(f, f.windows, key)
		f.windows[key] = window{f.add(m), m.Created.Add(dedup.Window)}
	}
	*id.(*uuid.UUID) = f.windows[key].holder
	return nil
}

func (f *Fake) Accept(_ context.Context, _ Query, consumer string, id uuid.UUID) (bool, error) {
	if consumer == "" || len(consumer) > 63 {
		return false, fmt.Errorf("commitsend: the consumer's name has %d bytes. Hint: use 1 to 63", len(consumer))
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	key := accepted{consumer, id}
	if f.inbox[key] {
		return false, nil
	}
	remember(f, f.inbox, key)
	f.inbox[key] = true
	return true, nil
}

func (*Fake) erase(context.Context, Tx, any, string, bool) error {
	return errors.New("commitsend: the fake cannot erase. Hint: test erasure on PostgreSQL or MySQL")
}

func (*Fake) hint(err error, _ string) error { return err }

func (f *Fake) Mark(context.Context, Query) (commitsend.Mark, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.position, nil
}

func (f *Fake) StoredSince(_ context.Context, _ Query, mark commitsend.Mark) ([]Stored, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	start := sort.Search(len(f.messages), func(i int) bool { return f.messages[i].Position > mark })
	messages := slices.Clone(f.messages[start:])
	for i, m := range messages {
		messages[i].Enqueued = cloneEnqueued(m.Enqueued)
	}
	return messages, nil
}

func (f *Fake) EnqueuedSince(
	ctx context.Context, q Query, mark commitsend.Mark,
) (messages []commitsend.Enqueued, err error) {
	stored, err := f.StoredSince(ctx, q, mark)
	for _, m := range stored {
		messages = append(messages, m.Enqueued)
	}
	return messages, err
}
