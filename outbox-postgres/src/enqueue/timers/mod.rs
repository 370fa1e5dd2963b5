//! Named timers: a service sets and cancels them here, a relay fires them in `fire`, and operators
//! use `admin::timers`.

pub(crate) mod fire;

use chrono::{DateTime, Utc};
use outbox_core::{StoreError, Timer, When, check_timer_name};
use sqlx::postgres::PgArguments;
use sqlx::query::Query;
use sqlx::types::Json;
use sqlx::{PgConnection, Postgres};
use uuid::Uuid;

use super::{Outbox, headers};
use crate::sql::{TIMER_CANCEL, TIMER_SET};
pub(crate) use fire::{due_in, fire, fire_held, held};

impl Outbox {
    /// Sets a timer, or replaces the one that has its name, and returns the id of its message. A
    /// recurring timer keeps its id while its schedule stays the same.
    ///
    /// # Errors
    /// As [`Outbox::enqueue`]. Above `READ COMMITTED`, a concurrent change of the timer fails the
    /// transaction with SQLSTATE 40001.
    pub async fn set_timer(
        &self,
        tx: &mut PgConnection,
        mut timer: Timer,
    ) -> Result<Uuid, StoreError> {
        timer.message = self.trace_context.add_to(timer.message)?;
        timer.validate()?;
        let limit = self.payload_max(tx, timer.message.payload.len()).await?;
        timer.message.validate_within(limit)?;
        let query = || bind(self.statements.query(TIMER_SET), &timer);
        self.call(tx, "set the timer", query).await
    }

    /// Cancels a timer. Returns true if that was in time: once this transaction commits, the timer
    /// enqueues nothing more. Returns false if it has fired or does not exist.
    ///
    /// # Errors
    /// As [`Outbox::set_timer`].
    pub async fn cancel_timer(
        &self,
        tx: &mut PgConnection,
        name: &str,
    ) -> Result<bool, StoreError> {
        check_timer_name(name)?;
        let query = || self.statements.query(TIMER_CANCEL).bind(name);
        self.call(tx, "cancel the timer", query).await
    }
}

/// [`When`] as the arguments of `set_timer_bytes`.
#[derive(Default)]
struct Timing<'a> {
    fire_at: Option<DateTime<Utc>>,
    delay_seconds: Option<f64>,
    cron: Option<&'a str>,
    time_zone: Option<&'a str>,
}

impl<'a> Timing<'a> {
    fn of(timer: &'a Timer) -> Self {
        let mut timing = Self::default();
        match &timer.when {
            When::At(time) => timing.fire_at = Some(*time),
            When::After(delay) => timing.delay_seconds = Some(delay.as_secs_f64()),
            When::Cron {
                expression,
                time_zone,
            } => {
                (timing.cron, timing.time_zone) =
                    (Some(expression.as_str()), Some(time_zone.as_str()))
            }
            // The SQL function rejects a timer without a time.
            _ => {}
        }
        timing
    }
}

/// Binds the twelve arguments of `set_timer_bytes`.
pub(crate) fn bind(
    query: Query<'static, Postgres, PgArguments>,
    timer: &Timer,
) -> Query<'static, Postgres, PgArguments> {
    let (message, timing) = (&timer.message, Timing::of(timer));
    query
        .bind(&timer.name)
        .bind(&message.topic)
        .bind(&message.payload[..])
        .bind(&message.content_type)
        .bind(timing.fire_at)
        .bind(timing.delay_seconds)
        .bind(timing.cron)
        .bind(timing.time_zone)
        .bind(timer.max_wait.map(|wait| wait.as_secs_f64()))
        .bind(&message.key)
        .bind(headers(message).map(Json))
        .bind(message.id)
}
