//! One consumer: its processes and event types, and its pause. The overview has its counts.

use std::collections::BTreeSet;

use axum::extract::Path;
use axum::{Extension, Json};
use chrono::{DateTime, Utc};
use outbox_core::{ConsumerOverview, ConsumerProcess};
use outbox_operations::failures::{self, Site};
use serde::Serialize;
use utoipa::ToSchema;
use uuid::Uuid;

use super::input::Acting;
use super::{Reply, Shared};
use crate::app::App;
use crate::error::{Problem, ProblemKind};

#[derive(Serialize, ToSchema)]
pub(super) struct ConsumerDetail {
    name: String,
    /// Its live processes, at their last reports.
    processes: Vec<Process>,
    /// What they have handled since they started. The type with the most time comes first.
    types: Vec<EventType>,
}

/// A package up to 1.1.0 reports only a name and a time.
#[derive(Serialize, ToSchema)]
struct Process {
    name: String,
    /// `inbox`, `kafka`, `rabbitmq` or `other`.
    source: Option<String>,
    workers: Option<u64>,
    running: u64,
    /// Up to 3 messages.
    longest_running: Vec<RunningMessage>,
    applied_per_second: Option<f64>,
    started_at: Option<DateTime<Utc>>,
    reported_at: DateTime<Utc>,
}

#[derive(Serialize, ToSchema)]
struct RunningMessage {
    id: Uuid,
    /// Empty if it has none.
    r#type: String,
    seconds: f64,
}

#[derive(Serialize, ToSchema)]
struct EventType {
    /// The topic, for messages without a type.
    r#type: String,
    topic: String,
    applied: u64,
    /// Failed attempts.
    failed: u64,
    /// The duration of all attempts.
    total_ms: f64,
    max_ms: f64,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Changed {
    /// False if the consumer was in that state already.
    changed: bool,
}

/// Get a consumer's processes, and how long each event type takes
#[utoipa::path(get, path = "/consumers/{name}", operation_id = "getConsumer", tag = "Consumers",
    params(("name" = String, Path, description = "The consumer")),
    responses((status = 200, description = "The latest measurement", body = ConsumerDetail)))]
pub(super) async fn show(
    Extension(app): Shared,
    Path(name): Path<String>,
) -> Reply<ConsumerDetail> {
    let snapshot = app.monitor.snapshot.get(false).await?;
    let mut watched = snapshot.value.overview.status.consumers.iter();
    if !watched.any(|one| one.consumer == name) {
        inboxes_of(&app, &name).await?;
    }
    let mut all = ConsumerOverview::default();
    let own = snapshot.value.consumer(&name);
    all.processes = own.flat_map(|(_, one)| one.processes.clone()).collect();
    let mut types = all.types();
    types.sort_by(|a, b| b.total_ms.total_cmp(&a.total_ms));
    let types = types.into_iter().map(|one| EventType {
        r#type: match one.event_type.is_empty() {
            true => one.topic.clone(),
            false => one.event_type,
        },
        topic: one.topic,
        applied: one.applied,
        failed: one.failed,
        total_ms: one.total_ms,
        max_ms: one.max_ms,
    });
    Ok(Json(ConsumerDetail {
        name,
        types: types.collect(),
        processes: all.processes.into_iter().map(process).collect(),
    }))
}

fn process(process: ConsumerProcess) -> Process {
    let running = process.oldest.into_iter().map(|one| RunningMessage {
        id: one.id,
        r#type: one.event_type,
        seconds: one.ms / 1000.0,
    });
    Process {
        name: process.instance,
        source: process.source,
        workers: process.workers,
        running: process.running,
        longest_running: running.collect(),
        applied_per_second: process.applied_per_second,
        started_at: process.started_at,
        reported_at: process.seen_at,
    }
}

/// Pause a consumer
///
/// Needs the role operator. Its running handlers finish, and no others start.
#[utoipa::path(post, path = "/consumers/{name}/pause", operation_id = "pauseConsumer",
    tag = "Consumers", params(("name" = String, Path, description = "The consumer")),
    responses((status = 200, description = "It is paused", body = Changed)))]
pub(super) async fn pause(app: Shared, admin: Acting, Path(name): Path<String>) -> Reply<Changed> {
    set_paused(&app, admin, &name, true).await
}

/// Resume a consumer
///
/// Needs the role operator.
#[utoipa::path(post, path = "/consumers/{name}/resume", operation_id = "resumeConsumer",
    tag = "Consumers", params(("name" = String, Path, description = "The consumer")),
    responses((status = 200, description = "It is not paused", body = Changed)))]
pub(super) async fn resume(app: Shared, admin: Acting, Path(name): Path<String>) -> Reply<Changed> {
    set_paused(&app, admin, &name, false).await
}

async fn set_paused(app: &App, Acting(admin): Acting, name: &str, paused: bool) -> Reply<Changed> {
    let mut changed = false;
    for index in inboxes_of(app, name).await? {
        let inbox = app.services.inbox(index).await?;
        changed |=
            failures::set_paused(Site::Consumer(&*inbox, name), Some(&*admin), paused).await?;
        app.monitor.snapshot.invalidate();
    }
    Ok(Json(Changed { changed }))
}

/// Returns the consumers that report to an inbox or have rows in one, each with that inbox.
pub(super) fn known_consumers(app: &App) -> BTreeSet<(String, usize)> {
    let causes = app.causes.peek();
    let mut all: BTreeSet<_> = (causes.iter().flat_map(|c| c.value.consumers.clone())).collect();
    if let Some(snapshot) = app.monitor.snapshot.peek() {
        for (index, inbox) in snapshot.value.observed.inboxes.iter().enumerate() {
            all.extend(inbox.standings.iter().map(|c| (c.consumer.clone(), index)));
            all.extend(inbox.overview.iter().map(|c| (c.consumer.clone(), index)));
        }
    }
    all
}

/// Returns the inboxes that know the consumer `name`: at least one.
pub(super) async fn inboxes_of(app: &App, name: &str) -> Result<Vec<usize>, Problem> {
    for fresh in [false, true] {
        app.monitor.snapshot.get(fresh).await?;
        let own = known_consumers(app).into_iter().filter(|c| c.0 == name);
        let inboxes: Vec<_> = own.map(|(_, inbox)| inbox).collect();
        if !inboxes.is_empty() {
            return Ok(inboxes);
        }
    }
    Err(ProblemKind::NotFound.because(format!(
        "No inbox has a consumer {name:?}. Hint: add an [[inbox]] for its database."
    )))
}

/// Returns whether the consumer can be paused and rerun. SQLite's inbox has no queue, and an older
/// one lists no consumers.
pub(super) fn has_queue(app: &App, name: &str) -> bool {
    let (addresses, snapshot) = (app.services.inboxes(), app.monitor.snapshot.peek());
    let mut own = snapshot.iter().flat_map(|s| s.value.consumer(name));
    own.any(|(inbox, _)| !addresses[inbox].starts_with("sqlite:"))
}
