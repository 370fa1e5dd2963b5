package store

import (
	"context"
	"database/sql/driver"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
)

// Outcome is how a transaction ended.
type Outcome int

const (
	// Committed means that the transaction committed.
	Committed Outcome = iota
	// Duplicate means that the inbox already had the message.
	Duplicate
	// Failed means that the handler failed, or its writes could not be committed.
	Failed
	// Unavailable means that the database could not be used.
	Unavailable
	// Disconnected means that the connection ended after the handler started, and the server gave
	// no reason. Either the network or the handler may be the cause.
	Disconnected
	// Misconfigured means that the schema or a privilege is missing, so a retry cannot succeed.
	Misconfigured
)

// sqlState returns the SQLSTATE of a pgx or lib/pq error, or "".
func sqlState(err error) string {
	var server interface{ SQLState() string }
	if errors.As(err, &server) {
		return server.SQLState()
	}
	return ""
}

func hasState(err error, prefixes ...string) bool {
	state := sqlState(err)
	return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(state, p) })
}

// isOutage reports whether the server rejected a statement because of its own condition.
func isOutage(err error) bool {
	return hasState(err, "08", "53", "57P", "25006") || hasNumber(err, mysqlOutages)
}

// isDisconnect reports whether err, from a commit or rollback, means that the connection is gone.
func isDisconnect(err error) bool {
	var network net.Error
	return err != nil && (errors.As(err, &network) ||
		errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, driver.ErrBadConn) ||
		// This is pgconn.ErrConnClosed. Importing it would link pgx into programs that use lib/pq.
		strings.Contains(err.Error(), "conn closed"))
}

// ownOutcome classifies the error of one of this package's statements.
func ownOutcome(err error) Outcome {
	switch {
	case err == nil:
		return Committed
	case hasState(err, "22", "3F", "42"), hasNumber(err, mysqlMissing), hasNumber(err, mysqlDenied),
		MySQLNumber(err) == mysqlRejected:
		return Misconfigured
	}
	return Unavailable
}

func commitOutcome(err error) Outcome {
	switch {
	case err == nil:
		return Committed
	case isOutage(err):
		return Unavailable
	case isDisconnect(err):
		return Disconnected
	}
	return Failed
}

// handlerOutcome classifies a handler's error and rolls back.
func handlerOutcome(ctx context.Context, d Dialect, tx Transaction, err error) Outcome {
	if d.interrupted(ctx, tx.Query, err) {
		return Unavailable
	}
	rollbackErr := rollback(ctx, tx)
	switch {
	case errors.Is(err, context.DeadlineExceeded), hasState(err, "57014", "25P03", "25P04"):
		// A timeout can close the connection, but the slow handler is the cause.
		return Failed
	case isOutage(rollbackErr):
		return Unavailable
	case isDisconnect(rollbackErr):
		return Disconnected
	}
	return Failed
}
