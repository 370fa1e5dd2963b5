//! Gives seqs to committed rows, in the order of their numbers (`outbox-mysql/README.md`).
//!
//! All of its state is in `outbox_head`, and each write compares the head's version. So any number
//! of processes can run it, and one that dies or freezes leaves nothing behind.

mod gaps;
pub(crate) mod head;
pub(crate) mod integrity;
pub(crate) mod provisional;
pub(crate) mod recovery;
pub(crate) mod sweep;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use outbox_core::{Seq, StoreError};
use tokio::sync::Mutex;
use uuid::Uuid;

use crate::connect::pool::{Db, Lane, Pool};
use crate::limits::{GAP_CHECK_INTERVAL, GAP_GRACE, SEQUENCE_ROWS};
use crate::schema::identity::Origin;
use crate::sql::row::{get, time_or_epoch};
use crate::sql::{Sql, sql};
use gaps::{Gap, Unsequenced, runs};
use head::{Change, Head, gap, occupied, waiting};
use recovery::Caller;

const CONTEXT: &str = "give seqs to new messages";

/// How often a round starts again because another sequencer was faster.
const ATTEMPTS: usize = 4;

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
    pub open: OpenGaps,
}

/// The gaps that are past their grace, and so belong to open transactions.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OpenGaps {
    pub count: u64,
    pub age_max: Duration,
}

impl OpenGaps {
    /// `tail` is an uncommitted row that may be above every committed one.
    pub(crate) fn of(head: &Head, tail: Option<Gap>) -> Self {
        let tail = tail.iter().filter(|tail| tail.0 > head.unsequenced.high);
        let ages = head.unsequenced.gaps.iter().chain(tail);
        let ages = ages.filter_map(|gap| u64::try_from(head.now.timestamp_micros() - gap.2).ok());
        let ages = ages
            .map(Duration::from_micros)
            .filter(|age| *age > GAP_GRACE);
        ages.fold(Self::default(), |all, age| Self {
            count: all.count + 1,
            age_max: all.age_max.max(age),
        })
    }
}

/// What a round is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A session is about to publish, so every seq must be durable.
    Deliver,
    /// An operator is about to change something that depends on seqs.
    Operate,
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
    /// The first row above the head at the last check of the gaps, committed or not.
    tail: Option<Gap>,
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
        let suffices = purpose == Purpose::Operate || latest.durable_seq == latest.last_seq;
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
        let mut db = self.pool.get_current(CONTEXT).await?;
        recovery::ensure(&mut db, Caller::Other { opening: None }).await?;
        drop(db);
        let mut last = self.advance(Purpose::Operate).await?;
        let first_version = last.version;
        while last.more {
            let next = self.advance(Purpose::Operate).await?;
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
        db.check_writable()?;
        if purpose == Purpose::Deliver {
            let settings = &self.pool.connector.settings;
            let fit = db.variables().check(settings.allow_non_durable);
            fit.inspect_err(|_| self.pool.retire_all())?;
        }
        let (mut head, mut more, mut flushed) = (Head::default(), true, false);
        for _ in 0..ATTEMPTS {
            let batch;
            (head, batch) = scan(&mut db, &state.expected).await?;
            db.check_settings(&head.settings)?;
            let is_full = batch.rows.len() >= SEQUENCE_ROWS;
            let checks_gaps = is_full || state.next_gap_check.is_none_or(|at| at <= Instant::now());
            let may_write = checks_gaps || !batch.rows.is_empty();
            if head.torn_from.is_some() || may_write && !head.is_anchored {
                let sound = recovery::ensure(&mut db, Caller::Round).await?;
                if sound.version != head.version || head.torn_from.is_some() {
                    state.expected = sound.unsequenced.clone();
                    head = sound;
                    continue;
                }
            }
            if head.unsequenced != state.expected {
                let scanned = std::mem::replace(&mut state.expected, head.unsequenced.clone());
                // Another sequencer has written. It has often taken every row that the scan found.
                if !is_full && head.unsequenced.has_no_row(&scanned, &batch.rows) {
                    more = false;
                    break;
                }
                continue;
            }
            let mut left = head.unsequenced.clone();
            left.take(&batch.rows);
            // The gaps in a backlog are old when they are found, but mostly those of rollbacks.
            let old = (head.now - GAP_GRACE).timestamp_micros();
            let is_new_and_old = |gap: &Gap| gap.0 > head.unsequenced.high && gap.2 <= old;
            // Without an old gap, the check only finds the tail. New rows do not wait for that.
            let can_wait =
                left.high > head.unsequenced.high && left.gaps.iter().all(|gap| gap.2 > old);
            if checks_gaps && !can_wait || left.gaps.iter().any(is_new_and_old) {
                let started = Instant::now();
                state.tail = close_gaps(&mut db, &mut left, head.now).await?;
                // A transaction with many open rows makes the check slow.
                let pause = GAP_CHECK_INTERVAL.max(started.elapsed() * 20);
                state.next_gap_check = Some(Instant::now() + pause);
            }
            if left != head.unsequenced {
                let change = Change {
                    runs: runs(head.last_seq, batch.rows.iter().map(|(n, _)| *n)),
                    newest: batch.newest,
                    high_id: batch.last_id.filter(|_| left.high > head.unsequenced.high),
                    left,
                    ..Change::default()
                };
                flushed = head.write(&mut db, change).await?;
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
            open: OpenGaps::of(&head, state.tail.filter(|_| !more)),
            origin: head.origin,
            version: head.version,
            last_seq: head.last_seq,
            routes_version: head.routes_version,
            more,
        })
    }
}

/// The lowest committed rows without a seq.
#[derive(Default)]
struct Batch {
    /// Number and creation time.
    rows: Vec<(i64, i64)>,
    newest: Option<DateTime<Utc>>,
    last_id: Option<Uuid>,
}

/// Reads the rows among `expected`, and then the head, which shows if their table was replaced.
async fn scan(db: &mut Db, expected: &Unsequenced) -> Result<(Head, Batch), StoreError> {
    let mut batch = Batch::default();
    let rows = waiting(expected, "n, created_at, id", SEQUENCE_ROWS);
    let head = Head::read_after(db, Some(rows), |row| {
        let created = time_or_epoch(row, 1)?;
        batch.rows.push((get(row, 0)?, created.timestamp_micros()));
        batch.newest = batch.newest.max(Some(created));
        batch.last_id = Some(get(row, 2)?);
        Ok(())
    })
    .await?;
    // A row is newer than the head's clock if the clock was set back.
    let limit = (head.now + GAP_GRACE).timestamp_micros();
    for (_, created) in &mut batch.rows {
        *created = limit.min(*created);
    }
    Ok((head, batch))
}

/// Shrinks the gaps that are past their grace to the rows that exist in them, committed or not.
/// Returns the first row above them all.
async fn close_gaps(
    db: &mut Db,
    left: &mut Unsequenced,
    now: DateTime<Utc>,
) -> Result<Option<Gap>, StoreError> {
    let before = (now - GAP_GRACE).timestamp_micros();
    let old: Vec<Gap> = left.gaps.extract_if(.., |gap| gap.2 <= before).collect();
    let tail = sql!(
        "select n, n, timestampdiff(microsecond, '1970-01-01', created_at) from outbox_message \
          where n > {high} and created_at > '1970-01-01' order by n limit 1",
        high = left.high
    );
    let mut parts = old.chunks(SEQUENCE_ROWS).map(occupied);
    let first = Sql::join(parts.next().into_iter().chain([tail]), "; ", "");
    for queries in [first].into_iter().chain(parts) {
        left.gaps.extend(db.map_dirty(queries, gap).await?);
    }
    left.gaps.sort_unstable();
    Ok(left.gaps.pop_if(|last| last.0 > left.high))
}
