//! Gives seqs to committed rows, in the order of their numbers (`docs/internals/mysql.md`).
//!
//! All of its state is in `outbox_head`, and each write compares the head's version. So any number
//! of processes can run it, and one that dies or freezes leaves nothing behind.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Instant;

use chrono::{DateTime, Utc};
use outbox_core::{Seq, StoreError};
use tokio::sync::Mutex;

use crate::error::{missing_row, outage};
use crate::gaps::{Gap, Unsequenced, runs};
use crate::head::{Head, Origin, gap, occupied};
use crate::limits::{GAP_CHECK_INTERVAL, GAP_GRACE, RANGES_MAX, SEQUENCE_ROWS};
use crate::pool::{Db, Lane, Pool};
use crate::recovery;
use crate::row::{Column, bytes, get};
use crate::sql::{Sql, sql};

const CONTEXT: &str = "give seqs to new messages";

/// How often a round starts again because another sequencer was faster.
const ATTEMPTS: usize = 3;

/// The result of a round.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress {
    pub origin: Origin,
    pub version: i64,
    pub last_seq: Seq,
    /// Sessions read no further. Without a binary log, a commit is visible before it is flushed.
    pub durable_seq: Seq,
    /// The routes of this version, or of a later one, cover every seq up to `last_seq`.
    pub routes_version: Vec<u8>,
    /// Committed rows may still be without a seq.
    pub more: bool,
}

/// What a round is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A session is about to publish, so every seq must be durable.
    Deliver,
    /// An operator is about to look.
    Inspect,
}

pub(crate) struct Sequencer {
    pool: Arc<Pool>,
    rounds_started: AtomicU64,
    state: Mutex<State>,
    latest: RwLock<Arc<Progress>>,
}

#[derive(Default)]
struct State {
    /// The number of the last round that succeeded.
    finished: u64,
    /// What the head held last. The next scan assumes it, and then checks.
    expected: Unsequenced,
    next_gap_check: Option<Instant>,
}

impl Sequencer {
    pub(crate) fn new(pool: Arc<Pool>) -> Self {
        let mut state = State::default();
        // The first scan then reads only the head.
        state.expected.high = i64::MAX;
        Self {
            pool,
            rounds_started: AtomicU64::new(0),
            state: Mutex::new(state),
            latest: RwLock::default(),
        }
    }

    /// Returns the result of the last round.
    pub(crate) fn latest(&self) -> Arc<Progress> {
        self.latest
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Returns the result of a round that started after this call. Concurrent callers share one.
    pub(crate) async fn advance(&self, purpose: Purpose) -> Result<Arc<Progress>, StoreError> {
        let asked = self.rounds_started.load(Ordering::SeqCst);
        let mut state = self.state.lock().await;
        let latest = self.latest();
        let suffices = purpose == Purpose::Inspect || latest.durable_seq == latest.last_seq;
        if state.finished > asked && suffices {
            return Ok(latest);
        }
        let round = self.rounds_started.fetch_add(1, Ordering::SeqCst) + 1;
        let progress = Arc::new(self.round(&mut state, &latest, purpose).await?);
        *self.latest.write().unwrap_or_else(PoisonError::into_inner) = progress.clone();
        state.finished = round;
        Ok(progress)
    }

    /// Returns when every row that was committed before this call has a seq.
    pub(crate) async fn catch_up(&self) -> Result<(), StoreError> {
        let mut last = self.advance(Purpose::Inspect).await?;
        let first_version = last.version;
        while last.more {
            let next = self.advance(Purpose::Inspect).await?;
            // A distant client can lose every race with a busy relay. The relay's second write
            // comes from a scan after this call, and a batch that was not full left nothing.
            if next.version > last.version.max(first_version + 1)
                && next.last_seq - last.last_seq < SEQUENCE_ROWS as i64
            {
                break;
            }
            last = next;
        }
        Ok(())
    }

    async fn round(
        &self,
        state: &mut State,
        before: &Progress,
        purpose: Purpose,
    ) -> Result<Progress, StoreError> {
        let mut db = self.pool.get(Lane::Sequencer, CONTEXT).await?;
        let (mut head, mut more, mut flushed) = (Head::default(), true, false);
        for _ in 0..ATTEMPTS {
            let rows;
            (head, rows) = scan(&mut db, &state.expected).await?;
            if head.read_only {
                if purpose == Purpose::Deliver {
                    self.pool.retire_all();
                }
                return Err(outage("the server is read-only"));
            }
            if head.emptied {
                recovery::recover(&mut db, &head, None).await?;
                continue;
            }
            if head.unsequenced != state.expected {
                state.expected = head.unsequenced.clone();
                continue;
            }
            let is_full = rows.len() >= SEQUENCE_ROWS;
            let mut left = head.unsequenced.clone();
            left.take(&rows);
            if is_full || state.next_gap_check.is_none_or(|at| at <= Instant::now()) {
                let started = Instant::now();
                close_gaps(&mut db, &mut left.gaps, head.now).await?;
                // A transaction with many open rows makes the check slow.
                let pause = GAP_CHECK_INTERVAL.max(started.elapsed() * 20);
                state.next_gap_check = Some(Instant::now() + pause);
            }
            if left != head.unsequenced {
                let runs = runs(head.last_seq, rows.iter().map(|(n, _)| *n));
                flushed = head.write(&mut db, &runs, left).await?;
                if !flushed {
                    continue;
                }
                state.expected = head.unsequenced.clone();
            }
            more = is_full;
            break;
        }
        let known = if head.origin == before.origin {
            before.durable_seq
        } else {
            0
        };
        if !flushed && head.last_seq > known && purpose == Purpose::Deliver {
            // The redo log is flushed in order, so this commit makes earlier ones durable.
            db.run(sql!(
                "update outbox_store set flushes = flushes + 1 where one = 1"
            ))
            .await?;
            flushed = true;
        }
        Ok(Progress {
            durable_seq: if flushed {
                head.last_seq
            } else {
                known.min(head.last_seq)
            },
            origin: head.origin,
            version: head.version,
            last_seq: head.last_seq,
            routes_version: head.routes_version,
            more,
        })
    }
}

/// Reads the head, and the lowest committed rows among `expected` as number and creation time. One
/// statement reads the rows: a snapshot that shows a row also shows every earlier commit.
async fn scan(db: &mut Db, expected: &Unsequenced) -> Result<(Head, Vec<(i64, i64)>), StoreError> {
    let ranges = expected.gaps.iter();
    let ranges = ranges.map(|gap| sql!("n between {from} and {to}", from = gap.0, to = gap.1));
    let ranges: Vec<Sql> = ranges
        .chain([sql!("n > {high}", high = expected.high)])
        .collect();
    let selects = ranges.chunks(RANGES_MAX).map(|ranges| {
        sql!(
            "(select n, created_at from outbox_message force index (primary) where {ranges} \
              order by n limit {SEQUENCE_ROWS})",
            ranges = Sql::join(ranges, " or ", "false"),
            SEQUENCE_ROWS
        )
    });
    let mut select = Sql::join(selects, " union all ", "");
    if ranges.len() > RANGES_MAX {
        select = sql!(
            "{select} order by n limit {SEQUENCE_ROWS}",
            select,
            SEQUENCE_ROWS
        );
    }
    let (mut head, mut rows) = (None, Vec::new());
    db.each(
        sql!("{head}; {select}", head = Head::query(), select),
        |result, row| {
            match result {
                0 => head = Some(Head::from_row(row)?),
                _ => {
                    let created = bytes(row, 1)?.and_then(DateTime::<Utc>::parse);
                    rows.push((
                        get(row, 0)?,
                        created.map_or(i64::MAX, |t| t.timestamp_micros()),
                    ));
                }
            }
            Ok(ControlFlow::Continue(()))
        },
    )
    .await?;
    let head = head.ok_or_else(|| missing_row("outbox_head"))?;
    // A row can be newer than the head's clock: it was read later, or the clock was set back.
    let limit = (head.now + GAP_GRACE).timestamp_micros();
    rows.iter_mut()
        .for_each(|(_, created)| *created = limit.min(*created));
    Ok((head, rows))
}

/// Shrinks the gaps that are past their grace to the rows that exist in them, committed or not.
async fn close_gaps(
    db: &mut Db,
    gaps: &mut Vec<Gap>,
    now: DateTime<Utc>,
) -> Result<(), StoreError> {
    let before = (now - GAP_GRACE).timestamp_micros();
    let old: Vec<Gap> = gaps.extract_if(.., |gap| gap.2 <= before).collect();
    for old in old.chunks(SEQUENCE_ROWS) {
        let probe = sql!(
            "set transaction isolation level read uncommitted; start transaction; {rows}; commit",
            rows = occupied(old)
        );
        gaps.extend(db.map(probe, gap).await?);
    }
    gaps.sort_unstable();
    Ok(())
}
