// Command bench consumes a Kafka topic into PostgreSQL, with this module or with a hand-written loop.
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

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/twmb/franz-go/pkg/kgo"

	"commitsend/consumer"
	"commitsend/kafka"
	"commitsend/pgxoutbox"
)

const insertEffect = "insert into bench_effect (id, n) values ($1, $2)"

type payload struct{ N int32 }

func main() {
	if err := run(strings.Join(os.Args[1:], " ")); err != nil {
		log.Fatal(err)
	}
}

func run(mode string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()
	broker, topic, name := os.Getenv("BROKER_URL"), os.Getenv("SOURCE"), os.Getenv("CONSUMER")
	source, err := kafka.NewSource(broker, []string{topic})
	if err != nil {
		return err
	}
	inbox, config := pgxoutbox.NewInbox(pool), consumer.Config{Name: name}
	switch mode {
	case "loop":
		if err := loop(ctx, pool, broker, topic, name); ctx.Err() == nil {
			return err
		}
		return nil
	case "single":
		return consumer.Run(ctx, inbox, source, config, applyOne)
	case "batch":
		return consumer.RunBatch(ctx, inbox, source, config, applyBatch)
	}
	return errors.New("usage: bench loop|single|batch")
}

func applyOne(ctx context.Context, tx pgx.Tx, m consumer.Message) error {
	var p payload
	if err := m.JSON(&p); err != nil {
		return err
	}
	_, err := tx.Exec(ctx, insertEffect, [16]byte(m.ID), p.N)
	return err
}

func applyBatch(ctx context.Context, tx pgx.Tx, messages []consumer.Message) error {
	ids, numbers := make([][16]byte, len(messages)), make([]int32, len(messages))
	for i, m := range messages {
		var p payload
		if err := m.JSON(&p); err != nil {
			return err
		}
		ids[i], numbers[i] = m.ID, p.N
	}
	_, err := tx.Exec(ctx,
		"insert into bench_effect (id, n) select * from unnest($1::uuid[], $2::integer[])", ids, numbers)
	return err
}

func loop(ctx context.Context, pool *pgxpool.Pool, broker, topic, name string) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.TrimPrefix(broker, "kafka://")),
		kgo.ConsumerGroup(name), kgo.ConsumeTopics(topic))
	if err != nil {
		return err
	}
	defer client.Close()
	for {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for _, record := range fetches.Records() {
			err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return applyRecord(ctx, tx, name, record) })
			if err != nil {
				return err
			}
		}
	}
}

func applyRecord(ctx context.Context, tx pgx.Tx, name string, record *kgo.Record) error {
	var id [16]byte
	var p payload
	err := json.Unmarshal(record.Value, &p)
	for _, header := range record.Headers {
		if header.Key == "ce_id" && err == nil {
			id, err = uuid.ParseBytes(header.Value)
		}
	}
	if err != nil {
		return err
	}
	inserted, err := tx.Exec(ctx,
		"insert into outbox.inbox (consumer, message_id) values ($1, $2) on conflict do nothing", name, id)
	if inserted.RowsAffected() == 1 {
		_, err = tx.Exec(ctx, insertEffect, id, p.N)
	}
	return err
}
