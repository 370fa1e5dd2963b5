//! Finds rows that the sequencer passed, and reopens their gaps.
//!
//! That takes an insert with an explicit number, a clock that was set back during a stalled insert,
//! or lost runs. Retention never deletes a row without a seq, so such a message is late but not
//! lost.

use outbox_core::StoreError;

use super::gaps::{Gap, subtract};
use super::head::{Change, Head, gap, occupied};
use crate::connect::pool::Db;
use crate::limits::{SWEEP_NEWEST_NUMBERS, SWEEP_RUNS};
use crate::schema::runs::BLOCK;
use crate::sql::sql;

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_mysql::sweep";

/// How often a result is stored again because a sequencer was faster.
const ATTEMPTS: usize = 5;

/// A range of numbers, and the runs in it. They are read after the head that bounds the range.
pub(crate) struct Window {
    from: i64,
    pub through: i64,
    runs: Vec<(i64, i64)>,
}

impl Window {
    /// Reads the next runs after the number `after`.
    pub(crate) async fn read(db: &mut Db, head: &Head, after: i64) -> Result<Self, StoreError> {
        let next = sql!(
            "select first_n, last_n from outbox_run force index (first_n) \
              where first_n > {after} - {BLOCK} order by first_n limit {SWEEP_RUNS}",
            after,
            BLOCK,
            SWEEP_RUNS
        );
        let runs: Vec<(i64, i64)> = db.all(next).await?;
        let end = runs.get(SWEEP_RUNS - 1).map_or(i64::MAX, |run| run.1);
        Ok(Self {
            from: after + 1,
            through: end.min(head.unsequenced.high),
            runs,
        })
    }

    /// Reads the highest numbers, where the effects of a replaced table are.
    pub(crate) async fn newest(db: &mut Db, head: &Head) -> Result<Self, StoreError> {
        let after = (head.unsequenced.high - SWEEP_NEWEST_NUMBERS).max(0);
        Self::read(db, head, after).await
    }

    /// Returns the ranges of rows that are neither in a run nor in a gap.
    pub(crate) async fn missed(&self, db: &mut Db, head: &Head) -> Result<Vec<Gap>, StoreError> {
        let all = [Gap(self.from, self.through, head.now.timestamp_micros())];
        let holes = subtract(&all, self.runs.iter().copied());
        match subtract(&holes, head.gap_ranges()) {
            holes if holes.is_empty() => Ok(holes),
            holes => db.map(occupied(&holes), gap).await,
        }
    }

    /// Returns the ranges of rows that are newer than their runs, in order. It reads every row.
    pub(crate) async fn replaced(&self, db: &mut Db, head: &Head) -> Result<Vec<Gap>, StoreError> {
        let query = sql!(
            "select min(m.n), max(m.n), {now} from outbox_run r force index (first_n) \
                    straight_join outbox_message m force index (primary) \
                 on m.n between r.first_n and r.last_n \
              where r.first_n between {from} - {BLOCK} and {through} \
                and m.n + 0 between {from} and {through} and m.created_at > r.sequenced_at \
              group by r.first_n order by 1",
            now = head.now.timestamp_micros(),
            from = self.from,
            BLOCK,
            through = self.through
        );
        let mut ranges = db.map(query, gap).await?;
        ranges.dedup_by(|next, last| {
            let joins = next.0 <= last.1 + 1;
            if joins {
                last.1 = last.1.max(next.1);
            }
            joins
        });
        Ok(ranges)
    }

    /// Returns the gaps that the window should have, and whether the head lacks any of them. An
    /// open transaction's rows count too.
    async fn gaps(&self, db: &mut Db, head: &Head) -> Result<(Vec<Gap>, bool), StoreError> {
        db.begin_dirty().await?;
        let missed = self.missed(db, head).await?;
        db.commit().await?;
        let outside = [(0, self.from - 1), (self.through + 1, i64::MAX - 1)];
        let known = subtract(&head.unsequenced.gaps, outside);
        let mut gaps = subtract(&known, self.runs.iter().copied());
        gaps.extend(&missed);
        gaps.sort_unstable();
        Ok((gaps, !missed.is_empty()))
    }

    /// Returns whether the window is in order now.
    async fn reopen(&self, db: &mut Db, head: &Head) -> Result<bool, StoreError> {
        let (gaps, any_missed) = self.gaps(db, head).await?;
        if !any_missed {
            return Ok(true);
        }
        let stored = store(db, head, (self.from, self.through), gaps).await?;
        if stored {
            tracing::warn!(
                target: LOGGER,
                "found messages that had no seq; they are delivered now, out of order. Hint: \
                 enqueue only through the procedures, keep the server's clock from jumping, and \
                 restore all of the outbox's tables together"
            );
        }
        Ok(stored)
    }
}

/// Checks the highest numbers, and those between the next runs. It starts again after the last run.
pub(crate) async fn sweep(db: &mut Db, head: &Head) -> Result<(), StoreError> {
    let swept: i64 = db.one(sql!("select swept_n from outbox_store")).await?;
    let window = Window::read(db, head, swept).await?;
    let is_last = window.through >= head.unsequenced.high;
    let next = if is_last { 0 } else { window.through };
    if window.reopen(db, head).await? && next != swept {
        let update = sql!(
            "update outbox_store set swept_n = {next} where one = 1",
            next
        );
        db.run(update).await?;
    }
    if !is_last || swept > 0 {
        let head = Head::read(db).await?;
        newest(db, &head).await?;
    }
    Ok(())
}

pub(crate) async fn newest(db: &mut Db, head: &Head) -> Result<(), StoreError> {
    let window = Window::newest(db, head).await?;
    window.reopen(db, head).await.map(drop)
}

/// Returns the gaps that the numbers from `from` through the head's should have.
pub(crate) async fn gaps_from(db: &mut Db, head: &Head, from: i64) -> Result<Vec<Gap>, StoreError> {
    let (mut gaps, mut after) = (Vec::new(), from - 1);
    while after < head.unsequenced.high {
        let window = Window::read(db, head, after).await?;
        gaps.extend(window.gaps(db, head).await?.0);
        after = window.through;
    }
    Ok(gaps)
}

/// Replaces the gaps in `range` with `gaps`, which were found under the head `seen`. Returns
/// `false` if the head has gone back since, or other sequencers were faster each time.
pub(crate) async fn store(
    db: &mut Db,
    seen: &Head,
    (from, through): (i64, i64),
    gaps: Vec<Gap>,
) -> Result<bool, StoreError> {
    for _ in 0..ATTEMPTS {
        let mut head = Head::read(db).await?;
        if head.last_seq < seen.last_seq
            || head.last_run < seen.last_run
            || head.unsequenced.high < through
            || head.torn_from != seen.torn_from
        {
            break;
        }
        let since = sql!(
            "select first_n, last_n from outbox_run force index (primary) \
              where seq_block >= {seq} div {BLOCK} and last_seq > {seq} order by first_n",
            seq = seen.last_seq,
            BLOCK
        );
        let since: Vec<(i64, i64)> = db.all(since).await?;
        let change = Change {
            left: head.replacing(from, through, subtract(&gaps, since)),
            ..Change::default()
        };
        if head.write(db, change).await? {
            return Ok(true);
        }
    }
    Ok(false)
}
