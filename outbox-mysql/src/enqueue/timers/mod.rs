//! Named timers: a row of `outbox_timer` until a relay moves it into the message table.

pub(crate) mod fire;

use std::time::Duration;

use outbox_core::{InvalidMessage, StoreError, StoredTimer, Timer, When, check_timer_name};
use sqlx::mysql::MySqlRow;
use sqlx::{Executor, MySqlConnection};
use uuid::Uuid;

use super::payload_limit::payload_max;
use super::{Outbox, check_transaction, headers};
use crate::error::{corrupt, failed, has_state, other};
use crate::sql::row::get;
use crate::sql::{Sql, sql, time_text};

pub(crate) use fire::{fire, fire_held, held, next_in};

pub(crate) const SET: &str = "set the timer";

impl Outbox {
    /// Sets a timer, or replaces the one that has its name, and returns its message's id. A
    /// recurring timer whose schedule is unchanged keeps its id and its next occurrence.
    ///
    /// # Errors
    /// As [`Outbox::enqueue`].
    pub async fn set_timer(
        &self,
        tx: &mut MySqlConnection,
        mut timer: Timer,
    ) -> Result<Uuid, StoreError> {
        timer.message = self.trace_context.add_to(timer.message)?;
        validate(tx, &timer).await?;
        check_transaction(tx).await?;
        upsert(tx, &timer).await
    }

    /// Cancels a timer. `true`: its message is never enqueued if this transaction commits.
    /// `false`: it has fired already, or does not exist.
    ///
    /// # Errors
    /// As [`Outbox::enqueue`].
    pub async fn cancel_timer(
        &self,
        tx: &mut MySqlConnection,
        name: &str,
    ) -> Result<bool, StoreError> {
        check_timer_name(name)?;
        check_transaction(tx).await?;
        let call = sql!("call outbox_cancel_timer({name})", name).into_query();
        let rows = tx.fetch_all(call).await;
        let rows = rows.map_err(|error| failed("cancel the timer", error))?;
        get(rows.first().ok_or_else(|| corrupt("result"))?, 0)
    }
}

pub(crate) async fn validate(tx: &mut MySqlConnection, timer: &Timer) -> Result<(), StoreError> {
    let limit = payload_max(tx, timer.message.payload.len()).await?;
    timer.message.validate_within(limit)?;
    Ok(timer.validate()?)
}

/// Writes a valid timer, and returns the id that it has afterwards.
pub(crate) async fn upsert(tx: &mut MySqlConnection, timer: &Timer) -> Result<Uuid, StoreError> {
    let (fire_at, delay, cron, time_zone) = match &timer.when {
        When::At(time) => (Some(time_text(*time)), None, None, None),
        When::After(delay) => (None, Some(seconds(*delay)), None, None),
        When::Cron {
            expression,
            time_zone,
        } => (None, None, Some(expression), Some(time_zone)),
        when => return Err(other(SET, format!("{when:?} is not supported"))),
    };
    let message = &timer.message;
    let call = sqlx::query("call outbox_set_timer(?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)")
        .bind(timer.name.as_bytes())
        .bind(message.topic.as_bytes())
        .bind(&message.payload[..])
        .bind(message.content_type.as_bytes())
        .bind(fire_at)
        .bind(delay)
        .bind(cron.map(String::as_bytes))
        .bind(time_zone.map(String::as_bytes))
        .bind(timer.max_wait.map(seconds))
        .bind(message.key.as_deref().map(str::as_bytes))
        .bind(headers(message).map(String::into_bytes))
        .bind(&message.id.as_bytes()[..]);
    returned_id(&tx.fetch_all(call).await.map_err(rejected)?)
}

/// The procedure may reject a schedule that [`Timer::validate`] accepts, such as a newer zone.
fn rejected(error: sqlx::Error) -> StoreError {
    let text = error
        .as_database_error()
        .map_or("", |cause| cause.message());
    let invalid = ["cron", "time_zone"].into_iter().find_map(|field| {
        let problem = text.strip_prefix(field)?.trim_start().to_owned();
        Some(InvalidMessage::Argument { field, problem })
    });
    match invalid {
        Some(invalid) if has_state(&error, "22023") => invalid.into(),
        _ => failed(SET, error),
    }
}

/// Formats a duration as a procedure's argument.
pub(crate) fn seconds(span: Duration) -> String {
    format!("{}.{:06}", span.as_secs(), span.subsec_micros())
}

/// Reads the row of `outbox_return_id`.
pub(crate) fn returned_id(rows: &[MySqlRow]) -> Result<Uuid, StoreError> {
    let text: Option<String> = rows.first().map(|row| get(row, 0)).transpose()?;
    let id = text.and_then(|text| text.parse().ok());
    id.ok_or_else(|| corrupt("message id"))
}

/// The columns that [`stored`] reads.
pub(crate) const COLUMNS: Sql =
    Sql::fixed("name, id, topic, message_key, fire_at, since, cron, time_zone, problem");

/// The position of the first column after [`COLUMNS`].
pub(crate) const AFTER_COLUMNS: usize = 9;

pub(crate) fn stored(row: &MySqlRow) -> Result<StoredTimer, StoreError> {
    let mut timer = StoredTimer::default();
    (timer.name, timer.id) = (get(row, 0)?, get(row, 1)?);
    (timer.topic, timer.key) = (get(row, 2)?, get(row, 3)?);
    (timer.fire_at, timer.since) = (get(row, 4)?, get(row, 5)?);
    (timer.cron, timer.time_zone, timer.problem) = (get(row, 6)?, get(row, 7)?, get(row, 8)?);
    Ok(timer)
}
