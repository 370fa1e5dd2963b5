//! Has a consumer apply messages again.

use std::sync::Arc;

use axum::extract::Path;
use axum::http::StatusCode;
use axum::{Extension, Json};
use chrono::Utc;
use outbox_core::Selection;
use outbox_operations::failures::rerun;
use serde::Deserialize;
use utoipa::ToSchema;
use uuid::Uuid;

use super::Shared;
use super::consumers::inboxes_of;
use super::input::{self, Acting, Body, invalid};
use super::jobs::{Job, JobKind, JobTarget};
use super::repair_job::Repair;
use crate::access::User;
use crate::error::{Problem, ProblemKind};

/// Set either `messages` or `since`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RerunRequest {
    /// Their IDs.
    messages: Option<Vec<Uuid>>,
    /// Enqueued at or after this RFC 3339 time, or this age, such as `15m`.
    since: Option<String>,
    /// With `since`: enqueued before this time or age.
    until: Option<String>,
    /// With `since`: the exact key.
    key: Option<String>,
    /// The exact event type.
    r#type: Option<String>,
    /// Run without waiting for a confirmation.
    #[serde(default)]
    confirmed: bool,
}

/// Plan a rerun of messages that a consumer has applied
///
/// Needs the role operator. The job ends when they are in the consumer's queue.
#[utoipa::path(post, path = "/consumers/{name}/rerun", operation_id = "createRerun",
    tag = "Consumers", params(("name" = String, Path, description = "The consumer")),
    request_body = RerunRequest,
    responses((status = 202, description = "The job, which is planning", body = Job)))]
pub(super) async fn create(
    Extension(app): Shared,
    Extension(user): Extension<User>,
    Acting(admin): Acting,
    Path(name): Path<String>,
    Body(request): Body<RerunRequest>,
) -> Result<(StatusCode, Json<Job>), Problem> {
    let selection = request.selection()?;
    let inboxes = inboxes_of(&app, &name).await?;
    let target = JobTarget {
        consumer: Some(name),
        ..JobTarget::default()
    };
    let handle = app.jobs.add(JobKind::Rerun, &user.name, target.clone())?;
    let repair = Repair {
        app: Arc::clone(&app),
        admin,
        handle: handle.clone(),
        target,
        options: outbox_operations::repair::Options::default(),
        confirmed: request.confirmed,
    };
    let job = handle.spawn(app, run(repair, inboxes, selection, request.r#type));
    Ok((StatusCode::ACCEPTED, Json(job)))
}

impl RerunRequest {
    fn selection(&self) -> Result<Selection, Problem> {
        let since = input::time("since", self.since.as_deref())?;
        let until = input::time("until", self.until.as_deref())?;
        match (&self.messages, since) {
            (Some(ids), None) if until.is_none() && self.key.is_none() => {
                Ok(Selection::Ids(ids.clone()))
            }
            (None, Some(since)) => Ok(Selection::Window {
                since,
                until: until.unwrap_or_else(Utc::now),
                topic: None,
                key: self.key.clone(),
            }),
            _ => Err(invalid(
                "body",
                "set either messages, or since with an optional until and key",
            )),
        }
    }
}

async fn run(
    repair: Repair,
    inboxes: Vec<usize>,
    selection: Selection,
    event_type: Option<String>,
) -> Result<(), Problem> {
    let (admin, name, stop) = (&*repair.admin, repair.consumer(), &repair.handle.stop);
    let encoder = repair.app.services.encoder(name);
    let encoder =
        encoder.map_err(|why| ProblemKind::Conflict.because(format!("Failed to {why}.")))?;
    let mut plans = Vec::new();
    for index in inboxes {
        let inbox = repair.app.services.inbox(index).await?;
        let plan = rerun::plan(admin, &*inbox, name, &selection, event_type.as_deref());
        let Some(plan) = stop.run_until_cancelled(plan).await.transpose()? else {
            return Ok(());
        };
        plans.push((inbox, plan));
    }
    let previews: Vec<_> = plans.iter().map(|(_, plan)| plan.preview()).collect();
    let none = "The consumer has applied no retained message that matches.";
    if !repair.confirmation_of(&previews, none).await? {
        return Ok(());
    }
    let progress = |progress| repair.handle.report(progress);
    for (inbox, plan) in plans {
        repair.finish(
            plan.execute(admin, &*inbox, &*encoder, stop, &progress)
                .await,
        )?;
    }
    Ok(())
}
