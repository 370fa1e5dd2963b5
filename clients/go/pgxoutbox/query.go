package pgxoutbox

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"commitsend"
	"commitsend/internal/store"
)

// The transaction states that the server reports after each statement.
const (
	statusIdle = 'I'
	statusOpen = 'T'
)

// query runs this package's statements without preparing them, so that they work behind any pooler.
func query(db Querier) store.Query {
	return func(ctx context.Context, sql string, args ...any) (store.Rows, func(), error) {
		config := configOf(db)
		if config != nil && config.DefaultQueryExecMode == pgx.QueryExecModeCacheStatement {
			args = append([]any{unpreparedMode(config)}, args...)
		}
		return defaultQuery(db)(ctx, sql, args...)
	}
}

func defaultQuery(db Querier) store.Query {
	return func(ctx context.Context, sql string, args ...any) (store.Rows, func(), error) {
		rows, err := db.Query(ctx, sql, args...)
		if err != nil {
			return nil, nil, err
		}
		return rows, rows.Close, nil
	}
}

// unpreparedMode encodes arguments as pgx's default mode does. The second choice is safe behind a
// pooler only in a transaction.
func unpreparedMode(config *pgx.ConnConfig) pgx.QueryExecMode {
	if config.DescriptionCacheCapacity > 0 {
		return pgx.QueryExecModeCacheDescribe
	}
	return pgx.QueryExecModeDescribeExec
}

func configOf(db Querier) *pgx.ConnConfig {
	switch db := db.(type) {
	case *pgxpool.Pool:
		return db.Config().ConnConfig
	case *pgx.Conn:
		return db.Config()
	case pgx.Tx:
		if conn := connOf(db); conn != nil {
			return conn.Config()
		}
	}
	return nil
}

// connOf returns nil for a mock.
func connOf(tx pgx.Tx) *pgx.Conn {
	if conn := tx.Conn(); conn != nil && conn.PgConn() != nil {
		return conn
	}
	return nil
}

// checkOpen fails if a statement has ended tx. pgx would run the next one in autocommit mode.
func checkOpen(ctx context.Context, tx pgx.Tx) error {
	if store.FakeOf(ctx) != nil {
		// tx may be nil.
		return nil
	}
	if conn := connOf(tx); conn != nil && conn.PgConn().TxStatus() == statusIdle {
		return ended(pgx.ErrTxClosed)
	}
	return nil
}

// ended makes pgx.ErrTxClosed recognizable to code that does not import pgx.
func ended(err error) error {
	if errors.Is(err, pgx.ErrTxClosed) {
		return fmt.Errorf("%w: %w", commitsend.ErrTransactionEnded, err)
	}
	return err
}
