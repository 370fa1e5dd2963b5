package outboxtest

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"commitsend"
	"commitsend/internal/source"
	"commitsend/internal/store"
)

// FireTimer enqueues a waiting timer's message now. It delivers nothing. A recurring timer stays,
// and fires only through this method.
func (o *Outbox[Tx]) FireTimer(name string) {
	ctx := context.Background()
	timers, err := o.session.Store.Timers(ctx, o.session.Query)
	o.check(err)
	i := slices.IndexFunc(timers, func(timer store.WaitingTimer) bool { return timer.Name == name })
	if i < 0 {
		o.check(fmt.Errorf("commitsend: no timer named %q is waiting. Hint: it may have fired already", name))
	}
	o.check(o.fire(ctx, timers[i]))
}

func (o *Outbox[Tx]) fireDue(ctx context.Context) error {
	timers, err := o.session.Store.Timers(ctx, o.session.Query)
	if err != nil || len(timers) == 0 {
		return err
	}
	// Advance has moved the timers, so they are on the store's clock.
	now, err := o.session.Store.Now(ctx, o.session.Query)
	for _, timer := range timers {
		if err == nil && !timer.Recurring && !timer.At.After(now) {
			err = o.fire(ctx, timer)
		}
	}
	return err
}

func (o *Outbox[Tx]) fire(ctx context.Context, timer store.WaitingTimer) error {
	s, q := o.session.Store, o.session.Query
	pending, err := s.PendingTimer(ctx, q, timer.Name)
	if pending == nil {
		return err
	}
	m := commitsend.Message{
		ID: pending.ID, Topic: pending.Topic, Payload: pending.Payload, ContentType: pending.ContentType,
		Headers: pending.Headers,
	}
	if pending.Key != "" {
		if m.Key = pending.Key; m.Headers[source.KeyEncodingHeader] == "base64" {
			m.Key = []byte(pending.Key)
		}
	}
	if timer.Recurring {
		m.ID, m.Headers["outbox-occurrence"] = uuid.Nil, time.Now().UTC().Format(time.RFC3339)
	} else if waiting, err := (store.Tx{Dialect: s, Query: q}).CancelTimer(ctx, timer.Name); !waiting {
		return err
	}
	_, err = s.Enqueue(ctx, q, m, store.TrustTx)
	return err
}
