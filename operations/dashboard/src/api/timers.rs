//! Named timers. A name may contain any character, so it is never part of a path.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::{Extension, Json};
use chrono::{DateTime, Utc};
use outbox_core::StoredTimer;
use outbox_operations::timers;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use super::input::{self, Acting, Body, Query};
use super::{Reply, Shared};
use crate::app::App;
use crate::error::Problem;
use crate::hiding::Payload;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Filter {
    /// List by name, and only the names that start with this text. Default: the earliest timers.
    prefix: Option<String>,
    /// The `next` of the previous page.
    after: Option<String>,
    /// 1 to 200. Default: 50.
    limit: Option<u32>,
}

#[derive(Deserialize, IntoParams, ToSchema)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct TimerName {
    /// The timer's name.
    name: String,
}

#[derive(Serialize, ToSchema)]
pub(super) struct TimerPage {
    /// All timers of the store, counted up to 10,000.
    waiting: u64,
    /// There are more than `waiting`.
    more: bool,
    timers: Vec<Timer>,
    /// With `prefix`: pass it as `after` to continue.
    next: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct Timer {
    name: String,
    /// The ID of its message. Null for a recurring timer, which has one for each occurrence.
    id: Option<Uuid>,
    topic: String,
    key: Option<String>,
    /// Null until a relay has computed the first occurrence of a recurring timer.
    fire_at: Option<DateTime<Utc>>,
    cron: Option<String>,
    time_zone: Option<String>,
    /// Why a relay could not fire it.
    problem: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct TimerDetail {
    timer: Timer,
    content_type: String,
    headers: BTreeMap<String, String>,
    payload: Payload,
}

fn shown(app: &App, timer: StoredTimer) -> Timer {
    let is_new = timer.cron.is_some() && timer.fire_at <= timer.since;
    Timer {
        id: timer.cron.is_none().then_some(timer.id),
        fire_at: (!is_new).then_some(timer.fire_at),
        problem: (timer.problem).map(|text| app.error_of(false, &timer.topic, &text)),
        name: timer.name,
        topic: timer.topic,
        key: timer.key,
        cron: timer.cron,
        time_zone: timer.time_zone,
    }
}

/// List the waiting timers
#[utoipa::path(get, path = "/timers", operation_id = "listTimers", tag = "Timers",
    params(Filter),
    responses((status = 200, description = "One page", body = TimerPage)))]
pub(super) async fn list(Extension(app): Shared, Query(filter): Query<Filter>) -> Reply<TimerPage> {
    let limit = input::limit(filter.limit)?;
    let _turn = app.turn().await;
    let (prefix, after) = (filter.prefix.as_deref(), filter.after.as_deref());
    let listed = timers::list(&*app.admin, prefix, after, limit).await?;
    Ok(Json(TimerPage {
        waiting: listed.summary.waiting,
        more: listed.summary.more,
        timers: listed.timers.into_iter().map(|t| shown(&app, t)).collect(),
        next: listed.next,
    }))
}

/// Get a timer and its message
#[utoipa::path(get, path = "/timers/detail", operation_id = "getTimer", tag = "Timers",
    params(TimerName),
    responses((status = 200, description = "The timer", body = TimerDetail)))]
pub(super) async fn show(
    Extension(app): Shared,
    Query(TimerName { name }): Query<TimerName>,
) -> Reply<TimerDetail> {
    let _turn = app.turn().await;
    let (timer, message) = timers::get(&*app.admin, &name).await?;
    Ok(Json(TimerDetail {
        payload: app.hiding.payload(&message.topic, &message.payload),
        timer: shown(&app, timer),
        content_type: message.content_type,
        headers: message.headers,
    }))
}

/// Cancel a timer
///
/// Needs the role operator. The status is 404 if the timer has already fired.
#[utoipa::path(post, path = "/timers/cancel", operation_id = "cancelTimer", tag = "Timers",
    request_body = TimerName,
    responses((status = 204, description = "It was cancelled in time")))]
pub(super) async fn cancel(
    Extension(app): Shared,
    Acting(admin): Acting,
    Body(TimerName { name }): Body<TimerName>,
) -> Result<StatusCode, Problem> {
    timers::cancel(&*admin, &name).await?;
    app.findings.invalidate();
    Ok(StatusCode::NO_CONTENT)
}
