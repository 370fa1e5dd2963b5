//! What consumers have applied, as a reconciliation reads it.

use chrono::{DateTime, Utc};
use outbox_core::consumer_reports::LetterRow;
use outbox_core::{InboxError, Sighting};
use outbox_migrations::in_schema;
use sqlx::postgres::{PgArguments, PgRow, Postgres};
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, FromRow, Row};
use uuid::Uuid;

use crate::inbox::{PostgresInbox, failed};

/// Skips from one consumer to the next in the index, because the tables have a row for each
/// message.
const CONSUMERS: &str = "with recursive next (consumer) as (
        (select consumer from {schema}.inbox order by consumer limit 1)
        union all
        select (select i.consumer from {schema}.inbox i where i.consumer > n.consumer order by i.consumer limit 1)
          from next n where n.consumer is not null),
     dead (consumer) as (
        (select consumer from {schema}.inbox_dead order by consumer limit 1)
        union all
        select (select d.consumer from {schema}.inbox_dead d where d.consumer > n.consumer order by d.consumer limit 1)
          from dead n where n.consumer is not null)
     select consumer from next where consumer is not null
     union
     select consumer from dead where consumer is not null order by consumer";

const OLDER: &str =
    "select exists (select from {schema}.inbox where consumer = $1 and accepted_at < $2)";

const PRUNED: &str = "select up_to from {schema}.inbox_pruned where consumer = $1";

const RECORDS_PRUNING: &str =
    "select 1 where pg_catalog.to_regclass('{schema_in_text}.inbox_pruned') is not null";

const APPLIED: &str = "select message_id, accepted_at from {schema}.inbox
      where consumer = $1 and accepted_at >= $2 and message_id > $3 order by message_id limit $4";

const AMONG: &str = "select message_id, accepted_at from {schema}.inbox
      where consumer = $1 and message_id = any ($2)";

/// Every role that reconciles may read these columns.
const LETTERS: &str = "select d.id, d.message_id, d.dead_at from {schema}.inbox_dead d
      where d.consumer = $1 and d.id > $2
        and not exists (select from {schema}.inbox i
                         where (i.consumer, i.message_id) = (d.consumer, d.message_id))
      order by d.id limit $3";

/// The tables on which the role needs `select`.
const TABLES: [&str; 3] = ["inbox", "inbox_dead", "inbox_pruned"];

impl PostgresInbox {
    /// Returns the consumers that have applied or dead-lettered a message, sorted by name. Like the
    /// other reads for a reconciliation, it needs `select` on `inbox`, `inbox_dead` and
    /// `inbox_pruned`.
    ///
    /// # Errors
    /// If the database returns an error.
    pub async fn consumers(&self) -> Result<Vec<String>, InboxError> {
        let rows = self.admin_rows(self.statement(CONSUMERS)).await?;
        let names = rows.iter().map(|row| row.try_get(0));
        names.collect::<sqlx::Result<_>>().map_err(failed)
    }

    /// Whether `consumer` has applied something before `time` that was not pruned.
    ///
    /// # Errors
    /// If the database returns an error.
    pub async fn reaches_back(
        &self,
        consumer: &str,
        time: DateTime<Utc>,
    ) -> Result<bool, InboxError> {
        let older = self.statement(OLDER).bind(consumer.to_owned()).bind(time);
        let rows = self.admin_rows(older).await?;
        let found = rows.first().map(|row| row.try_get(0)).transpose();
        Ok(found.map_err(failed)?.unwrap_or(false))
    }

    /// Returns the time up to which the ids of `consumer` were pruned, or `None` if none ever was.
    /// Call it after reading the ids, so that it also covers concurrent pruning. An inbox of an
    /// older version does not record this.
    ///
    /// # Errors
    /// If the database returns an error.
    pub async fn pruned_up_to(&self, consumer: &str) -> Result<Option<DateTime<Utc>>, InboxError> {
        let there = self.admin_rows(self.statement(RECORDS_PRUNING)).await?;
        if there.is_empty() {
            return Ok(None);
        }
        let rows = self.admin_rows(self.statement(PRUNED).bind(consumer.to_owned()));
        let rows = rows.await?;
        let up_to = rows.first().map(|row| row.try_get(0)).transpose();
        up_to.map_err(failed)
    }

    /// Returns what `consumer` has applied since `since`: at most `limit` messages whose ids come
    /// after `after`, sorted by id.
    ///
    /// # Errors
    /// If the database returns an error.
    pub async fn applied(
        &self,
        consumer: &str,
        since: DateTime<Utc>,
        after: Uuid,
        limit: u32,
    ) -> Result<Vec<Sighting>, InboxError> {
        let applied = self.statement(APPLIED).bind(consumer.to_owned());
        let applied = applied.bind(since).bind(after).bind(i64::from(limit));
        let rows = self.admin_rows(applied).await?;
        let applied = rows.iter().map(sighting);
        applied.collect::<sqlx::Result<_>>().map_err(failed)
    }

    pub(crate) async fn find_applied(
        &self,
        consumer: &str,
        ids: &[Uuid],
    ) -> Result<Vec<Sighting>, InboxError> {
        let among = self.statement(AMONG).bind(consumer.to_owned());
        let rows = self.admin_rows(among.bind(ids.to_vec())).await?;
        let applied = rows.iter().map(sighting);
        applied.collect::<sqlx::Result<_>>().map_err(failed)
    }

    pub(super) async fn read_letter_ids(
        &self,
        consumer: &str,
        after: i64,
        limit: u32,
    ) -> Result<Vec<LetterRow>, InboxError> {
        let letters = self.statement(LETTERS).bind(consumer.to_owned());
        let rows = self.admin_rows(letters.bind(after).bind(i64::from(limit)));
        let letters = rows.await?.into_iter().map(|row| FromRow::from_row(&row));
        letters.collect::<sqlx::Result<_>>().map_err(failed)
    }

    fn statement(&self, sql: &str) -> Query<'static, Postgres, PgArguments> {
        sqlx::query(AssertSqlSafe(in_schema(sql, self.schema()))).persistent(false)
    }

    async fn admin_rows(
        &self,
        query: Query<'static, Postgres, PgArguments>,
    ) -> Result<Vec<PgRow>, InboxError> {
        let rows = query.fetch_all(&mut *self.begin_admin().await?).await;
        rows.map_err(|error| self.denied(error, "select", &TABLES))
    }
}

fn sighting(row: &PgRow) -> sqlx::Result<Sighting> {
    Ok(Sighting {
        id: row.try_get(0)?,
        arrived_at: Some(row.try_get(1)?),
        dead: false,
    })
}
