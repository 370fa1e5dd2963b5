//! Erases a subject's data. It is a job, because it scans the message table.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::StatusCode;
use axum::{Extension, Json};
use outbox_core::{Admin, Subjects};
use outbox_operations::erase::{self, Plan, Report};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use super::Shared;
use super::input::{Acting, Body};
use super::jobs::{Job, JobKind, JobTarget};
use crate::access::User;
use crate::app::App;
use crate::error::{Problem, within};
use crate::jobs::Handle;

/// A message matches if one key, header or ID does. The job does not keep or show them.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ErasureRequest {
    /// Message keys.
    #[serde(default)]
    keys: Vec<String>,
    /// Header names, each with the values that match.
    #[serde(default)]
    headers: BTreeMap<String, Vec<String>>,
    /// Message IDs.
    #[serde(default)]
    ids: Vec<Uuid>,
    /// Only messages whose topic matches one of these patterns. Default: all topics.
    #[serde(default)]
    topics: Vec<String>,
    /// Erase without waiting for a confirmation.
    #[serde(default)]
    confirmed: bool,
}

/// What an erasure would remove or, once its job has succeeded, what it has removed.
#[derive(Clone, Serialize, ToSchema)]
pub(crate) struct Erasure {
    messages: u64,
    /// Of those, the messages that a destination had not been sent. They are discarded.
    unsent: u64,
    timers: u64,
    prepared: u64,
    edits: u64,
    /// Dead letters and deferred messages, in all inboxes that the dashboard knows.
    dead_letters: u64,
    /// Where the data can remain, each with an explanation.
    unreachable: BTreeMap<String, String>,
}

impl From<Report> for Erasure {
    fn from(report: Report) -> Self {
        let elsewhere: u64 = report.inboxes.iter().map(|inbox| inbox.dead_letters).sum();
        let unreachable = report.unreachable.iter();
        Self {
            messages: report.erased.messages,
            unsent: report.erased.unsent,
            timers: report.erased.timers,
            prepared: report.erased.prepared,
            edits: report.erased.edits,
            dead_letters: report.erased.dead_letters + elsewhere,
            unreachable: unreachable
                .map(|u| (u.place.into(), u.describe()))
                .collect(),
        }
    }
}

/// Plan an erasure
///
/// Needs the role operator. The job counts what it would remove, and then awaits its confirmation.
/// It also erases what matches and is committed in between.
#[utoipa::path(post, path = "/erasures", operation_id = "createErasure", tag = "Data",
    request_body = ErasureRequest,
    responses((status = 202, description = "The new job", body = Job)))]
pub(super) async fn create(
    Extension(app): Shared,
    Extension(user): Extension<User>,
    Acting(admin): Acting,
    Body(request): Body<ErasureRequest>,
) -> Result<(StatusCode, Json<Job>), Problem> {
    let mut subjects = Subjects::default();
    (subjects.keys, subjects.headers) = (request.keys, request.headers);
    (subjects.ids, subjects.topics) = (request.ids, request.topics);
    subjects.store = app.services.store_header();
    let plan = erase::plan(subjects)?;
    let handle = app
        .jobs
        .add(JobKind::Erase, &user.name, JobTarget::default())?;
    let work = run(app.clone(), admin, plan, handle.clone(), request.confirmed);
    Ok((StatusCode::ACCEPTED, Json(handle.spawn(app, work))))
}

async fn run(
    app: Arc<App>,
    admin: Arc<dyn Admin>,
    mut plan: Plan,
    handle: Arc<Handle>,
    is_confirmed: bool,
) -> Result<(), Problem> {
    // The first inbox is the store's own, which the store erases.
    for (index, name) in app.services.inboxes().into_iter().enumerate().skip(1) {
        let open = async { Ok(app.services.inbox(index).await?) };
        let inbox = within(10, "inbox", open).await?;
        plan = match app.services.store_header() {
            Some(_) => plan.with_shared_inbox(name, inbox),
            None => plan.with_inbox(name, inbox),
        };
    }
    let Some(preview) = handle.stop.run_until_cancelled(plan.preview(&*admin)).await else {
        return Ok(());
    };
    let preview = Erasure::from(preview?);
    let messages = preview.messages;
    handle.update(|job| job.erasure = Some(preview));
    if !handle
        .confirmation(&app.jobs, messages, is_confirmed)
        .await?
    {
        return Ok(());
    }
    let erased = plan.execute(&*admin).await;
    // Earlier jobs remember a payload, or an error that may quote one.
    for other in app.jobs.all() {
        other.update(|job| {
            job.change = None;
            job.error
                .iter_mut()
                .for_each(|error| *error = "An erasure has removed this text.".into());
        });
    }
    let erased = Erasure::from(erased?);
    handle.update(|job| (job.messages, job.erasure) = (Some(erased.messages), Some(erased)));
    Ok(())
}
