package tests

import (
	"bytes"
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"gorm.io/gorm"

	"commitsend"
	"commitsend/gormoutbox"
	"commitsend/mysqloutbox"
	"commitsend/pgxoutbox"
	"commitsend/sqloutbox"
)

// calls is one package's API for timers, enqueue once and erasure, bound to a transaction.
type calls struct {
	setTimer    func(commitsend.Timer) (uuid.UUID, error)
	cancelTimer func(string) (bool, error)
	pending     func(string) (*commitsend.Enqueued, error)
	enqueueOnce func(commitsend.Message, commitsend.Dedup) (uuid.UUID, error)
	erase       func(commitsend.Subjects) (commitsend.Erased, error)
	preview     func(commitsend.Subjects) (commitsend.Erased, error)
}

func pgxCalls(tx pgx.Tx) calls {
	return calls{
		func(t commitsend.Timer) (uuid.UUID, error) { return pgxoutbox.SetTimer(ctx, tx, t) },
		func(name string) (bool, error) { return pgxoutbox.CancelTimer(ctx, tx, name) },
		func(name string) (*commitsend.Enqueued, error) { return pgxoutbox.PendingTimer(ctx, tx, name) },
		func(m commitsend.Message, d commitsend.Dedup) (uuid.UUID, error) {
			return pgxoutbox.EnqueueOnce(ctx, tx, m, d)
		},
		func(s commitsend.Subjects) (commitsend.Erased, error) { return pgxoutbox.Erase(ctx, tx, s) },
		func(s commitsend.Subjects) (commitsend.Erased, error) { return pgxoutbox.PreviewErase(ctx, tx, s) },
	}
}

func sqlCalls(tx *sql.Tx) calls {
	return calls{
		func(t commitsend.Timer) (uuid.UUID, error) { return sqloutbox.SetTimer(ctx, tx, t) },
		func(name string) (bool, error) { return sqloutbox.CancelTimer(ctx, tx, name) },
		func(name string) (*commitsend.Enqueued, error) { return sqloutbox.PendingTimer(ctx, tx, name) },
		func(m commitsend.Message, d commitsend.Dedup) (uuid.UUID, error) {
			return sqloutbox.EnqueueOnce(ctx, tx, m, d)
		},
		func(s commitsend.Subjects) (commitsend.Erased, error) { return sqloutbox.Erase(ctx, tx, s) },
		func(s commitsend.Subjects) (commitsend.Erased, error) { return sqloutbox.PreviewErase(ctx, tx, s) },
	}
}

func mysqlCalls(tx *sql.Tx) calls {
	return calls{
		func(t commitsend.Timer) (uuid.UUID, error) { return mysqloutbox.SetTimer(ctx, tx, t) },
		func(name string) (bool, error) { return mysqloutbox.CancelTimer(ctx, tx, name) },
		func(name string) (*commitsend.Enqueued, error) { return mysqloutbox.PendingTimer(ctx, tx, name) },
		func(m commitsend.Message, d commitsend.Dedup) (uuid.UUID, error) {
			return mysqloutbox.EnqueueOnce(ctx, tx, m, d)
		},
		func(s commitsend.Subjects) (commitsend.Erased, error) { return mysqloutbox.Erase(ctx, tx, s) },
		func(s commitsend.Subjects) (commitsend.Erased, error) { return mysqloutbox.PreviewErase(ctx, tx, s) },
	}
}

func gormCalls(tx *gorm.DB) calls {
	return calls{
		func(t commitsend.Timer) (uuid.UUID, error) { return gormoutbox.SetTimer(ctx, tx, t) },
		func(name string) (bool, error) { return gormoutbox.CancelTimer(ctx, tx, name) },
		func(name string) (*commitsend.Enqueued, error) {
			if tx.Dialector.Name() == "mysql" {
				return mysqloutbox.PendingTimer(ctx, tx.Statement.ConnPool, name)
			}
			return sqloutbox.PendingTimer(ctx, tx.Statement.ConnPool, name)
		},
		func(m commitsend.Message, d commitsend.Dedup) (uuid.UUID, error) {
			return gormoutbox.EnqueueOnce(ctx, tx, m, d)
		},
		func(s commitsend.Subjects) (commitsend.Erased, error) { return gormoutbox.Erase(ctx, tx, s) },
		func(s commitsend.Subjects) (commitsend.Erased, error) { return gormoutbox.PreviewErase(ctx, tx, s) },
	}
}

func TestTimersEnqueueOnceAndErase(t *testing.T) {
	eachDriver(t, postgresCalls(pgxCalls), postgresCalls(sqlCalls))
}

func postgresCalls[Tx any](bind func(Tx) calls) func(*testing.T, driver[Tx]) {
	return func(t *testing.T, d driver[Tx]) {
		tx := d.beginAdmin()
		expectCalls(t, bind(tx))
		must(0, d.exec(ctx, tx, "rollback"))
		_, err := bind(tx).cancelTimer("n")
		equal(t, errors.Is(err, commitsend.ErrTransactionEnded), true)

		writer := bind(d.begin())
		equal(t, must(writer.cancelTimer(unique())), false)
		_, err = writer.erase(commitsend.Subjects{Keys: []any{1}})
		errorContains(t, err, "grant outbox_operator")
	}
}

func TestOnlyTheStoreLimitsThePayload(t *testing.T) {
	onPgx, onPq := pgxDriver(t, pgx.QueryExecModeCacheStatement), sqlDriver(t, "postgres")
	const raise = "select outbox.set_payload_limit(2097152)"
	first := onPgx.beginAdmin()
	must(first.Exec(ctx, raise))
	expectLargePayload(t, pgxCalls(first))
	must(0, first.Rollback(ctx))
	second := onPq.beginAdmin()
	must(second.Exec(raise))
	expectLargePayload(t, sqlCalls(second))
}

func mysqlTimers(t *testing.T, db *sql.DB) {
	must(mysqloutbox.Once(ctx, db, unique(), uuid.New(), func(_ context.Context, tx *sql.Tx) error {
		expectCalls(t, mysqlCalls(tx))
		return nil
	}))
	tx := must(db.Begin())
	defer tx.Rollback()
	must(tx.Exec("call outbox_set_payload_limit(2097152)"))
	expectLargePayload(t, mysqlCalls(tx))
	must(tx.Exec("rollback"))
	_, err := mysqlCalls(tx).cancelTimer("n")
	equal(t, err, commitsend.ErrTransactionEnded)
}

func expectLargePayload(t *testing.T, c calls) {
	payload := make([]byte, 2<<20)
	must(rand.Read(payload))
	message := commitsend.Message{Topic: "t", Payload: payload}
	must(c.setTimer(commitsend.Timer{Name: "large", After: time.Hour, Message: message}))
	equal(t, bytes.Equal(must(c.pending("large")).Payload, payload), true)
}

func expectCalls(t *testing.T, c calls) {
	name, at := awkward+unique(), time.Date(2100, 1, 2, 3, 4, 5, 6000, time.UTC)
	full := commitsend.Message{
		Topic: "t", Payload: []byte{0, 255}, Key: name, ContentType: "a/b",
		Headers: map[string]string{"h": awkward},
	}
	id := must(c.setTimer(commitsend.Timer{Name: name, At: at, Message: full}))
	stored := *must(c.pending(name))
	stored.DeliverAfter = stored.DeliverAfter.UTC()
	equal(t, stored, commitsend.Enqueued{
		ID: id, Topic: "t", Payload: []byte{0, 255}, Key: name, ContentType: "a/b",
		Headers: full.Headers, DeliverAfter: at,
	})
	for _, each := range [][2]time.Duration{{0, 24 * time.Hour}, {2 * time.Hour, 2 * time.Hour}} {
		must(c.setTimer(commitsend.Timer{Name: name, After: 24 * time.Hour, MaxWait: each[0], Message: full}))
		equal(t, time.Until(must(c.pending(name)).DeliverAfter).Round(time.Hour), each[1])
	}
	daily := commitsend.Timer{Name: name, Cron: "0 9 * * mon-fri", TimeZone: "Europe/Berlin", Message: full}
	id = must(c.setTimer(daily))
	equal(t, must(c.setTimer(daily)), id)
	daily.TimeZone = ""
	equal(t, must(c.setTimer(daily)) == id, false)
	equal(t, []bool{must(c.cancelTimer(name)), must(c.cancelTimer(name))}, []bool{true, false})
	for _, invalid := range []commitsend.Timer{
		{Name: name, Message: full},
		{Name: name, Message: full, At: at, Cron: "@daily"},
		{Name: name, Message: commitsend.Message{Topic: "t", Payload: 1, Delay: time.Hour}, At: at},
	} {
		_, err := c.setTimer(invalid)
		equal(t, errors.Is(err, commitsend.ErrInvalidMessage), true)
	}

	dedup := commitsend.Dedup{Key: name, Window: time.Hour}
	first := commitsend.Message{Topic: "t", Payload: 1, Key: name, ID: uuid.New(), Delay: time.Hour}
	equal(t, must(c.enqueueOnce(first, dedup)), first.ID)
	equal(t, must(c.enqueueOnce(full, dedup)), first.ID)
	other := must(c.enqueueOnce(commitsend.Message{Topic: "u", Payload: 2}, dedup))
	must(c.enqueueOnce(commitsend.Message{Topic: "v", Payload: 3, Headers: map[string]string{"user": name}}, dedup))
	must(c.setTimer(daily))

	subjects := commitsend.Subjects{
		Keys: []any{name}, Headers: map[string][]string{"user": {name}}, IDs: []uuid.UUID{other},
		Topics: []string{"t"},
	}
	preview := must(c.preview(subjects))
	equal(t, preview, commitsend.Erased{Messages: 1, Timers: 1, Unsent: preview.Unsent})
	subjects.Topics = nil
	erased := must(c.erase(subjects))
	equal(t, erased, commitsend.Erased{Messages: 3, Timers: 1, Unsent: erased.Unsent})
	equal(t, must(c.pending(name)), nil)
}
