//! Retries, resends, edits and discards. Each is a job that plans, waits for a confirmation, and runs.

use std::num::NonZeroU32;
use std::sync::Arc;

use axum::http::StatusCode;
use axum::{Extension, Json};
use outbox_core::{Admin, InboxAdmin, TopicPattern};
use outbox_operations::dead::edit::Patch;
use outbox_operations::letters::repair::Ports;
use outbox_operations::letters::{self, Letters};
use outbox_operations::repair::{self, Action, Options, Preview, Repaired};
use outbox_operations::{Error, dead};
use serde::Deserialize;
use serde_json::value::RawValue;
use utoipa::ToSchema;
use uuid::Uuid;

use super::Shared;
use super::input::{Body, invalid};
use super::jobs::{Content, Job, JobChange, JobKind, JobResult, JobTarget, Large};
use super::selection::{RepairFilter, Selection, select};
use crate::access::User;
use crate::app::App;
use crate::error::{Problem, ProblemKind};
use crate::hiding::Hiding;
use crate::jobs::Handle;

/// Set exactly one of `failure`, `filter`, `message` and `letter`. A `retry` takes none of them.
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
    /// Required with `message`, `filter` and `retry`. For dead letters of a consumer that reads no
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

/// A `retry` resends all retrying messages of a destination, and ends the backoff of its broker
/// even if there are none. Its job has the kind `resend`.
#[derive(Clone, Copy, PartialEq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum RepairAction {
    Resend,
    Edit,
    Discard,
    Retry,
}

struct Repair {
    app: Arc<App>,
    admin: Arc<dyn Admin>,
    handle: Arc<Handle>,
    target: JobTarget,
    options: Options,
    confirmed: bool,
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
    if request.action == RepairAction::Retry && (request.try_first || request.rate.is_some()) {
        return Err(invalid("action", "retry takes neither try_first nor rate"));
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

impl Repair {
    async fn run(self, selection: Selection, action: Action) -> Result<(), Problem> {
        let (admin, stop) = (&*self.admin, &self.handle.stop);
        let progress = |progress| self.handle.report(progress);
        let destination = self.target.destination.as_deref().unwrap_or_default();
        let planned = match &selection {
            Selection::Letters(inbox, letters) => {
                return self.run_letters(&**inbox, letters, action).await;
            }
            Selection::Destination => return self.run_retry(destination).await,
            Selection::Matching(filter) => {
                let plan = dead::repair::plan(admin, destination, filter, action, &progress);
                stop.run_until_cancelled(plan).await
            }
            Selection::Message(message) => {
                Some(dead::repair::plan_one(admin, destination, message, action).await)
            }
        };
        match planned.transpose().map_err(|error| self.problem(error))? {
            Some(plan) if self.confirmation(plan.preview()).await? => {
                self.finish(plan.execute(admin, &self.options, stop, &progress).await)
            }
            _ => Ok(()),
        }
    }

    async fn run_retry(&self, destination: &str) -> Result<(), Problem> {
        let plan = dead::retry::plan(&*self.admin, destination, None);
        let planned = self.handle.stop.run_until_cancelled(plan).await;
        let Some(plan) = planned.transpose()? else {
            return Ok(());
        };
        let (mut preview, mut repaired) = (Preview::default(), Repaired::default());
        preview.messages = plan.preview().messages;
        if !self.confirmation(&preview).await? {
            return Ok(());
        }
        repaired.queued = plan.execute(&*self.admin).await?.messages;
        self.finish(Ok(repaired))
    }

    async fn run_letters(
        &self,
        inbox: &dyn InboxAdmin,
        letters: &Letters,
        action: Action,
    ) -> Result<(), Problem> {
        let (stop, progress) = (&self.handle.stop, |progress| self.handle.report(progress));
        let broker = match &self.target.destination {
            Some(name) => Some(self.app.services.publisher(name).await?),
            None => None,
        };
        let consumer = self.target.consumer.as_deref().unwrap_or_default();
        let plan = letters::repair::plan(inbox, consumer, letters, action, &progress);
        let planned = stop.run_until_cancelled(plan).await;
        match planned.transpose().map_err(|error| self.problem(error))? {
            Some(plan) if self.confirmation(plan.preview()).await? => {
                let ports = Ports::new(&*self.admin, inbox, broker.as_deref());
                self.finish(plan.execute(ports, &self.options, stop, &progress).await)
            }
            _ => Ok(()),
        }
    }

    async fn confirmation(&self, preview: &Preview) -> Result<bool, Problem> {
        let content = |content: &repair::Content| Content {
            payload: self.hiding().payload(self.topic(), &content.payload),
            headers: content.headers.clone(),
        };
        let change = preview.change.as_ref().map(|(before, after)| {
            let (before, after) = (content(before), content(after));
            Large(Arc::new(JobChange { before, after }))
        });
        self.handle.update(|job| job.change = change);
        let (jobs, messages) = (&self.app.jobs, preview.messages);
        self.handle
            .confirmation(jobs, messages, self.confirmed)
            .await
    }

    fn finish(&self, repaired: Result<Repaired, Error>) -> Result<(), Problem> {
        let repaired = repaired.map_err(|error| self.problem(error))?;
        let result = JobResult {
            done: repaired.done,
            failed: repaired.failed,
            queued: repaired.queued,
            untouched: repaired.untouched,
            failed_message: repaired.failure.as_ref().and_then(|(id, _)| *id),
        };
        self.handle.update(|job| job.result = Some(result));
        match repaired.failure {
            Some((_, error)) => {
                Err(ProblemKind::Failed.because(self.hiding().error(self.topic(), &error)))
            }
            None => Ok(()),
        }
    }

    /// The reason why a patch does not apply, and a broker's response, can quote the payload.
    fn problem(&self, error: Error) -> Problem {
        let what = match &error {
            _ if !self.hiding().restricts(self.topic()) => return error.into(),
            Error::Uneditable { id, .. } => format!("The patch does not apply to message {id}"),
            Error::RedriveRejected { id, .. } | Error::RedriveStopped { id, .. } => {
                format!("The broker did not accept dead letter {id}")
            }
            _ => return error.into(),
        };
        Problem::from(error).kind.because(format!(
            "{what}. The reason is not shown, because the payload has hidden parts."
        ))
    }

    fn hiding(&self) -> &Hiding {
        self.app.hiding_of(self.target.consumer.is_some())
    }

    fn topic(&self) -> &str {
        self.target.topic.as_deref().unwrap_or("*")
    }
}
