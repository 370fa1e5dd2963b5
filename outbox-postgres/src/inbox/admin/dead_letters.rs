//! Reads and deletes an inbox's dead letters: the records that no handler could apply.

use outbox_core::{
    ConsumerFailures, DeadLetter, DeadLetterContent, DeadLetterFilter, InboxError, StoreError,
};
use outbox_migrations::{in_schema, quote_identifier};
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, Row};

use super::{NoPrivilege, NoSchema};
use crate::connect::server_settings::BEGIN;
use crate::inbox::pool::OwnTx;
use crate::inbox::{PostgresInbox, code, failed};
use crate::schema::version::reject_untrusted_objects;

/// Omits the records' contents, on which readers have no privilege.
const LIST: &str = r#"select id, consumer, message_id, topic, "partition", "offset", attempts::bigint,
            error, dead_at
       from {schema}.inbox_dead d
      where ($1::text is null or consumer = $1) and id > $2
        and ($3 or not exists (select from {schema}.inbox i
                                where (i.consumer, i.message_id) = (d.consumer, d.message_id)))
      order by id limit $4"#;

const OF_MESSAGE: &str = r#"select id, consumer, message_id, topic, "partition", "offset",
    attempts::bigint, error, dead_at from {schema}.inbox_dead
    where consumer = $1 and message_id = $2 order by id"#;

const SHOW: &str = r#"select id, consumer, message_id, topic, "partition", "offset", attempts::bigint,
            error, dead_at, key, content_type, headers::text, payload
       from {schema}.inbox_dead where id = $1"#;

const FORGOTTEN: &str = "select distinct f.message_id from {schema}.inbox_final f
      where f.consumer = $1 and f.message_id > $2
        and not exists (select from {schema}.inbox i
                         where (i.consumer, i.message_id) = (f.consumer, f.message_id))
        and not exists (select from {schema}.inbox_dead d
                         where (d.consumer, d.message_id) = (f.consumer, f.message_id))
      order by f.message_id limit $3";

/// The tables on which the role needs privileges.
const TABLES: [&str; 2] = ["inbox", "inbox_dead"];

const REMOVE: &str = "delete from {schema}.inbox_dead where id = $1 returning consumer, message_id";

const FAILURES: &str = "select * from {schema}.inbox_failures()";

/// Dead letters that are counted where [`FAILURES`] cannot be called.
const COUNTED_MAX: u32 = 10_000;

impl PostgresInbox {
    /// Returns the consumers that have dead letters or deferred messages.
    pub(crate) async fn count_failures(&self) -> Result<Vec<ConsumerFailures>, InboxError> {
        let query = sqlx::query_as(AssertSqlSafe(in_schema(FAILURES, self.schema())));
        let mut tx = self.begin_admin().await?;
        let rows = query.persistent(false).fetch_all(&mut *tx).await;
        drop(tx);
        let rows: Vec<(String, i64, i64, Option<i64>)> = match rows {
            Ok(rows) => rows,
            // An inbox of an older version, or a login with only table privileges.
            Err(error) if matches!(code(&error).as_deref(), Some("42883" | "42501")) => {
                let filter = DeadLetterFilter {
                    limit: COUNTED_MAX,
                    ..DeadLetterFilter::default()
                };
                let letters = self.dead_letters(&filter).await.map_err(|second| {
                    match (code(&error).as_deref(), &second) {
                        (Some("42501"), InboxError::Other(cause)) if cause.is::<NoPrivilege>() => {
                            self.may_not_count()
                        }
                        _ => second,
                    }
                })?;
                return Ok(ConsumerFailures::of_letters(letters));
            }
            Err(error) => return Err(failed(error)),
        };
        let all = rows.into_iter().map(|(name, dead, deferred, age)| {
            let mut one = ConsumerFailures::new(name);
            (one.dead_letters, one.deferred) = (dead.unsigned_abs(), deferred.unsigned_abs());
            one.deferred_seconds = age.map(|age| age.max(0).unsigned_abs());
            one
        });
        Ok(all.collect())
    }

    /// The function is the smaller grant: it shows no id and no payload.
    fn may_not_count(&self) -> InboxError {
        let login = quote_identifier(self.pool().connect_options().get_username());
        let text = format!(
            "this login may not count dead letters. Hint: as the schema's owner, run `grant \
             execute on function {}.inbox_failures() to {login}`",
            quote_identifier(self.schema())
        );
        InboxError::Other(NoPrivilege(text).into())
    }

    /// Dead letters, oldest first. The role needs `select` on `inbox` and on the columns of
    /// `inbox_dead` that are returned.
    ///
    /// # Errors
    /// If the database returns an error.
    pub async fn dead_letters(
        &self,
        filter: &DeadLetterFilter,
    ) -> Result<Vec<DeadLetter>, InboxError> {
        let rows = sqlx::query(AssertSqlSafe(in_schema(LIST, self.schema())))
            .persistent(false)
            .bind(filter.consumer.as_deref())
            .bind(filter.after)
            .bind(filter.applied_since)
            .bind(i64::from(filter.limit))
            .fetch_all(&mut *self.begin_admin().await?)
            .await
            .map_err(|error| self.denied(error, "select", &TABLES))?;
        rows.iter().map(letter).collect()
    }

    /// Returns the dead letters that `consumer` has for one message.
    pub(crate) async fn letters_of(
        &self,
        consumer: &str,
        id: uuid::Uuid,
    ) -> Result<Vec<DeadLetter>, InboxError> {
        let rows = sqlx::query(AssertSqlSafe(in_schema(OF_MESSAGE, self.schema())))
            .persistent(false)
            .bind(consumer)
            .bind(id)
            .fetch_all(&mut *self.begin_admin().await?)
            .await
            .map_err(|error| self.denied(error, "select", &TABLES))?;
        rows.iter().map(letter).collect()
    }

    pub(crate) async fn forgotten_ids(
        &self,
        consumer: &str,
        after: uuid::Uuid,
        limit: u32,
    ) -> Result<Vec<uuid::Uuid>, InboxError> {
        sqlx::query_scalar(AssertSqlSafe(in_schema(FORGOTTEN, self.schema())))
            .persistent(false)
            .bind(consumer)
            .bind(after)
            .bind(i64::from(limit))
            .fetch_all(&mut *self.begin_admin().await?)
            .await
            .map_err(|error| self.denied(error, "select", &["inbox_final"]))
    }

    /// Returns one dead letter with its contents, or `None` if `id` does not exist.
    ///
    /// # Errors
    /// If the database returns an error.
    pub async fn dead_letter_content(
        &self,
        id: i64,
    ) -> Result<Option<DeadLetterContent>, InboxError> {
        let row = sqlx::query(AssertSqlSafe(in_schema(SHOW, self.schema())))
            .persistent(false)
            .bind(id)
            .fetch_optional(&mut *self.begin_admin().await?)
            .await
            .map_err(|error| self.denied(error, "select", &TABLES))?;
        row.map(|row| {
            Ok(DeadLetterContent {
                letter: letter(&row)?,
                key: row.try_get(9).map_err(failed)?,
                content_type: row.try_get(10).map_err(failed)?,
                headers: row.try_get(11).map_err(failed)?,
                payload: row.try_get(12).map_err(failed)?,
            })
        })
        .transpose()
    }

    /// Deletes a dead letter and releases the key that it blocks. Returns `false` if `id` does not
    /// exist. The role needs `delete` on `inbox_dead`.
    ///
    /// # Errors
    /// If the database returns an error.
    pub async fn remove_dead_letter(&self, id: i64) -> Result<bool, InboxError> {
        let mut tx = self.begin_admin().await?;
        let removed: Option<(String, Option<uuid::Uuid>)> =
            sqlx::query_as(AssertSqlSafe(in_schema(REMOVE, self.schema())))
                .persistent(false)
                .bind(id)
                .fetch_optional(&mut *tx)
                .await
                .map_err(|error| self.denied(error, "select, delete", &TABLES))?;
        tx.commit().await.map_err(failed)?;
        if let Some((consumer, Some(message))) = &removed {
            self.release_key(consumer, *message).await?;
        }
        Ok(removed.is_some())
    }

    /// Begins a transaction, and checks that no untrusted role has put code into the schema,
    /// because an operator may be a superuser.
    pub(crate) async fn begin_admin(&self) -> Result<OwnTx, InboxError> {
        let mut tx = self.begin_own(BEGIN).await?;
        let own = reject_untrusted_objects(self.schema(), &mut *tx).await;
        own.map_err(|error| match error {
            // The consumer's inbox creates this schema, not `outbox migrate`.
            StoreError::Schema { .. } => {
                InboxError::Other(NoSchema(self.schema().to_owned()).into())
            }
            error => InboxError::Other(error.into()),
        })?;
        Ok(tx)
    }

    /// Converts `error`, with a hint to grant `privileges` on `tables` if access was denied. The
    /// inbox belongs to the consumer, so none of the outbox's roles may read its records' contents.
    pub(crate) fn denied(
        &self,
        error: sqlx::Error,
        privileges: &str,
        tables: &[&str],
    ) -> InboxError {
        let code = error.as_database_error().and_then(|e| e.code());
        if code.as_deref() != Some("42501") {
            return failed(error);
        }
        let options = self.pool().connect_options();
        let login = quote_identifier(options.get_username());
        let schema = quote_identifier(self.schema());
        let tables: Vec<_> = tables
            .iter()
            .map(|table| format!("{schema}.{table}"))
            .collect();
        let tables = tables.join(", ");
        let error = error.as_database_error().map_or("", |e| e.message());
        let text = format!(
            "{error}: only the consumer's role has access to its inbox by default. Hint: as the \
             schema's owner, run `grant usage on schema {schema} to {login}; grant {privileges} on \
             {tables} to {login}`"
        );
        InboxError::Other(NoPrivilege(text).into())
    }
}

fn letter(row: &PgRow) -> Result<DeadLetter, InboxError> {
    let read = || {
        Ok(DeadLetter {
            id: row.try_get(0)?,
            consumer: row.try_get(1)?,
            message_id: row.try_get(2)?,
            topic: row.try_get(3)?,
            partition: row.try_get(4)?,
            offset: row.try_get(5)?,
            attempts: row.try_get(6)?,
            error: row.try_get(7)?,
            dead_at: row.try_get(8)?,
        })
    };
    read().map_err(failed)
}
