// Command shop takes orders, bills them and sends receipts. `shop migrate` creates its tables.
package main

import (
	"cmp"
	"context"
	"errors"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"commitsend/consumer"
	"commitsend/kafka"
	"commitsend/pgxoutbox"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"shop/db"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	config, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	config.MaxConns = 16 // Each consumer has 4 workers.
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return err
	}
	defer pool.Close()
	if len(os.Args) > 1 && os.Args[1] == "migrate" {
		return migrateUp(ctx, pool)
	}
	source, err := kafka.NewSource(cmp.Or(os.Getenv("BROKER_URL"), "inbox:"), []string{"orders"})
	if err != nil {
		return err
	}
	invoices := Invoices{db.New(pgxoutbox.ContextDB(pool))}
	inbox, send := pgxoutbox.NewInbox(pool), receipts(os.Getenv("RECEIPTS_URL"))
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		return consumer.Run(ctx, inbox, source, consumer.Config{Name: "billing"}, billing(invoices))
	})
	group.Go(func() error {
		return consumer.RunWithoutTransaction(ctx, inbox, source, consumer.Config{Name: "receipts"}, send)
	})
	group.Go(func() error { return serve(ctx, Orders{pool}) })
	return group.Wait()
}

// serve returns when ctx has ended and the open requests have finished.
func serve(ctx context.Context, orders Orders) error {
	routes := http.NewServeMux()
	routes.Handle("POST /orders", orders)
	address := "127.0.0.1:" + cmp.Or(os.Getenv("PORT"), "3000")
	server := &http.Server{Addr: address, Handler: routes, ReadTimeout: 10 * time.Second}
	stopped := make(chan error, 1)
	context.AfterFunc(ctx, func() { stopped <- server.Shutdown(context.Background()) })
	if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return <-stopped
}
