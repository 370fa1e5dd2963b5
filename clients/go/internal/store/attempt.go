package store

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"commitsend"
)

// verifyTicketSQL fails with endedText unless its column ticket names this transaction. It replaces
// inbox_verify on PostgreSQL, where the handler may have set a role that cannot call that.
const (
	endedText       = "the handler ended its transaction"
	verifyTicketSQL = `select (case pg_catalog.pg_current_xact_id_if_assigned()::text when ticket
		then '1' else '` + endedText + `' end)::int`
)

// The driver needs the commit's SQL before the ticket is known, so the ticket travels in a setting
// that ends with the transaction. The ticket 0 means that nothing was claimed.
const (
	claimSQL           = "select claim from {schema}.inbox_claim($1, $2, $3, $4, $5) claim" + keepTicketSQL
	claimRecordedSQL   = "select claim from {schema}.inbox_claim_recorded($1, $2, $3, $4) claim" + keepTicketSQL
	keepTicketSQL      = " where set_config('commitsend.ticket', split_part(claim, ' ', 2), true) is not null"
	verifyAndCommitSQL = verifyTicketSQL + `
		from current_setting('commitsend.ticket', true) ticket where ticket is distinct from '0'; commit`
)

// Attempt is the open transaction of a claim. Finish, Rollback or Abandon must end it.
type Attempt struct {
	// Verdicts has one element for each record.
	Verdicts []Verdict
	ticket   uint64
	tx       Transaction
	dialect  Dialect
}

// Failure is why an attempt did not commit.
type Failure struct {
	Err error
	// Ticket lets inbox_requeue find out whether the handler committed by itself. It is empty if the
	// consumer's own commit failed.
	Ticket string
	// Ended means that the handler is known to have ended the transaction.
	Ended bool
	// Intact means that the handler is known to have left the transaction open.
	Intact bool
}

// Claim begins an attempt. The records are all from the broker, or all from the queue with the
// same number of attempts. The level 0 is READ COMMITTED.
func (c *Consumer) Claim(
	ctx context.Context, records []*Record, recorded bool, timeout time.Duration, level sql.IsolationLevel,
) (*Attempt, error) {
	args := []any{c.Name, references(records), records[0].attemptsArg(), recorded, ceilMillis(timeout)}
	function, statement := "inbox_claim", c.claimSQL
	if c.claimsAsRecorded(records, recorded) {
		function, statement, args = "inbox_claim_recorded", c.claimRecordedSQL, slices.Delete(args, 3, 4)
	}
	a := &Attempt{dialect: c.dialect}
	level = cmp.Or(level, sql.LevelReadCommitted)
	var result string
	var err error
	if c.driver.BeginWith != nil {
		a.tx, err = c.driver.BeginWith(ctx, level, Statement{statement, args}, &result, verifyAndCommitSQL)
	} else if a.tx, err = c.driver.Begin(ctx, ForHandler, level); err == nil {
		if err = c.call(ctx, a.tx.Query, function, args, &result); err != nil {
			a.tx.end(ctx, false)
		}
	}
	if err != nil {
		return nil, err
	}
	letters, ticket, _ := strings.Cut(result, " ")
	a.Verdicts = parseVerdicts(letters)
	if a.ticket, err = strconv.ParseUint(ticket, 10, 64); err != nil || len(a.Verdicts) != len(records) {
		a.tx.end(ctx, false)
		return nil, unexpected(function, result, records)
	}
	return a, nil
}

// claimsAsRecorded chooses inbox_claim_recorded. On MySQL, only that one is cheap for every batch.
func (c *Consumer) claimsAsRecorded(records []*Record, recorded bool) bool {
	const minBatch = 4
	_, isMySQL := c.dialect.(MySQL)
	return c.hasRuns && (recorded || isMySQL && len(records) >= minBatch)
}

// Native returns the driver's transaction.
func (a *Attempt) Native() any { return a.tx.Native }

// Finish commits if cause, the handler's result, is nil. It returns nil if that has succeeded.
func (a *Attempt) Finish(ctx context.Context, cause error) *Failure {
	defer a.tx.end(ctx, true)
	var problem error
	commitVerifies := cause == nil && a.tx.IsIntact != nil && a.tx.IsIntact()
	if slices.Contains(a.Verdicts, Apply) && !commitVerifies {
		problem = a.tx.Exec(ctx, a.dialect.verifySQL(a.ticket))
	}
	if cause == nil && problem == nil {
		if problem = a.tx.Commit(ctx); problem == nil {
			return nil
		}
		if !hasEnded(problem) {
			return &Failure{Err: fmt.Errorf("the commit failed: %w", problem)}
		}
	}
	if !hasEnded(problem) {
		if cause == nil {
			cause = CannotCommit(problem)
		}
		failure := a.failure(cause)
		failure.Intact = problem == nil
		return failure
	}
	ended := errors.New("the handler ended its transaction. " +
		"Hint: leave commit and rollback to the consumer, and return every database error")
	if cause != nil {
		ended = fmt.Errorf("%w. It reported: %w", ended, cause)
	}
	failure := a.failure(ended)
	// On MySQL, a deadlock ends the transaction too.
	_, failure.Ended = a.dialect.(Schema)
	return failure
}

// Rollback ends an attempt that no handler has seen.
func (a *Attempt) Rollback(ctx context.Context) { a.tx.end(ctx, true) }

// Abandon ends an attempt whose handler may run until returned is closed.
func (a *Attempt) Abandon(cause error, returned <-chan struct{}) *Failure {
	a.tx.Abandon()
	if a.tx.Reclaim != nil {
		go func() {
			<-returned
			a.tx.Reclaim()
		}()
	}
	return a.failure(cause)
}

func (a *Attempt) failure(err error) *Failure {
	return &Failure{Err: err, Ticket: strconv.FormatUint(a.ticket, 10)}
}

// hasEnded reports whether inbox_verify or the driver found that the transaction had ended.
func hasEnded(err error) bool {
	if sqlState(err) == "22P02" {
		// A deferred trigger can fail the commit with the same SQLSTATE.
		return strings.Contains(err.Error(), endedText)
	}
	return MySQLNumber(err) == mysqlRejected ||
		errors.Is(err, sql.ErrTxDone) || errors.Is(err, commitsend.ErrTransactionEnded)
}

func ceilMillis(d time.Duration) int64 {
	if d <= 0 {
		return 0
	}
	return (d - 1).Milliseconds() + 1
}
