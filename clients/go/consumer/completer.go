package consumer

import (
	"context"
	"database/sql"

	"commitsend/internal/source"
	"commitsend/internal/store"
)

// complete claims the jobs of a handler that has succeeded without a closing transaction, together
// with those of other workers. It repeats the claim until the shutdown timeout, so that the handler
// need not run again.
func (d *delivery) complete() outcome {
	records := recordsOf(d.jobs)
	verdicts, err := d.claims.call(d.connected, d.connections, d.kind, records, d.commitClaim)
	for failures := 1; err != nil; failures++ {
		if !d.awaitRetry(d.transactions, failures, err) {
			return outcome{unclaimed: err}
		}
		// One locked message fails a whole claim, so each worker now tries its own.
		err = d.connections.with(d.transactions, func() (err error) {
			verdicts, err = d.commitClaim(records)
			return err
		})
	}
	return outcome{verdicts: verdicts}
}

func (d *delivery) commitClaim(records []*store.Record) ([]store.Verdict, error) {
	ctx, cancel := context.WithTimeout(d.connected, minStatementTimeout)
	defer cancel()
	claim, err := d.store.Claim(ctx, records, d.kind.recorded, minStatementTimeout, sql.LevelReadCommitted)
	if err != nil {
		return nil, err
	}
	if failure := claim.Finish(ctx, nil); failure != nil {
		return nil, failure.Err
	}
	return claim.Verdicts, nil
}

// awaitRetry waits after a failed claim, and returns false if ctx ends.
func (d *delivery) awaitRetry(ctx context.Context, failures int, err error) bool {
	if ctx.Err() == nil {
		d.warnRarely("cannot record a handled message in the inbox; retrying without the handler",
			"id", d.jobs[0].Message.ID, "error", err)
	}
	return source.Sleep(ctx, source.OutageBackoff(failures))
}
