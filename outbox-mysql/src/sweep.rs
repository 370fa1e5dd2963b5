//! Finds rows that the sequencer passed, and reopens their gaps.
//!
//! That takes an insert with an explicit number, or a clock that was set back during a stalled
//! insert. Retention never deletes a row without a seq, so such a message is late but not lost.

use outbox_core::StoreError;

use crate::gaps::{BLOCK, Gap, subtract};
use crate::head::{Head, gap, occupied};
use crate::limits::SWEEP_RUNS;
use crate::pool::Db;
use crate::sql::sql;

/// Checks the numbers between the next runs, and starts again after the last one.
pub(crate) async fn sweep(db: &mut Db) -> Result<(), StoreError> {
    db.begin_snapshot().await?;
    let head = Head::read(db).await?;
    let swept: i64 = db.one(sql!("select swept_n from outbox_store")).await?;
    let next = sql!(
        "select first_n, last_n from outbox_run force index (first_n) \
          where first_n > {swept} - {BLOCK} order by first_n limit {SWEEP_RUNS}",
        swept,
        BLOCK,
        SWEEP_RUNS
    );
    let runs: Vec<(i64, i64)> = db.all(next).await?;
    let end = runs.get(SWEEP_RUNS - 1).map(|run| run.0);
    let through = end.unwrap_or(head.unsequenced.high);
    let holes = subtract(
        &[Gap(swept + 1, through, head.now.timestamp_micros())],
        runs,
    );
    let missed = db
        .map(occupied(&subtract(&holes, open(&head))), gap)
        .await?;
    db.commit().await?;
    let next = end.unwrap_or(0);
    if !head.emptied && !missed.is_empty() {
        reopen(db, missed).await?;
    } else if next != swept {
        db.run(sql!(
            "update outbox_store set swept_n = {next} where one = 1",
            next
        ))
        .await?;
    }
    Ok(())
}

fn open(head: &Head) -> Vec<(i64, i64)> {
    head.unsequenced
        .gaps
        .iter()
        .map(|gap| (gap.0, gap.1))
        .collect()
}

/// If a sequencer is faster, the next round of maintenance finds the same rows.
async fn reopen(db: &mut Db, mut missed: Vec<Gap>) -> Result<(), StoreError> {
    missed.sort_unstable();
    let mut head = Head::read(db).await?;
    let mut left = head.unsequenced.clone();
    missed.retain(|gap| gap.1 <= left.high);
    left.gaps.extend(subtract(&missed, open(&head)));
    left.gaps.sort_unstable();
    if head.write(db, &[], left).await? {
        tracing::warn!(
            ranges = missed.len(),
            "found committed messages that had no seq; they are delivered now, out of order. \
             Hint: enqueue only through the procedures, and keep the server's clock from jumping"
        );
    }
    Ok(())
}
