//! Named timers: a row of `outbox_timer` until a relay moves it into the message table.

pub(crate) mod fire;

use std::time::Duration;

use outbox_core::store_rules::DEFAULT_CONTENT_TYPE;
use outbox_core::{StoreError, StoredTimer, Timer, When, check_timer_name};
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;
use uuid::Uuid;

use super::Outbox;
use super::in_transaction::not_a_writer;
use super::payload_limit::payload_max;
use crate::error::{failed, is_busy, other};
use crate::schema::row::{from_micros, get, now, to_micros, uuid};

pub(crate) use fire::{fire, next_in};

impl Outbox {
    /// Sets a timer, or replaces the one that has its name, and returns its message's id. A
    /// recurring timer whose schedule is unchanged keeps its id and its next occurrence.
    ///
    /// # Errors
    /// As [`Outbox::enqueue`].
    pub async fn set_timer(
        &self,
        tx: &mut SqliteConnection,
        mut timer: Timer,
    ) -> Result<Uuid, StoreError> {
        timer.message = self.trace_context.add_to(timer.message)?;
        validate(tx, &timer).await?;
        self.check.check(tx).await?;
        upsert(tx, &timer).await
    }

    /// Cancels a timer. `true`: its message is never enqueued if this transaction commits.
    /// `false`: it has fired already, or does not exist.
    ///
    /// # Errors
    /// As [`Outbox::enqueue`].
    pub async fn cancel_timer(
        &self,
        tx: &mut SqliteConnection,
        name: &str,
    ) -> Result<bool, StoreError> {
        check_timer_name(name)?;
        self.check.check(tx).await?;
        Ok(delete(tx, name).await?.is_some())
    }
}

pub(crate) async fn validate(tx: &mut SqliteConnection, timer: &Timer) -> Result<(), StoreError> {
    let limit = payload_max(tx, timer.message.payload.len()).await?;
    timer.message.validate_within(limit)?;
    Ok(timer.validate()?)
}

/// Writes a valid timer, and returns the id that it has afterwards.
pub(crate) async fn upsert(tx: &mut SqliteConnection, timer: &Timer) -> Result<Uuid, StoreError> {
    const CONTEXT: &str = "set the timer";
    // ?1 is the requested time, ?2 is now, and ?3 is the longest wait.
    const UPSERT: &str = "INSERT INTO outbox_timer (fire_at, since, cron, time_zone, name, id, \
             topic, key, content_type, headers, payload) \
         VALUES (min(?1, coalesce(?2 + ?3, ?1)), ?2, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12) \
         ON CONFLICT (name) DO UPDATE SET \
             id = iif(cron = ?4 AND time_zone = ?5, id, ?7), \
             since = iif(cron IS ?4 AND time_zone IS ?5, since, ?2), \
             fire_at = CASE WHEN cron = ?4 AND time_zone = ?5 THEN fire_at \
                            WHEN cron IS NULL THEN min(?1, coalesce(since + ?3, ?1)) \
                            ELSE excluded.fire_at END, \
             cron = ?4, time_zone = ?5, topic = ?8, key = ?9, content_type = ?10, headers = ?11, \
             payload = ?12, problem = NULL \
         RETURNING id";
    let (now, message) = (now(), &timer.message);
    let (fire_at, cron, time_zone) = match &timer.when {
        When::At(time) => (to_micros(*time), None, None),
        When::After(delay) => (now + micros(*delay), None, None),
        When::Cron {
            expression,
            time_zone,
        } => (now, Some(expression), Some(time_zone)),
        when => return Err(other(CONTEXT, format!("{when:?} is not supported"))),
    };
    let headers = (!message.headers.is_empty()).then(|| serde_json::json!(message.headers));
    let upsert = sqlx::query(UPSERT)
        .bind(fire_at)
        .bind(now)
        .bind(timer.max_wait.map(micros))
        .bind(cron)
        .bind(time_zone)
        .bind(&timer.name)
        .bind(&message.id.as_bytes()[..])
        .bind(&message.topic)
        .bind(&message.key)
        .bind(Some(&message.content_type).filter(|own| *own != DEFAULT_CONTENT_TYPE))
        .bind(headers.map(|headers| headers.to_string()))
        .bind(&message.payload[..]);
    let row = upsert.fetch_one(tx).await;
    uuid(&row.map_err(|e| write_failed(CONTEXT, e))?, 0)
}

/// Deletes a timer, and returns its topic if it existed.
pub(crate) async fn delete(
    tx: &mut SqliteConnection,
    name: &str,
) -> Result<Option<String>, StoreError> {
    let delete = sqlx::query_scalar("DELETE FROM outbox_timer WHERE name = ? RETURNING topic");
    let topic = delete.bind(name).fetch_optional(tx).await;
    topic.map_err(|e| write_failed("delete the timer", e))
}

/// Maps the error of a write in the caller's transaction. One that holds the lock is never busy.
pub(crate) fn write_failed(context: &str, error: sqlx::Error) -> StoreError {
    match is_busy(&error) {
        true => not_a_writer(),
        false => failed(context, error),
    }
}

/// Converts a validated duration, which is at most 100 years.
pub(crate) fn micros(span: Duration) -> i64 {
    span.as_micros() as i64
}

/// The columns that [`stored`] reads.
macro_rules! columns {
    () => {
        "name, id, topic, key, fire_at, since, cron, time_zone, problem"
    };
}
pub(crate) use columns;

/// The position of the first column after [`columns`].
pub(crate) const AFTER_COLUMNS: usize = 9;

pub(crate) fn stored(row: &SqliteRow) -> Result<StoredTimer, StoreError> {
    let mut timer = StoredTimer::default();
    (timer.name, timer.id) = (get(row, 0)?, uuid(row, 1)?);
    (timer.topic, timer.key) = (get(row, 2)?, get(row, 3)?);
    (timer.fire_at, timer.since) = (from_micros(get(row, 4)?)?, from_micros(get(row, 5)?)?);
    (timer.cron, timer.time_zone, timer.problem) = (get(row, 6)?, get(row, 7)?, get(row, 8)?);
    Ok(timer)
}
