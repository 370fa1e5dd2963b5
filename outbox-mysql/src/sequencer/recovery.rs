//! Repairs what `integrity.rs` finds.
//!
//! An automatic repair only raises the sequence, and gives new seqs to rows that cannot have been
//! delivered. It deletes no message and no delivery record, so it is harmless in the middle of a
//! restore. Anything else stops delivery until `outbox adopt`.

use chrono::{DateTime, Utc};
use outbox_core::StoreError;

use super::gaps::{Gap, Unsequenced, subtract};
use super::head::{Change, Head};
use super::integrity::{self, ADOPT, Damage, Survey};
use super::sweep::{self, Window};
use crate::connect::pool::Db;
use crate::error::{other, refused, went_back};
use crate::sql::sql;

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_mysql::recovery";

/// A repair starts again when another sequencer has written.
const ATTEMPTS_MAX: usize = 20;

/// What has started a repair.
#[derive(Clone, Copy)]
pub(crate) enum Caller<'a> {
    /// A round of the sequencer. Its sessions must end before the sequence is raised.
    Round,
    /// Anything else. The destination that is being opened keeps its lease.
    Other { opening: Option<&'a str> },
}

/// Returns the head once the tables agree.
///
/// # Errors
/// [`StoreError::Refused`] if that takes `outbox adopt`.
pub(crate) async fn ensure(db: &mut Db, caller: Caller<'_>) -> Result<Head, StoreError> {
    for _ in 0..ATTEMPTS_MAX {
        let Survey {
            mut head,
            damage,
            top,
        } = survey(db).await?;
        let Some(damage) = damage else {
            // A row that took a used number may commit after higher ones have hidden it.
            let since = head.sequenced_at.filter(|_| !head.is_anchored);
            match since {
                Some(since) if lower(db, &mut head, since, top).await? => continue,
                _ => return Ok(head),
            }
        };
        match (damage, caller) {
            (Damage::HeadLost | Damage::RunsLost, _) => {
                return Err(refused(damage.problem(&head), ADOPT));
            }
            (Damage::SequenceBehind(_), Caller::Round) => return Err(went_back()),
            (Damage::SequenceBehind(used), Caller::Other { opening }) => {
                let change = Change {
                    last_seq: used,
                    left: head.unsequenced.clone(),
                    ..Change::default()
                };
                if apply(db, &mut head, damage, change).await? {
                    let release = sql!(
                        "update outbox_lease set owner = null where not destination <=> {opening}",
                        opening
                    );
                    db.run(release).await?;
                }
            }
            (Damage::CounterBehind(since), _) => drop(lower(db, &mut head, since, 0).await?),
            (Damage::RowsReplaced(first), _) => release_replaced(db, first).await?,
            (Damage::GapsLost(from), _) => {
                let gaps = sweep::gaps_from(db, &head, from).await?;
                sweep::store(db, &head, (from, head.unsequenced.high), gaps).await?;
            }
        }
    }
    Err(keeps_changing())
}

async fn survey(db: &mut Db) -> Result<Survey, StoreError> {
    db.begin_snapshot().await?;
    let survey = integrity::survey(db).await?;
    db.commit().await?;
    Ok(survey)
}

fn keeps_changing() -> StoreError {
    other("repair the message sequence", "the tables keep changing")
}

/// Lowers the head below the highest rows above `floor`, committed or not, that were created after
/// `since`. Returns whether there are any.
async fn lower(
    db: &mut Db,
    head: &mut Head,
    since: DateTime<Utc>,
    floor: i64,
) -> Result<bool, StoreError> {
    let high = head.unsequenced.high;
    db.begin_dirty().await?;
    let old = sql!(
        "select n from outbox_message where n > {floor} and n <= {high} and created_at <= {since} \
          order by n desc limit 1",
        floor,
        high,
        since
    );
    let old = db.optional(old).await?.unwrap_or(floor);
    let first = sql!(
        "select min(n) from outbox_message where n > {old} and n <= {high}",
        old,
        high
    );
    let first: Option<i64> = db.one(first).await?;
    db.commit().await?;
    let Some(first) = first else {
        return Ok(false);
    };
    let mut left = head.replacing(first, high, Vec::new());
    left.high = first - 1;
    let change = Change {
        released: vec![(first, high)],
        left,
        ..Change::default()
    };
    apply(db, head, Damage::CounterBehind(since), change).await?;
    Ok(true)
}

/// Reopens the rows from number `first` on that are newer than their runs, until a window has none.
pub(crate) async fn release_replaced(db: &mut Db, first: i64) -> Result<(), StoreError> {
    let mut after = first - 1;
    loop {
        let mut head = Head::read(db).await?;
        let window = Window::read(db, &head, after).await?;
        let replaced = window.replaced(db, &head).await?;
        if replaced.is_empty() || head.torn_from.is_some() {
            return Ok(());
        }
        let mut left = head.unsequenced.clone();
        left.gaps.extend(subtract(&replaced, head.gap_ranges()));
        left.gaps.sort_unstable();
        let change = Change {
            released: ranges(&replaced),
            left,
            ..Change::default()
        };
        if !apply(db, &mut head, Damage::RowsReplaced(first), change).await? {
            return Ok(());
        }
        after = window.through;
    }
}

fn ranges(gaps: &[Gap]) -> Vec<(i64, i64)> {
    gaps.iter().map(|gap| (gap.0, gap.1)).collect()
}

/// Stores an automatic repair, and records it.
async fn apply(
    db: &mut Db,
    head: &mut Head,
    damage: Damage,
    change: Change,
) -> Result<bool, StoreError> {
    let problem = damage.problem(head);
    if !head.write(db, change).await? {
        return Ok(false);
    }
    tracing::warn!(
        target: LOGGER,
        "{problem}. The sequence is repaired, and the waiting messages are delivered"
    );
    let waiting = sql!(
        "select count(*) from outbox_message where n > {high}",
        high = head.unsequenced.high
    );
    let waiting: u64 = db.one(waiting).await?;
    let note = sql!(
        "call outbox_note_recovery(false, 'the store', {waiting})",
        waiting
    );
    db.run(note).await.map(|_| true)
}

/// The repair of `outbox adopt`: derives the head from the runs and the rows, if it must. Every row
/// without a run is then delivered, whether or not it was before.
pub(crate) async fn rebuild(db: &mut Db) -> Result<(), StoreError> {
    for _ in 0..ATTEMPTS_MAX {
        let Survey { head, damage, .. } = survey(db).await?;
        if !damage.is_some_and(Damage::needs_adoption) {
            let head = ensure(db, Caller::Other { opening: None }).await?;
            return sweep::newest(db, &head).await;
        }
        derive(db, head).await?;
    }
    Err(keeps_changing())
}

async fn derive(db: &mut Db, mut head: Head) -> Result<(), StoreError> {
    db.begin_dirty().await?;
    let ends = sql!(
        "select coalesce((select last_n from outbox_run order by first_n desc limit 1), 0), \
                coalesce((select max(n) from outbox_message), 0)"
    );
    let (last_in_run, last_row): (i64, i64) = db.one(ends).await?;
    db.commit().await?;
    let high = last_in_run.min(last_row);
    head.unsequenced = Unsequenced {
        high,
        gaps: Vec::new(),
    };
    let (mut replaced, mut after) = (Vec::new(), 0);
    while after < high {
        let window = Window::read(db, &head, after).await?;
        replaced.extend(window.replaced(db, &head).await?);
        after = window.through;
    }
    let mut released = ranges(&replaced);
    released.extend((high < last_in_run).then_some((high + 1, last_in_run)));
    replaced.extend(sweep::gaps_from(db, &head, 1).await?);
    let change = Change {
        released,
        newest: Some(head.now),
        last_seq: integrity::highest_used(db).await?,
        left: head.replacing(1, high, replaced),
        ..Change::default()
    };
    head.write(db, change).await.map(drop)
}
