//! What a consumer's processes have reported, as a reconciliation reads it.

use outbox_core::InboxError;
use outbox_core::consumer_reports::{ProgressRow, RunRow};
use outbox_migrations::in_schema;
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, FromRow};

use crate::inbox::{PostgresInbox, code, failed};

const RUNS: &str = "select * from (
        select instance, extract(epoch from clock_timestamp() - started_at)::float8 as age,
               extract(epoch from clock_timestamp() - seen_at)::float8,
               not stopped and crashed_at is null and silent_at > now(), stopped, report
          from {schema}.inbox_run where consumer = $1 order by seen_at desc limit 1000) latest
      order by age desc";

const PROGRESS: &str =
    "select instance, extract(epoch from clock_timestamp() - reported_at)::float8,
            waits_since, waiting
       from {schema}.inbox_consumer where consumer = $1";

impl PostgresInbox {
    pub(super) async fn read_runs(&self, consumer: &str) -> Result<Vec<RunRow>, InboxError> {
        self.reports_of(consumer, RUNS).await
    }

    pub(super) async fn read_progress(
        &self,
        consumer: &str,
    ) -> Result<Vec<ProgressRow>, InboxError> {
        self.reports_of(consumer, PROGRESS).await
    }

    /// Returns none if an inbox of an older version lacks the table, or the login may not read it.
    async fn reports_of<T>(&self, consumer: &str, sql: &str) -> Result<Vec<T>, InboxError>
    where
        T: for<'r> FromRow<'r, PgRow> + Send + Unpin,
    {
        let query = sqlx::query_as(AssertSqlSafe(in_schema(sql, self.schema())));
        let query = query.persistent(false).bind(consumer);
        match query.fetch_all(&mut *self.begin_admin().await?).await {
            Err(e) if matches!(code(&e).as_deref(), Some("42P01" | "42501")) => Ok(Vec::new()),
            rows => rows.map_err(failed),
        }
    }
}
