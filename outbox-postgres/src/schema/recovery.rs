//! Recovery from a message sequence that went back, after `TRUNCATE … RESTART IDENTITY`, `setval`
//! or a switch to a logical replica. Writers then commit messages below a cursor.
//!
//! The schema's function `recover_sequence` finds these messages and gives them new seqs. It runs
//! when a session opens, in each maintenance round, and in `adopt`. An open session only has to
//! notice the reset and end ([`SequenceWatch`]). `outbox-postgres/README.md` describes what is
//! found when.

use chrono::{DateTime, Utc};
use outbox_core::{Pending, Seq, StoreError};
use sqlx::postgres::PgDatabaseError;
use sqlx::{PgConnection, Row};

use crate::connect::lock_wait::is_lock_timeout;
use crate::error::store_error;
use crate::sql::{RECOVER, Statements};

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_postgres::recovery";

/// How many of the newest settled messages a relay checks.
const DEPTH: i64 = 5_000;

/// The most messages that a relay moves. Writers are blocked while it does.
const MESSAGES_MAX: i64 = 50_000;

/// How much of the message table is searched.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Search {
    /// The newest messages and both ends of each partition.
    Sample,
    /// Every message. `same_cluster` is false if the stored snapshots come from another cluster.
    Everything { same_cluster: bool },
}

/// Repairs the sequences and moves skipped messages, if there is anything to do.
pub(crate) async fn recover(
    connection: &mut PgConnection,
    statements: &Statements,
    search: Search,
) -> sqlx::Result<SequenceWatch> {
    let (depth, same_cluster, messages_max) = match search {
        Search::Sample => (Some(DEPTH), true, Some(MESSAGES_MAX)),
        Search::Everything { same_cluster } => (None, same_cluster, None),
    };
    let query = sqlx::query(statements.get(RECOVER)).persistent(false);
    let query = query.bind(depth).bind(same_cluster).bind(messages_max);
    let row = query.fetch_one(connection).await?;
    let moved: Option<i64> = row.try_get(0)?;
    if let Some(messages) = moved {
        tracing::warn!(
            target: LOGGER,
            messages,
            "the message sequence moved backwards. It was advanced, and the messages committed \
             in the meantime got new seqs"
        );
    }
    Ok(SequenceWatch {
        file: row.try_get(1)?,
        repaired: moved.is_some(),
        oldest: None,
        newest: None,
    })
}

/// Converts an error of [`recover`].
pub(crate) fn failed(error: sqlx::Error) -> StoreError {
    let database = error.as_database_error();
    let database = database.and_then(|error| error.try_downcast_ref::<PgDatabaseError>());
    match database.map(|error| (error.code(), error.message(), error.hint())) {
        Some(("55000", problem, Some(hint))) => StoreError::Refused {
            problem: problem.to_owned(),
            cure: hint.to_owned(),
        },
        _ if is_lock_timeout(&error) => StoreError::Outage(
            format!(
                "the message sequence moved backwards, and the repair timed out waiting for a \
                 lock: {error}"
            )
            .into(),
        ),
        _ => store_error("check the message sequence", error),
    }
}

/// The error that ends a session. Opening the next one repairs the sequence.
pub(crate) fn went_back() -> StoreError {
    StoreError::Outage(
        "the message sequence moved backwards, or it or its table was altered; the relay checks \
         both when it reconnects"
            .into(),
    )
}

/// A message's seq and creation time. A newer message at that seq proves that seqs were reused.
pub(crate) type Anchor = (Seq, DateTime<Utc>);

/// Lets an open session notice a reset, even if the sequence has caught up since the last poll.
#[derive(Clone, Debug)]
pub(crate) struct SequenceWatch {
    /// The sequence's file and the message table's OID when the session opened.
    file: Option<i64>,
    /// The sequence was repaired then.
    pub(crate) repaired: bool,
    /// The last message that was read before the previous settle, or else the first page's last.
    oldest: Option<Anchor>,
    newest: Option<Anchor>,
}

impl SequenceWatch {
    pub(crate) fn file(&self) -> Option<i64> {
        self.file
    }

    /// Checks the sequence's last value and file against the highest seq known to be `taken`.
    pub(crate) fn check(&self, last: Seq, file: Option<i64>, taken: Seq) -> Result<(), StoreError> {
        match last >= taken && file == self.file {
            true => Ok(()),
            false => Err(went_back()),
        }
    }

    /// Records the messages of a page.
    pub(crate) fn read(&mut self, messages: &[Pending]) {
        let last = messages.iter().rev().find(|m| m.unreadable.is_none());
        self.newest = last.map(|m| (m.seq, m.created_at)).or(self.newest);
        self.oldest = self.oldest.or(self.newest);
    }

    /// Returns the message that a settle must check before it moves the cursor.
    pub(crate) fn anchor(&self) -> Option<Anchor> {
        self.oldest
    }

    /// Records that a settle found the anchor unchanged.
    pub(crate) fn settled(&mut self) {
        self.oldest = self.newest;
    }
}
