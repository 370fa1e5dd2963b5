//! What operators see of timers, and their audited changes.

use async_trait::async_trait;
use outbox_core::{
    Headers, InvalidMessage, Message, StoreError, StoredTimer, Timer, TimerAdmin, TimerQuery,
    TimerSummary, check_timer_name,
};
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{AssertSqlSafe, Executor, PgConnection, Row};

use crate::enqueue::payload_limit::payload_max;
use crate::enqueue::timers::bind;
use crate::error::OrStoreError;
use crate::handle::PostgresStore;
use crate::schema::admin_db::AdminDb;
use crate::schema::role::{NeedsRole, OPERATOR, READER};
use crate::sql::{
    ADMIN_TIMER, ADMIN_TIMER_CANCEL, ADMIN_TIMER_SET, ADMIN_TIMERS_EARLIEST, ADMIN_TIMERS_NAMED,
    ADMIN_TIMERS_SUMMARY,
};

const READING: &str = "read timers";

/// [`ADMIN_TIMERS_SUMMARY`] counts one more.
const COUNT_MAX: u64 = 10_000;

#[async_trait]
#[outbox_macros::outline]
impl TimerAdmin for PostgresStore {
    async fn summary(&self) -> Result<TimerSummary, StoreError> {
        let db = self.admin_db();
        let read = async { summary(&db, &mut *db.begin().await?).await };
        read.await.needs_role(READER, self.pool())
    }

    async fn list(&self, query: &TimerQuery, limit: u32) -> Result<Vec<StoredTimer>, StoreError> {
        let (db, limit) = (self.admin_db(), i64::from(limit));
        let query = match query {
            TimerQuery::Named { prefix, after } => {
                if prefix.contains('\0') || after.contains('\0') {
                    return Err(InvalidMessage::Nul { field: "name" }.into());
                }
                db.query(ADMIN_TIMERS_NAMED)
                    .bind(limit)
                    .bind(prefix)
                    .bind(after)
            }
            _ => db.query(ADMIN_TIMERS_EARLIEST).bind(limit),
        };
        let rows = db
            .fetch(query, READING)
            .await
            .needs_role(READER, self.pool())?;
        rows.iter()
            .map(stored)
            .collect::<sqlx::Result<_>>()
            .or_store(READING)
    }

    async fn get(&self, name: &str) -> Result<Option<(StoredTimer, Message)>, StoreError> {
        check_timer_name(name)?;
        let db = self.admin_db();
        let rows = db.fetch(db.query(ADMIN_TIMER).bind(name), READING).await;
        let rows = rows.needs_role(READER, self.pool())?;
        rows.first().map(with_message).transpose().or_store(READING)
    }

    async fn set(&self, timer: &Timer) -> Result<(), StoreError> {
        timer.validate()?;
        let db = self.admin_db();
        let set = async {
            let mut tx = db.begin().await?;
            let limit = payload_max(&mut tx, db.schema, timer.message.payload.len()).await?;
            timer.message.validate_within(limit)?;
            let query = bind(db.query(ADMIN_TIMER_SET), timer);
            let done = query.execute(&mut *tx).await.or_store("set the timer");
            tx.finish(done.map(drop)).await
        };
        set.await.needs_role(OPERATOR, self.pool())
    }

    async fn cancel(&self, name: &str) -> Result<bool, StoreError> {
        const DOING: &str = "cancel the timer";
        check_timer_name(name)?;
        let db = self.admin_db();
        let rows = db
            .fetch(db.query(ADMIN_TIMER_CANCEL).bind(name), DOING)
            .await;
        rows.needs_role(OPERATOR, self.pool())?[0]
            .try_get(0)
            .or_store(DOING)
    }
}

/// Counts the timers.
pub(crate) async fn summary(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
) -> Result<TimerSummary, StoreError> {
    // Until a table that has just grown is analyzed, the planner would rather read all of it.
    let sql = format!(
        "savepoint summary; set local enable_seqscan = off; set local enable_sort = off; {}; \
         rollback to summary; release summary",
        db.statements.get(ADMIN_TIMERS_SUMMARY).as_str()
    );
    let rows = tx.fetch_all(AssertSqlSafe(sql)).await;
    let row = rows.and_then(|mut rows| rows.pop().ok_or(sqlx::Error::RowNotFound));
    let summary = row.and_then(|row| {
        let mut summary = TimerSummary::default();
        let waiting = row.try_get::<i64, _>(0)?.unsigned_abs();
        (summary.waiting, summary.more) = (waiting.min(COUNT_MAX), waiting > COUNT_MAX);
        summary.next_in_seconds = row.try_get(1)?;
        summary.failing = row.try_get::<i64, _>(2)?.unsigned_abs();
        summary.problem = row.try_get(3)?;
        Ok(summary)
    });
    summary.or_store(READING)
}

fn stored(row: &PgRow) -> sqlx::Result<StoredTimer> {
    // A database without an encoding stores any bytes as text.
    let lossy = |at: usize| {
        let bytes = row.try_get_unchecked::<Option<&[u8]>, _>(at);
        bytes.map(|bytes| bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned()))
    };
    let mut timer = StoredTimer::default();
    (timer.name, timer.id) = (lossy(0)?.unwrap_or_default(), row.try_get(1)?);
    (timer.topic, timer.key) = (row.try_get(2)?, lossy(3)?);
    (timer.fire_at, timer.since) = (row.try_get(4)?, row.try_get(5)?);
    (timer.cron, timer.time_zone) = (row.try_get(6)?, row.try_get(7)?);
    timer.problem = row.try_get(8)?;
    Ok(timer)
}

fn with_message(row: &PgRow) -> sqlx::Result<(StoredTimer, Message)> {
    let timer = stored(row)?;
    let message = Message {
        id: timer.id,
        key: timer.key.clone(),
        content_type: row.try_get(10)?,
        headers: row.try_get::<Json<Headers>, _>(11)?.0,
        ..Message::bytes(&timer.topic, row.try_get::<Vec<u8>, _>(9)?)
    };
    Ok((timer, message))
}
