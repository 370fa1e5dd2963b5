// Command driver is the consumer that the shared scenario suite runs.
package main

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"log"
	"net/url"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"commitsend/consumer"
	"commitsend/kafka"
	_ "commitsend/metrics"
	"commitsend/mysqloutbox"
	"commitsend/pgxoutbox"
	"commitsend/rabbitmq"
)

func main() {
	reader := metric.NewManualReader()
	otel.SetMeterProvider(metric.NewMeterProvider(metric.WithReader(reader)))
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
	if err := printCounters(reader); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	address, err := url.Parse(os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	if address.Scheme != "mysql" {
		config, err := pgxpool.ParseConfig(address.String())
		if err != nil {
			return err
		}
		config.MaxConns = cmp.Or(int32(number("POOL_SIZE")), config.MaxConns)
		pool, err := pgxpool.NewWithConfig(ctx, config)
		if err != nil {
			return err
		}
		defer pool.Close()
		config = pool.Config()
		// The consumer adapts only its own pool to a pooler.
		config.MaxConns, config.ConnConfig.DefaultQueryExecMode = 2, pgx.QueryExecModeExec
		second, err := pgxpool.NewWithConfig(ctx, config)
		if err != nil {
			return err
		}
		defer second.Close()
		return consume(ctx, pgxoutbox.NewInbox(pool), onPostgres, onPostgres(second))
	}
	config := mysql.NewConfig()
	config.Net, config.Addr, config.DBName = "tcp", address.Host, strings.TrimPrefix(address.Path, "/")
	config.User = address.User.Username()
	config.Passwd, _ = address.User.Password()
	db, err := sql.Open("mysql", config.FormatDSN())
	if err != nil {
		return err
	}
	defer db.Close()
	second, err := sql.Open("mysql", config.FormatDSN())
	if err != nil {
		return err
	}
	defer second.Close()
	second.SetMaxOpenConns(2)
	return consume(ctx, mysqloutbox.NewInbox(db), onMySQL, onMySQL(second))
}

func consume[Tx any](
	ctx context.Context, inbox *consumer.Inbox[Tx], adapt func(Tx) transaction, autocommit transaction,
) error {
	source, err := newSource(os.Getenv("BROKER_URL"), os.Getenv("SOURCE"))
	if err != nil {
		return err
	}
	config, kind := newConfig(), os.Getenv("TRANSACTION")
	go printHealth(config.Health)
	finish := each(apply)
	begin := each(func(ctx context.Context, tx transaction, m consumer.Message) error {
		if err := prepare(ctx, m); err != nil || kind == "closing" {
			return err
		}
		return apply(ctx, tx, m)
	})
	inside := func(ctx context.Context, tx Tx, messages []consumer.Message) error {
		return begin(ctx, adapt(tx), messages)
	}
	outside := func(ctx context.Context, d *consumer.Delivery[Tx], messages []consumer.Message) error {
		if err := begin(ctx, autocommit, messages); err != nil || kind == "none" {
			return err
		}
		return d.Transaction(ctx, func(ctx context.Context, tx Tx) error {
			return finish(ctx, adapt(tx), messages)
		})
	}
	switch without := kind == "closing" || kind == "none"; {
	case without && config.BatchSize > 0:
		return consumer.RunBatchWithoutTransaction(ctx, inbox, source, config, batch(outside))
	case without:
		return consumer.RunWithoutTransaction(ctx, inbox, source, config, single(outside))
	case config.BatchSize > 0:
		return consumer.RunBatch(ctx, inbox, source, config, batch(inside))
	}
	return consumer.Run(ctx, inbox, source, config, single(inside))
}

func newConfig() consumer.Config {
	backoff := time.Duration(number("BACKOFF_MS")) * time.Millisecond
	return consumer.Config{
		Name:            os.Getenv("CONSUMER"),
		IDHeader:        os.Getenv("ID_HEADER"),
		Instance:        os.Getenv("INSTANCE"),
		OnDead:          consumer.OnDead(os.Getenv("ON_DEAD")),
		Workers:         number("WORKERS"),
		BatchSize:       number("BATCH_SIZE"),
		MaxAttempts:     number("MAX_ATTEMPTS"),
		MaxPending:      number("MAX_PENDING"),
		InitialBackoff:  backoff,
		MaxBackoff:      backoff,
		HandlerTimeout:  time.Duration(number("HANDLER_TIMEOUT_MS")) * time.Millisecond,
		ShutdownTimeout: time.Duration(number("SHUTDOWN_TIMEOUT_MS")) * time.Millisecond,
		Connections:     number("CONNECTIONS"),
		OnUnknownType:   consumer.OnUnknownType(os.Getenv("ON_UNKNOWN_TYPE")),
		Listen:          listen(os.Getenv("LISTEN")),
		ReportInterval:  200 * time.Millisecond,
		Health:          new(consumer.Health),
		OnDeadLetter: consumer.DeadLetterFunc(func(_ context.Context, letter consumer.DeadLetter) error {
			_, err := fmt.Println("dead", letter.Message.ID, letter.Attempts)
			return err
		}),
	}
}

func listen(value string) consumer.Listen {
	switch value {
	case "":
		return nil
	case "false":
		return consumer.NoListen
	}
	return pgxoutbox.NewInbox(pgxoutbox.URL(value))
}

// each returns a handler that takes the steps for each message of a type in TYPES.
func each(steps consumer.Handler[transaction]) consumer.BatchHandler[transaction] {
	if types := os.Getenv("TYPES"); types != "" {
		var table consumer.Handlers[transaction]
		known := steps
		for name := range strings.SplitSeq(types, ",") {
			consumer.On(&table, name, func(ctx context.Context, tx transaction, _ []byte, m consumer.Message) error {
				return known(ctx, tx, m)
			})
		}
		steps = table.Handle
	}
	return func(ctx context.Context, tx transaction, messages []consumer.Message) error {
		for _, m := range messages {
			if err := steps(ctx, tx, m); err != nil {
				return err
			}
		}
		return nil
	}
}

func single[Tx any](handler consumer.BatchHandler[Tx]) consumer.Handler[Tx] {
	return func(ctx context.Context, tx Tx, m consumer.Message) error {
		return handler(ctx, tx, []consumer.Message{m})
	}
}

func batch[Tx any](handler consumer.BatchHandler[Tx]) consumer.BatchHandler[Tx] {
	return func(ctx context.Context, tx Tx, messages []consumer.Message) error {
		fmt.Println("batch", len(messages))
		return handler(ctx, tx, messages)
	}
}

// number returns 0, which selects the default, for a variable that is not set.
func number(variable string) int {
	text := os.Getenv(variable)
	n, err := strconv.Atoi(text)
	if text != "" && err != nil {
		log.Fatalf("%s: %v", variable, err)
	}
	return n
}

func newSource(url, name string) (*consumer.Source, error) {
	if strings.HasPrefix(url, "amqp") {
		return rabbitmq.NewSource(url, name)
	}
	opts := []kgo.Opt{kgo.SessionTimeout(6 * time.Second), kgo.HeartbeatInterval(500 * time.Millisecond)}
	if os.Getenv("START") == "now" {
		opts = append(opts, kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()))
	}
	if os.Getenv("BALANCER") == "range" {
		opts = append(opts, kgo.Balancers(kgo.RangeBalancer()))
	}
	return kafka.NewSource(url, strings.Split(name, ","), opts...)
}

func printHealth(health *consumer.Health) {
	var last consumer.State
	for range time.Tick(50 * time.Millisecond) {
		if state := health.State(); state != last {
			fmt.Println("health", state)
			last = state
		}
	}
}

func printCounters(reader *metric.ManualReader) error {
	var collected metricdata.ResourceMetrics
	err := reader.Collect(context.Background(), &collected)
	for _, scope := range collected.ScopeMetrics {
		for _, m := range scope.Metrics {
			if sum, ok := m.Data.(metricdata.Sum[int64]); ok {
				fmt.Println("metric", m.Name, sum.DataPoints[0].Value)
			}
		}
	}
	return err
}
