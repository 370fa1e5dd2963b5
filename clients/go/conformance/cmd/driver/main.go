// Command driver is the consumer that the shared scenario suite runs.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/twmb/franz-go/pkg/kgo"

	"commitsend/consumer"
	"commitsend/kafka"
	"commitsend/pgxoutbox"
	"commitsend/rabbitmq"
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	poolConfig, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	poolConfig.MaxConns = 5
	pool, err := pgxpool.NewWithConfig(ctx, poolConfig)
	if err != nil {
		return err
	}
	defer pool.Close()
	source, err := newSource(os.Getenv("BROKER_URL"), os.Getenv("SOURCE"))
	if err != nil {
		return err
	}
	return consumer.Run(ctx, pgxoutbox.NewInbox(pool), source, consumer.Config{
		Name:             os.Getenv("CONSUMER"),
		IDHeader:         os.Getenv("ID_HEADER"),
		Workers:          4,
		MaxAttempts:      3,
		MinBackoff:       50 * time.Millisecond,
		ProgressInterval: 200 * time.Millisecond,
	}, handle)
}

func newSource(url, name string) (*consumer.Source, error) {
	if strings.HasPrefix(url, "amqp") {
		return rabbitmq.NewSource(url, name)
	}
	return kafka.NewSource(url, []string{name},
		kgo.SessionTimeout(6*time.Second), kgo.HeartbeatInterval(500*time.Millisecond))
}

func handle(ctx context.Context, tx pgx.Tx, m consumer.Message) error {
	var header any
	if value, ok := m.Headers["x"]; ok {
		header = strings.ReplaceAll(value, "\x00", "")
	}
	var result string
	err := tx.QueryRow(ctx,
		"select apply($1::uuid, $2::text, $3::bytea, $4::bytea, $5::int, $6::boolean, $7::text)",
		m.ID, m.Topic, m.Key, append([]byte{}, m.Payload...), m.Attempt, m.Tombstone, header,
	).Scan(&result)
	if err != nil {
		return err
	}
	switch result {
	case "fail":
		return errors.New("the scenario asked for a failure")
	case "permanent":
		return consumer.Permanent(errors.New("the scenario asked for a permanent failure"))
	case "swallow":
		_, _ = tx.Exec(ctx, "select 1/0")
	}
	return nil
}
