//! Appends to a consumer's queue with `inbox_append`. The database need not have an outbox.

use async_trait::async_trait;
use outbox_core::{AppendError, AppendRecord, Appended, Fence, InboxAppender};
use outbox_migrations::in_schema;
use sqlx::{AssertSqlSafe, Row};

use super::code;
use crate::error::store_error;
use crate::handle::PostgresStore;

/// Behind a pooler the call is in a transaction. The timeout ends it if this relay freezes, because
/// it would keep its locks from the next relay and from the consumer.
const APPEND: &str = "select outcome, epoch,
         pg_catalog.set_config('idle_in_transaction_session_timeout', '10s', true)
    from {schema}.inbox_append($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11)";

impl PostgresStore {
    /// Without a fence, the call writes nothing.
    async fn call_append(
        &self,
        consumer: &str,
        fence: Option<&Fence>,
        records: &[AppendRecord],
    ) -> Result<Appended, AppendError> {
        let mut loan = self.pool().borrow_for_session().await?;
        let references: String = records.iter().map(|r| r.reference.as_str()).collect();
        let expires = |r: &AppendRecord| r.expires_at.map(|at| at.timestamp_millis());
        let query = sqlx::query(AssertSqlSafe(in_schema(APPEND, self.schema())))
            .persistent(!self.pooled())
            .bind(consumer)
            .bind(fence.map_or("", |fence| &*fence.incarnation))
            .bind(fence.map_or("", |fence| &*fence.destination))
            .bind(fence.map(|fence| fence.epoch))
            .bind(references)
            .bind(column(records, |r| r.offset))
            .bind(column(records, |r| r.key.as_deref()))
            .bind(column(records, |r| &r.payload[..]))
            .bind(column(records, |r| &r.envelope[..]))
            .bind(column(records, |r| r.created_at.timestamp_millis()))
            .bind(column(records, expires));
        let bytes = |r: &AppendRecord| {
            r.reference.len()
                + r.key.as_ref().map_or(0, |key| key.len())
                + r.payload.len()
                + r.envelope.len()
        };
        let watch = loan.watch().uploading(records.iter().map(bytes).sum());
        // Unlike `fetch_one`, this returns only after the statement's own commit.
        let rows = watch.run(query.fetch_all(&mut *loan)).await;
        let read = rows.flatten().and_then(|rows| {
            let row = rows.first().ok_or(sqlx::Error::RowNotFound)?;
            Ok((row.try_get::<String, _>(0)?, row.try_get(1)?))
        });
        if let Some(error) = read.as_ref().err().and_then(classified) {
            return Err(error);
        }
        let read = read.map_err(|error| store_error("call inbox_append", error));
        let (outcome, epoch) = loan.finish(read).await?;
        Appended::parse(&outcome, epoch)
    }
}

pub(super) fn column<'a, T>(
    records: &'a [AppendRecord],
    of: impl Fn(&'a AppendRecord) -> T,
) -> Vec<T> {
    records.iter().map(of).collect()
}

fn classified(error: &sqlx::Error) -> Option<AppendError> {
    let text = error.as_database_error()?.message().to_owned();
    match code(error).as_deref()? {
        "42501" => Some(AppendError::Denied(text)),
        "55P03" | "40P01" => Some(AppendError::Busy(text)),
        "42883" => Some(AppendError::Missing(
            "the function inbox_append does not exist".into(),
        )),
        _ => None,
    }
}

#[async_trait]
#[outbox_macros::outline]
impl InboxAppender for PostgresStore {
    async fn check_queue(&self, consumer: &str) -> Result<(), AppendError> {
        self.call_append(consumer, None, &[]).await.map(drop)
    }

    async fn blockers(&self) -> Vec<outbox_core::Blocker> {
        self.pool().blockers(self.schema()).await
    }

    async fn append(
        &self,
        consumer: &str,
        fence: &Fence,
        records: &[AppendRecord],
    ) -> Result<Appended, AppendError> {
        self.call_append(consumer, Some(fence), records).await
    }
}
