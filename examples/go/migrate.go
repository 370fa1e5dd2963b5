package main

import (
	"context"
	"embed"
	"errors"

	"commitsend/pgxoutbox"
	"github.com/golang-migrate/migrate/v4"
	"github.com/golang-migrate/migrate/v4/database/pgx/v5"
	"github.com/golang-migrate/migrate/v4/source/iofs"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
)

//go:embed migrations
var migrations embed.FS

func migrateUp(ctx context.Context, pool *pgxpool.Pool) error {
	files, err := iofs.New(migrations, "migrations")
	if err != nil {
		return err
	}
	database, err := pgx.WithInstance(stdlib.OpenDBFromPool(pool), &pgx.Config{})
	if err != nil {
		return err
	}
	defer database.Close()
	migrator, err := migrate.NewWithInstance("iofs", files, "pgx", database)
	if err != nil {
		return err
	}
	if err := migrator.Up(); err != nil && !errors.Is(err, migrate.ErrNoChange) {
		return err
	}
	return pgxoutbox.MigrateAtLeast(ctx, pool, 30)
}
