//! The request for a retry, an edit or a discard. `repair_job` runs it.

use std::num::NonZeroU32;

use axum::http::StatusCode;
use axum::{Extension, Json};
use outbox_core::TopicPattern;
use outbox_operations::dead::edit::Patch;
use outbox_operations::letters;
use outbox_operations::repair::{Action, Options};
use serde::Deserialize;
use serde_json::value::RawValue;
use utoipa::ToSchema;
use uuid::Uuid;

use super::Shared;
use super::input::{Body, invalid};
use super::jobs::{Job, JobKind};
use super::repair_job::Repair;
use super::selection::{RepairFilter, Selection, select};
use crate::access::User;
use crate::app::App;
use crate::error::Problem;

/// Set exactly one of `failure`, `filter`, `message`, `letter` and `messages`. A `retry` without
/// any takes only a `destination` or a `consumer`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RepairRequest {
    pub action: RepairAction,
    /// All messages of this cause.
    pub failure: Option<String>,
    /// All messages at `destination` that match.
    pub filter: Option<RepairFilter>,
    /// With a destination's `failure`, or with `filter`: only the messages with these seqs.
    pub seqs: Option<Vec<i64>>,
    /// With a consumer's `failure`: only these dead letters.
    pub letters: Option<Vec<String>>,
    /// One message, at `destination`.
    pub message: Option<Uuid>,
    /// With `message`: its seq, which saves a search.
    pub seq: Option<i64>,
    /// One dead letter of a consumer.
    pub letter: Option<String>,
    /// These messages, at `consumer`.
    pub messages: Option<Vec<Uuid>>,
    pub consumer: Option<String>,
    /// Required with `message` and `filter`. For dead letters of a consumer that reads no
    /// queue, the destination whose broker it reads, if that is not the only one that covers their
    /// topic.
    pub destination: Option<String>,
    /// For `edit`: a JSON Patch (RFC 6902) of `{"payload": …, "headers": …}`.
    #[schema(value_type = Option<Vec<Object>>)]
    patch: Option<Box<RawValue>>,
    /// Send one message first, and the others only if it succeeds.
    #[serde(default)]
    try_first: bool,
    /// For a `resend` at a destination: the most messages per second.
    #[schema(value_type = Option<u32>, minimum = 1)]
    rate: Option<NonZeroU32>,
    /// Run without waiting for a confirmation.
    #[serde(default)]
    confirmed: bool,
}

/// For selected messages, `retry` and `resend` are the same. Without a selection, a `retry` ends
/// every backoff of a destination or a consumer. Its job has the kind `resend`.
#[derive(Clone, Copy, PartialEq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum RepairAction {
    Resend,
    Edit,
    Discard,
    Retry,
}

/// Plan a retry, a resend, an edit or a discard
///
/// Needs the role operator. Poll the job until it is `awaiting_confirmation`, check its `messages`,
/// and confirm it.
#[utoipa::path(post, path = "/repairs", operation_id = "createRepair", tag = "Failures",
    request_body = RepairRequest,
    responses((status = 202, description = "The job, which is planning", body = Job)))]
pub(super) async fn create(
    Extension(app): Shared,
    Extension(user): Extension<User>,
    Body(request): Body<RepairRequest>,
) -> Result<(StatusCode, Json<Job>), Problem> {
    let admin = app.acting_as(&user)?;
    let patch = request
        .patch
        .as_ref()
        .map(|json| json.get().parse::<Patch>());
    let (kind, mut action) = match (request.action, patch.transpose()?) {
        (RepairAction::Edit, Some(patch)) if !patch.is_empty() => {
            (JobKind::Edit, Action::Edit(patch))
        }
        (RepairAction::Resend | RepairAction::Retry, None) => (JobKind::Resend, Action::Resend),
        (RepairAction::Discard, None) => (JobKind::Discard, Action::Discard),
        _ => {
            return Err(invalid(
                "patch",
                "an edit needs at least one step, and other actions none",
            ));
        }
    };
    let (selection, mut target) = select(&app, &request).await?;
    let topic = target.topic.clone().unwrap_or_else(|| "*".to_owned());
    if let Action::Edit(patch) = &mut action {
        let hiding = app.hiding_of(target.consumer.is_some());
        hiding.guard_patch(&topic, patch)?;
    }
    let is_backoff = matches!(selection, Selection::Destination | Selection::Queued(..));
    if is_backoff && (kind == JobKind::Edit || request.try_first || request.rate.is_some()) {
        return Err(invalid(
            "action",
            "this selection takes no edit, try_first or rate",
        ));
    }
    if request.rate.is_some() && (kind != JobKind::Resend || target.consumer.is_some()) {
        return Err(invalid(
            "rate",
            "it applies only to a resend at a destination",
        ));
    }
    if let Selection::Letters(inbox, letters) = &selection
        && kind != JobKind::Discard
        && letters::redrive::needs_broker(&**inbox, letters).await?
    {
        target.destination = Some(republish_to(&app, &topic, request.destination).await?);
    }
    let mut options = Options::default();
    options.try_first = request.try_first;
    options.rate = request.rate.map(NonZeroU32::get);
    let handle = app.jobs.add(kind, &user.name, target.clone())?;
    let repair = Repair {
        app: app.clone(),
        admin,
        handle: handle.clone(),
        target,
        options,
        confirmed: request.confirmed,
    };
    let job = handle.spawn(app, repair.run(selection, action));
    Ok((StatusCode::ACCEPTED, Json(job)))
}

/// Returns the destination whose broker gets a consumer's dead letters of `topic`.
async fn republish_to(app: &App, topic: &str, named: Option<String>) -> Result<String, Problem> {
    if let Some(name) = named {
        return Ok(name);
    }
    let covers = |pattern: &String| {
        pattern
            .parse::<TopicPattern>()
            .is_ok_and(|p| p.matches(topic))
    };
    let mut all = app.admin.destinations().await?;
    all.retain(|destination| destination.patterns.iter().any(covers));
    match &all[..] {
        [only] => Ok(only.name.clone()),
        all => Err(invalid(
            "destination",
            format!(
                "{} destinations cover the topic {topic:?}. Hint: name the one whose broker the \
                 consumer reads",
                all.len()
            ),
        )),
    }
}
