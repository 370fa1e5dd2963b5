//! Lists, sets and cancels named timers.

use outbox_core::{
    Admin, Message, StoreError, StoredTimer, Timer, TimerAdmin, TimerQuery, TimerSummary,
    check_timer_name,
};
use serde::Serialize;

use crate::Error;

/// One page of timers.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Listed {
    /// All timers of the store, whatever the query.
    pub summary: TimerSummary,
    /// The timers of this page.
    pub timers: Vec<StoredTimer>,
    /// For a list by name that has more timers: the `after` of its next page.
    pub next: Option<String>,
}

fn port(admin: &dyn Admin) -> Result<&dyn TimerAdmin, Error> {
    admin.timers().ok_or_else(|| crate::unsupported("timers"))
}

/// Returns up to `limit` timers: by name if `prefix` or `after` is set, and else the earliest.
pub async fn list(
    admin: &dyn Admin,
    prefix: Option<&str>,
    after: Option<&str>,
    limit: u32,
) -> Result<Listed, Error> {
    let query = match prefix.or(after) {
        None => TimerQuery::Earliest,
        Some(_) => TimerQuery::Named {
            prefix: prefix.unwrap_or_default().to_owned(),
            after: after.unwrap_or_default().to_owned(),
        },
    };
    let port = port(admin)?;
    let mut timers = port.list(&query, limit.saturating_add(1)).await?;
    let has_next = timers.len() > limit as usize && query != TimerQuery::Earliest;
    timers.truncate(limit as usize);
    Ok(Listed {
        summary: port.summary().await?,
        next: timers.last().filter(|_| has_next).map(|t| t.name.clone()),
        timers,
    })
}

/// Returns a timer with its message.
///
/// # Errors
/// [`StoreError::NotFound`] if it has fired, was cancelled, or was never set.
pub async fn get(admin: &dyn Admin, name: &str) -> Result<(StoredTimer, Message), Error> {
    check_timer_name(name).map_err(StoreError::from)?;
    port(admin)?.get(name).await?.ok_or_else(|| unknown(name))
}

/// Sets a timer, or replaces the one that has its name.
pub async fn set(admin: &dyn Admin, timer: &Timer) -> Result<(), Error> {
    timer.validate().map_err(StoreError::from)?;
    Ok(port(admin)?.set(timer).await?)
}

/// Cancels a timer.
///
/// # Errors
/// [`StoreError::NotFound`] if that is too late, or the timer was never set.
pub async fn cancel(admin: &dyn Admin, name: &str) -> Result<(), Error> {
    check_timer_name(name).map_err(StoreError::from)?;
    let was_in_time = port(admin)?.cancel(name).await?;
    was_in_time.then_some(()).ok_or_else(|| unknown(name))
}

fn unknown(name: &str) -> Error {
    Error::Store(StoreError::NotFound {
        what: "timer",
        name: name.to_owned(),
        hint: ". It has fired, was cancelled, or was never set".to_owned(),
    })
}
