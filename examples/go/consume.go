// Adds each order to its customer's account exactly once, from Go.
//
//	psql postgres://owner@localhost/shop -f ../consumer.sql
//	DATABASE_URL=postgres://billing@localhost/shop BROKER=localhost:9092 go run .
//
// The message's id and its effect are committed together. Whatever ends this program, the record is delivered again, and
// outbox.accept says whether it was applied. So it ends when its database is away, for its supervisor to start it again.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	name       = "billing" // in the inbox, and as a group of the broker
	attempts   = 5         // then a record becomes a dead letter, and the next one has its turn
	remembered = "14 days" // must be longer than the broker keeps records
)

type order struct {
	Customer    string `json:"customer"`
	AmountCents int64  `json:"amount_cents"`
}

// The effect. What is written through tx counts once; a mail or a call might be repeated.
func apply(ctx context.Context, tx pgx.Tx, placed order) error {
	_, err := tx.Exec(ctx, `insert into account as a values ($1, 1, $2) on conflict (customer) do update
		set orders = a.orders + 1, total_cents = a.total_cents + excluded.total_cents`,
		placed.Customer, placed.AmountCents)
	return err
}

func applyOnce(ctx context.Context, db *pgx.Conn, id string, record *kgo.Record) error {
	return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		var first bool
		if err := tx.QueryRow(ctx, `select outbox.accept($1, $2)`, name, id).Scan(&first); err != nil || !first {
			return err
		}
		var placed order
		if err := json.Unmarshal(record.Value, &placed); err != nil {
			return err
		}
		return apply(ctx, tx, placed)
	})
}

// A header can hold any bytes, but PostgreSQL stores only UTF-8 without NUL.
func text(raw string) string {
	return strings.ReplaceAll(strings.ToValidUTF8(raw, "\ufffd"), "\x00", "\ufffd")
}

func handle(ctx context.Context, db *pgx.Conn, record *kgo.Record) error {
	headers := map[string]string{}
	for _, header := range record.Headers {
		headers[text(header.Key)] = text(string(header.Value))
	}
	if eventType := headers["ce_type"]; eventType != "order.placed" {
		return giveUp(ctx, db, record, headers, 1, errors.New("no handler for event type "+eventType))
	}
	for attempt := 1; ; attempt++ {
		err := applyOnce(ctx, db, headers["ce_id"], record)
		if err == nil || db.IsClosed() {
			return err // Without its database the record is not to blame.
		}
		log.Printf("offset %d, attempt %d: %v", record.Offset, attempt, err)
		if attempt == attempts || isPermanent(err) {
			return giveUp(ctx, db, record, headers, attempt, err)
		}
		time.Sleep(100 * time.Millisecond << (2 * attempt))
	}
}

// The same would happen again to what cannot be read (22 and 23: the database refuses the data).
func isPermanent(err error) bool {
	var syntax *json.SyntaxError
	var field *json.UnmarshalTypeError
	var refused *pgconn.PgError
	return errors.As(err, &syntax) || errors.As(err, &field) ||
		errors.As(err, &refused) && (strings.HasPrefix(refused.Code, "22") || strings.HasPrefix(refused.Code, "23"))
}

// Keeps the record for `outbox dead letters`, which can put it back.
func giveUp(ctx context.Context, db *pgx.Conn, record *kgo.Record, headers map[string]string, attempts int, why error) error {
	own := map[string]string{}
	for name, value := range headers {
		if name == "ce_type" || !strings.HasPrefix(name, "ce_") && name != "content-type" {
			own[name] = value
		}
	}
	payload := append([]byte{}, record.Value...)
	_, err := db.Exec(ctx, `insert into outbox.inbox_dead (consumer, message_id, topic, partition, "offset", key, payload,
			content_type, headers, attempts, error)
		values ($1, substring($2::text from '^[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$')::uuid,
			$3, $4, $5, $6, $7, nullif($8, ''), $9, $10, $11)
		on conflict on constraint inbox_dead_record do update
		set attempts = excluded.attempts, error = excluded.error, dead_at = now()`,
		name, headers["ce_id"], record.Topic, record.Partition, record.Offset, record.Key, payload,
		headers["content-type"], own, attempts, why.Error())
	return err
}

func forgetOldIDs(ctx context.Context, db *pgx.Conn) error {
	_, err := db.Exec(ctx, `delete from outbox.inbox where consumer = $1 and accepted_at < now() - $2::interval`,
		name, remembered)
	return err
}

func run(ctx context.Context) error {
	db, err := pgx.Connect(context.Background(), os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	// Offsets are committed in the background, but only of records that were marked.
	client, err := kgo.NewClient(kgo.SeedBrokers(os.Getenv("BROKER")), kgo.ConsumerGroup(name),
		kgo.ConsumeTopics("orders"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.SessionTimeout(10*time.Second), // then others go on for one that has crashed
		kgo.AutoCommitMarks())
	if err != nil {
		return err
	}
	defer client.Close()
	var pruned time.Time
	for ctx.Err() == nil {
		if time.Since(pruned) > time.Hour {
			if err := forgetOldIDs(context.Background(), db); err != nil {
				return err
			}
			pruned = time.Now()
		}
		fetches := client.PollRecords(ctx, 100)
		for _, record := range fetches.Records() {
			if err := handle(context.Background(), db, record); err != nil {
				return err
			}
			client.MarkCommitRecords(record)
		}
	}
	return client.CommitMarkedOffsets(context.Background())
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}
