//! Recovery from a message sequence that went back, after messages were deleted and
//! `sqlite_sequence` was reset. Writers then commit messages below a cursor.
//!
//! SQLite gives a new row a seq above every existing one, so these skipped messages and their
//! successors are the end of the table. They move above the cursors, in their order. A session does
//! this when it opens, and maintenance does it before it deletes anything. No delivery record is
//! deleted: `outbox doctor` reports those that are left without a message.

use outbox_core::{Seq, StoreError};
use sqlx::{AssertSqlSafe, SqliteConnection};

use crate::error::failed;
use crate::handle::{SqliteStore, commit};
use crate::schema::audit::note;
use crate::schema::preconditions::{REBUILT, is_intact, needs_adopt};
use crate::schema::row::{get, now};
use crate::schema::sequence::set_sequence;

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_sqlite::recovery";

const CONTEXT: &str = "check the message sequence";

/// The sequence, the highest seq in the file, and the seq after which messages were skipped: they
/// were created after a destination had settled their seq. `?1` is the current time.
const SURVEY: &str = "SELECT \
     coalesce((SELECT CAST(seq AS integer) FROM sqlite_sequence WHERE name = 'outbox_message'), 0), \
     max(coalesce((SELECT max(cursor) FROM outbox_progress), 0), \
         coalesce((SELECT max(seq) FROM outbox_message), 0), \
         coalesce((SELECT max(seq) FROM outbox_delivery), 0)), \
     (SELECT min(coalesce((SELECT m.seq FROM outbox_message m \
                            WHERE m.seq <= p.cursor AND m.created_at <= p.settled_at \
                            ORDER BY m.seq DESC LIMIT 1), 0)) \
        FROM outbox_progress p \
       WHERE (SELECT m.created_at FROM outbox_message m WHERE m.seq <= p.cursor \
               ORDER BY m.seq DESC LIMIT 1) BETWEEN p.settled_at + 1 AND ?1)";

/// Moves the messages after seq `?1` to the seqs after `?2`.
const MOVE: &str = "UPDATE outbox_message \
     SET seq = seq + (SELECT ?2 + 1 - min(seq) FROM outbox_message WHERE seq > ?1) WHERE seq > ?1";

/// Voids what other sessions have read under the old seqs.
const RELEASE: &str = "UPDATE outbox_lease SET owner = NULL WHERE destination IS NOT ?";

/// The sequence, and the creation time of the message at seq `?`.
const PROBE: &str = "SELECT \
     coalesce((SELECT CAST(seq AS integer) FROM sqlite_sequence WHERE name = 'outbox_message'), 0), \
     (SELECT created_at FROM outbox_message WHERE seq = ?)";

/// The state of the sequence.
pub(crate) struct SequenceState {
    /// The sequence's value.
    pub(crate) last: Seq,
    /// The highest seq that anything in the file refers to.
    pub(crate) used: Seq,
    /// Skipped messages start after this seq.
    pub(crate) skipped_after: Option<Seq>,
}

impl SequenceState {
    pub(crate) async fn read(connection: &mut SqliteConnection) -> Result<Self, StoreError> {
        let row = sqlx::query(SURVEY).bind(now()).fetch_one(connection).await;
        let row = row.map_err(|e| failed(CONTEXT, e))?;
        Ok(Self {
            last: get(&row, 0)?,
            used: get(&row, 1)?,
            skipped_after: get(&row, 2)?,
        })
    }

    pub(crate) fn needs_repair(&self) -> bool {
        self.last < self.used || self.skipped_after.is_some()
    }
}

/// Advances the sequence and moves skipped messages, if there is anything to do. `opening` is the
/// destination whose session is about to open, and which keeps its lease.
pub(crate) async fn recover(
    store: &SqliteStore,
    connection: &mut SqliteConnection,
    opening: Option<&str>,
) -> Result<(), StoreError> {
    if !is_intact(connection).await? {
        return Err(needs_adopt(REBUILT.to_owned()));
    }
    if !SequenceState::read(connection).await?.needs_repair() {
        return Ok(());
    }
    let mut tx = store.write().await?;
    repair(store, &mut tx, opening).await?;
    commit(tx).await
}

/// Does the work of [`recover`] in the caller's write transaction.
pub(crate) async fn repair(
    store: &SqliteStore,
    tx: &mut SqliteConnection,
    opening: Option<&str>,
) -> Result<(), StoreError> {
    let sequence = SequenceState::read(tx).await?;
    if !sequence.needs_repair() {
        return Ok(());
    }
    let mut last = (sequence.used.max(sequence.last)).max(store.witness().highest()?);
    let mut messages = 0;
    if let Some(after) = sequence.skipped_after {
        let moved = sqlx::query(MOVE).bind(after).bind(last);
        let moved = moved.execute(&mut *tx).await;
        messages = moved.map_err(|e| failed(CONTEXT, e))?.rows_affected();
        last = last.max(SequenceState::read(tx).await?.used);
    }
    if messages > 0 {
        let release = sqlx::query(RELEASE).bind(opening.map(str::to_owned));
        let released = release.execute(&mut *tx).await;
        released.map_err(|e| failed(CONTEXT, e))?;
    }
    let set = sqlx::raw_sql(AssertSqlSafe(set_sequence(last)));
    let set = set.execute(&mut *tx).await;
    set.map_err(|e| failed(CONTEXT, e))?;
    note(tx, "recover", "the store", messages).await?;
    tracing::warn!(
        target: LOGGER,
        messages,
        "the message sequence moved backwards. It was advanced, and the messages committed in \
         the meantime got new seqs"
    );
    Ok(())
}

/// The last seq that a session has read. A newer message at that seq proves that seqs were reused.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Anchor {
    seq: Seq,
    /// `None` if no message has that seq.
    created_at: Option<i64>,
}

impl Anchor {
    pub(crate) async fn at(tx: &mut SqliteConnection, seq: Seq) -> Result<Self, StoreError> {
        let (_, created_at) = probe(tx, seq).await?;
        Ok(Self { seq, created_at })
    }

    /// Returns the sequence's value, or an error if it went back. The next session repairs that.
    pub(crate) async fn check(self, tx: &mut SqliteConnection) -> Result<Seq, StoreError> {
        let (last, created_at) = probe(tx, self.seq).await?;
        match last >= self.seq && created_at <= self.created_at {
            true => Ok(last),
            false => Err(went_back()),
        }
    }
}

/// The error that ends a session. Opening the next one repairs the sequence.
pub(crate) fn went_back() -> StoreError {
    let text = "the message sequence moved backwards; the relay repairs it when it reconnects";
    StoreError::Outage(text.into())
}

async fn probe(tx: &mut SqliteConnection, seq: Seq) -> Result<(Seq, Option<i64>), StoreError> {
    let row = sqlx::query(PROBE).bind(seq).fetch_one(tx).await;
    let row = row.map_err(|e| failed(CONTEXT, e))?;
    Ok((get(&row, 0)?, get(&row, 1)?))
}
