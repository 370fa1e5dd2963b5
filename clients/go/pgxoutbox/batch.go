package pgxoutbox

import (
	"context"
	"fmt"
	"runtime"

	"github.com/jackc/pgx/v5"
)

// runBatch sends batch, runs its callbacks, and returns its closed results.
//
// Before 5.9, pgx panics if a batch gets two FATAL errors. PgBouncer adds the second one when a
// backend is terminated. pgx has closed the connection by then, so that is a lost connection.
func runBatch(ctx context.Context, conn *pgx.Conn, batch *pgx.Batch) (results pgx.BatchResults, err error) {
	defer func() {
		cause := recover()
		if failure, ok := cause.(runtime.Error); ok && conn.IsClosed() {
			err = fmt.Errorf("the server closed the connection, and pgx failed: %w", failure)
		} else if cause != nil {
			panic(cause)
		}
	}()
	results = conn.SendBatch(ctx, batch)
	return results, results.Close()
}
