//! What operators read from the consumers' queues, and move into them.

use outbox_core::{ConsumerQueue, InboxError, LetterEdit, QueuedLetter};
use outbox_migrations::in_schema;
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, Row};
use uuid::Uuid;

use crate::inbox::{PostgresInbox, code, failed};

const QUEUES: &str = "select consumer, waiting, extract(epoch from clock_timestamp() - oldest_at)::int8,
            unavailable, extract(epoch from clock_timestamp() - unavailable_since)::int8, unavailable_reason,
            near_exhaustion, extract(epoch from clock_timestamp() - failing_since)::int8,
            has_destination, seen_at is not null, runnable, retrying, postponed, blocked_keys, oldest_at
       from {schema}.inbox_queues()";

const QUEUED: &str = "select message_id from {schema}.inbox_deferred
      where consumer = $1 and message_id = any ($2) and not blocked";

const REDRIVE: &str = "select outcome
       from {schema}.inbox_redrive(array[$1::int8], array[$2::bytea], array[$3::text::jsonb])";

const RELEASE: &str = "select {schema}.inbox_release($1, array[$2::uuid])";

/// An inbox of an older version lacks the function, or the login may not call it.
fn is_uncallable(error: &sqlx::Error) -> bool {
    matches!(code(error).as_deref(), Some("42883" | "42501"))
}

impl PostgresInbox {
    pub(crate) async fn read_queues(&self) -> Result<Vec<ConsumerQueue>, InboxError> {
        self.queues.get_or(Box::pin(self.query_queues())).await
    }

    async fn query_queues(&self) -> Result<Vec<ConsumerQueue>, InboxError> {
        let query = sqlx::query(AssertSqlSafe(in_schema(QUEUES, self.schema())));
        let mut tx = self.begin_admin().await?;
        let rows = match query.persistent(false).fetch_all(&mut *tx).await {
            Err(error) if is_uncallable(&error) => Vec::new(),
            rows => rows.map_err(failed)?,
        };
        let queues = rows.iter().map(queue);
        queues.collect::<sqlx::Result<_>>().map_err(failed)
    }

    pub(crate) async fn find_queued(
        &self,
        consumer: &str,
        ids: &[Uuid],
    ) -> Result<Vec<Uuid>, InboxError> {
        let privileges = "select (consumer, message_id, blocked)";
        sqlx::query_scalar(AssertSqlSafe(in_schema(QUEUED, self.schema())))
            .persistent(false)
            .bind(consumer)
            .bind(ids)
            .fetch_all(&mut *self.begin_admin().await?)
            .await
            .map_err(|error| self.denied(error, privileges, &["inbox_deferred"]))
    }

    pub(crate) async fn queue_letter(
        &self,
        id: i64,
        edit: Option<LetterEdit<'_>>,
        dry_run: bool,
    ) -> Result<QueuedLetter, InboxError> {
        let mut tx = self.begin_admin().await?;
        let outcome = sqlx::query_scalar(AssertSqlSafe(in_schema(REDRIVE, self.schema())))
            .persistent(false)
            .bind(id)
            .bind(edit.map(|edit| edit.payload))
            .bind(edit.map(|edit| edit.headers))
            .fetch_one(&mut *tx)
            .await;
        let outcome: String = match outcome {
            Err(error) if is_uncallable(&error) => return Ok(QueuedLetter::NeedsBroker),
            outcome => outcome.map_err(failed)?,
        };
        match dry_run {
            true => tx.rollback().await.map_err(failed)?,
            false => tx.commit().await.map_err(failed)?,
        }
        Ok(QueuedLetter::of_outcome(&outcome))
    }

    /// Lets the key of a deleted letter continue now. Otherwise the consumer finds that out later.
    pub(crate) async fn release_key(&self, consumer: &str, id: Uuid) -> Result<(), InboxError> {
        let mut tx = self.begin_admin().await?;
        let query = sqlx::query(AssertSqlSafe(in_schema(RELEASE, self.schema())));
        let query = query.persistent(false).bind(consumer).bind(id);
        match query.execute(&mut *tx).await {
            Ok(_) => tx.commit().await.map_err(failed),
            Err(error) if is_uncallable(&error) => Ok(()),
            Err(error) => Err(failed(error)),
        }
    }
}

fn queue(row: &PgRow) -> sqlx::Result<ConsumerQueue> {
    let count = |at: usize| row.try_get::<i64, _>(at).map(i64::unsigned_abs);
    let age = |at: usize| {
        let seconds = row.try_get::<Option<i64>, _>(at);
        seconds.map(|seconds| seconds.map(|seconds| seconds.max(0).unsigned_abs()))
    };
    let mut queue = ConsumerQueue::new(row.try_get(0)?);
    (queue.waiting, queue.oldest_seconds) = (count(1)?, age(2)?);
    (queue.unavailable, queue.unavailable_seconds) = (count(3)?, age(4)?);
    queue.unavailable_reason = row.try_get(5)?;
    (queue.near_exhaustion, queue.failing_seconds) = (count(6)?, age(7)?);
    (queue.has_destination, queue.has_reported) = (row.try_get(8)?, row.try_get(9)?);
    (queue.runnable, queue.retrying, queue.postponed) = (count(10)?, count(11)?, count(12)?);
    (queue.blocked_keys, queue.oldest_at) = (count(13)?, row.try_get(14)?);
    Ok(queue)
}
