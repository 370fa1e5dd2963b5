// Package store calls the outbox's SQL functions through any driver.
package store

import (
	"context"
	"database/sql"
	"fmt"
	"strings"

	"commitsend"
	"commitsend/internal/options"
)

// Rows is the part of a result that pgx and database/sql share.
type Rows interface {
	Next() bool
	Scan(dest ...any) error
	Err() error
}

// Query runs one statement. The caller must call release when it has read the rows.
type Query func(ctx context.Context, sql string, args ...any) (rows Rows, release func(), err error)

// SQLQuery returns the Query of a *sql.DB, a *sql.Conn or a *sql.Tx.
func SQLQuery(db interface {
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
}) Query {
	return func(ctx context.Context, statement string, args ...any) (Rows, func(), error) {
		rows, err := db.QueryContext(ctx, statement, args...)
		if err != nil {
			return nil, nil, err
		}
		return rows, func() { rows.Close() }, nil
	}
}

// each runs one statement and calls row for each row of its result.
func (q Query) each(ctx context.Context, sql string, args []any, row func(Rows) error) error {
	rows, release, err := q(ctx, sql, args...)
	if err != nil {
		return err
	}
	defer release()
	for rows.Next() {
		if err := row(rows); err != nil {
			return err
		}
	}
	return rows.Err()
}

// scan runs a statement that returns one value.
func (q Query) scan(ctx context.Context, dest any, sql string, args ...any) error {
	return q.each(ctx, sql, args, func(rows Rows) error { return rows.Scan(dest) })
}

// exec runs a statement and discards its result.
func (q Query) exec(ctx context.Context, sql string, args ...any) error {
	return q.each(ctx, sql, args, func(Rows) error { return nil })
}

// Schema is the quoted name of the outbox's schema.
type Schema string

// SchemaOf returns the schema that opts select.
func SchemaOf(opts []commitsend.Option) Schema {
	settings := options.Options{Schema: "outbox"}
	for _, apply := range opts {
		apply(&settings)
	}
	return Schema(`"` + strings.ReplaceAll(settings.Schema, `"`, `""`) + `"`)
}

// sql puts the schema's name into a statement.
func (s Schema) sql(statement string) string {
	return strings.ReplaceAll(statement, "{schema}", string(s))
}

// hint adds the fix to an error about a missing schema or privilege, or about SQLite.
func (s Schema) hint(err error, role string) error {
	switch sqlState(err) {
	case "3F000", "42883", "42P01":
		return fmt.Errorf("commitsend: schema %s is missing or out of date: %w. "+
			"Hint: run `outbox init` on this database", s, err)
	case "42501":
		return fmt.Errorf("commitsend: the role lacks a privilege in schema %s: %w. "+
			"Hint: run `grant %s to ROLE`", s, err, role)
	}
	return HintSQLite(err)
}

// orNull returns SQL NULL for the zero value.
func orNull[T comparable](value T) any {
	var zero T
	if value == zero {
		return nil
	}
	return value
}
