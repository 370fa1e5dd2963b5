//! Accepts the ids of a batch with one statement.
//!
//! `ON CONFLICT` searches the index twice and writes a third WAL record for each id, which more than
//! doubles the cost of the insert. So while no duplicates arrive, a large batch uses a plain
//! `INSERT`. The primary key rejects a duplicate either way, and the transaction then restarts with
//! `ON CONFLICT`.
//!
//! Both statements insert in the order of the ids, so that two transactions with the same ids wait
//! for each other instead of deadlocking.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};

use outbox_core::{Inbox, InboxError};
use sqlx::{Executor, PgConnection, Postgres, Row, Transaction};
use uuid::Uuid;

use super::{PostgresInbox, code, failed};

/// The smallest batch that uses a plain `INSERT`. A smaller one saves less than a round trip costs.
const PLAIN_IDS_MIN: usize = 32;

/// Consecutive new ids before a plain `INSERT` is used. A lower value wastes more inserts where
/// duplicates are frequent, and each of those leaves an error in the server's log.
const STREAK_MIN: u64 = 10_000;

const UNIQUE_VIOLATION: &str = "23505";

/// An id that occurs twice conflicts with the row that was just inserted.
pub(super) const ACCEPT_MANY: &str = "insert into {schema}.inbox (consumer, message_id)
     select $1, id from unnest($2::uuid[]) as ids (id) order by id
     on conflict on constraint inbox_pkey do nothing
     returning message_id";

/// Takes sorted ids.
pub(super) const INSERT_MANY: &str =
    "insert into {schema}.inbox (consumer, message_id) select $1, unnest($2::uuid[])";

const RESTART: &str = "rollback; begin isolation level read committed";

/// Counts the ids since the last duplicate. It starts at zero, because duplicates are most likely
/// after a restart.
#[derive(Debug, Default)]
pub(super) struct Streak(AtomicU64);

impl Streak {
    fn is_long(&self) -> bool {
        self.0.load(Ordering::Relaxed) >= STREAK_MIN
    }

    fn count(&self, accepted: &[bool]) {
        if accepted.contains(&false) {
            self.0.store(0, Ordering::Relaxed);
        } else {
            self.0.fetch_add(accepted.len() as u64, Ordering::Relaxed);
        }
    }
}

impl PostgresInbox {
    /// Accepts `ids` with the cheaper statement if possible. May restart `tx`.
    pub(super) async fn accept_optimistically(
        &self,
        tx: &mut Transaction<'static, Postgres>,
        consumer: &str,
        ids: &[Uuid],
    ) -> Result<Vec<bool>, InboxError> {
        let is_worth_trying = ids.len() >= PLAIN_IDS_MIN && self.streak.is_long();
        if is_worth_trying && self.insert_or_restart(tx, consumer, ids).await? {
            return Ok(vec![true; ids.len()]);
        }
        let accepted = self.accept_many(tx, consumer, ids).await?;
        self.streak.count(&accepted);
        Ok(accepted)
    }

    /// Inserts all of `ids` and returns true, or restarts the transaction and returns false.
    async fn insert_or_restart(
        &self,
        tx: &mut PgConnection,
        consumer: &str,
        ids: &[Uuid],
    ) -> Result<bool, InboxError> {
        let mut sorted = ids.to_vec();
        sorted.sort_unstable();
        self.detect_pooler(tx).await?;
        let insert = self.query(&self.sql.insert_many).bind(consumer);
        match insert.bind(sorted).execute(&mut *tx).await {
            Ok(inserted) if inserted.rows_affected() == ids.len() as u64 => return Ok(true),
            Err(error) if code(&error).as_deref() != Some(UNIQUE_VIOLATION) => {
                return Err(self.noted(error));
            }
            _ => {}
        }
        // To sqlx it is one transaction, which is still open.
        let restarted = tx.execute(RESTART).await;
        restarted.map(|_| false).map_err(|error| self.noted(error))
    }

    /// Inserts those of `ids` that are new, and returns for each whether it was.
    pub(super) async fn insert_new(
        &self,
        tx: &mut PgConnection,
        consumer: &str,
        ids: &[Uuid],
    ) -> Result<Vec<bool>, InboxError> {
        self.detect_pooler(tx).await?;
        let insert = self.query(&self.sql.accept_many).bind(consumer).bind(ids);
        let rows = insert.fetch_all(tx).await;
        let rows = rows.map_err(|error| self.noted(error))?;
        let accepted: Result<HashSet<Uuid>, _> = rows.iter().map(|row| row.try_get(0)).collect();
        let mut accepted = accepted.map_err(failed)?;
        // An id that occurs twice is removed at its first position, and not found again.
        Ok(ids.iter().map(|id| accepted.remove(id)).collect())
    }
}
