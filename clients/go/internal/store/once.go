package store

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/google/uuid"

	"commitsend"
)

// Once runs accept and, unless id is a duplicate, handle in one transaction. It reports whether
// that transaction committed.
func Once[Tx any](
	ctx context.Context, in *Inbox[Tx], consumer string, id uuid.UUID,
	handle func(context.Context, Tx) error,
) (bool, error) {
	tx, err := in.driver.Begin(ctx, ForHandler, sql.LevelReadCommitted)
	if err != nil {
		return false, err
	}
	fresh, err := in.dialect.acceptAndMark(ctx, tx.Query, consumer, id)
	// After a failover, a pooled connection to the old primary stays read-only.
	defer tx.end(ctx, err == nil)
	if err != nil || !fresh {
		return false, err
	}
	handlerTx := in.convert(ctx, tx.Native)
	if err := handle(WithTx(ctx, handlerTx), handlerTx); err != nil {
		return false, err
	}
	if err := CheckMark(ctx, in.dialect, tx.Query); err != nil {
		return false, err
	}
	err = tx.Commit(ctx)
	return err == nil, err
}

// CheckMark fails unless a commit would store everything since the transaction was marked.
func CheckMark(ctx context.Context, d Dialect, q Query) error {
	err := d.checkMark(ctx, q)
	if errors.Is(err, sql.ErrTxDone) {
		err = commitsend.ErrTransactionEnded
	}
	if err == nil || ctx.Err() != nil {
		return err
	}
	return CannotCommit(err)
}

// CannotCommit explains an error that keeps a handler's transaction from committing.
func CannotCommit(err error) error {
	return fmt.Errorf("commitsend: cannot commit the handler's transaction: %w. Hint: the handler "+
		"must return database errors, close its rows and leave the transaction open", err)
}
