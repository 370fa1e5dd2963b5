//! Failures by cause, of destinations and consumers together.

use std::sync::Arc;

use axum::extract::Path;
use axum::{Extension, Json};
use chrono::{DateTime, Utc};
use outbox_operations::{dead, letters};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use super::consumption::LifecycleState;
use super::handlers::{self, FailureSample};
use super::input::{self, Freshness, Query};
use super::letters::LetterSummary;
use super::{Reply, Shared};
use crate::app::App;
use crate::cache::Dated;
use crate::causes::{Cause, Causes};
use crate::error::{Problem, ProblemKind};
use crate::handlers::ID_PREFIX;

/// Groups that are listed.
const GROUPS_MAX: usize = 200;

#[derive(Serialize, ToSchema)]
pub(super) struct FailureList {
    counted_at: DateTime<Utc>,
    /// All dead messages and dead letters.
    total: u64,
    /// Their 200 largest groups, largest first.
    failures: Vec<Failure>,
    /// All messages that the relay is retrying.
    retrying_total: u64,
    /// Their 200 largest groups, largest first.
    retrying: Vec<Failure>,
    /// Those of them that are in no group, because they only wait for their target.
    untried: Vec<Untried>,
    /// The 200 largest groups that consumers retry or postpone, as in `/handler-failures`.
    at_consumers: Vec<Failure>,
    /// Inboxes whose dead letters are not included.
    unread_inboxes: Vec<UnreadInbox>,
}

/// Retrying messages that their target has not rejected.
#[derive(Serialize, ToSchema)]
pub(super) struct Untried {
    destination: String,
    messages: u64,
}

/// Failures with the same cause and topic, at one destination or of one consumer.
/// Only those of `/handler-failures` and `at_consumers` have the fields from `type` on.
#[derive(Default, Serialize, ToSchema)]
pub(super) struct Failure {
    pub id: String,
    pub state: LifecycleState,
    /// Whether another attempt follows. Otherwise they are dead.
    pub retrying: bool,
    /// Set if the relay could not deliver them.
    pub destination: Option<String>,
    /// Set if a consumer could not apply them.
    pub consumer: Option<String>,
    pub topic: String,
    /// What their errors have in common. `…` stands for what differs.
    pub cause: String,
    /// The full error of one of them.
    pub example: String,
    pub messages: u64,
    /// When the first one became dead. For retrying messages: when it was enqueued, or at a
    /// consumer the earliest of their last failures.
    pub first_at: Option<DateTime<Utc>>,
    pub last_at: Option<DateTime<Utc>>,
    /// Counting stopped at its bound, so there may be more.
    pub estimated: bool,
    #[serde(rename = "type")]
    pub event_type: Option<String>,
    /// The most that one of them has used.
    pub attempts: Option<u64>,
    /// The later messages of their keys that they block.
    pub behind: Option<u64>,
    /// When the first is due.
    pub next_attempt_at: Option<DateTime<Utc>>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct UnreadInbox {
    /// Its address, without secrets.
    inbox: String,
    error: String,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Paging {
    /// The `next` of the previous page.
    after: Option<i64>,
    /// 1 to 200. Default: 50.
    limit: Option<u32>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct FailurePage {
    pub failure: Failure,
    /// Oldest first. A page can be short or empty although `next` is set.
    pub messages: Vec<FailedMessage>,
    /// How many failures of any cause this request examined.
    pub examined: u64,
    /// Pass it as `after` to continue.
    pub next: Option<i64>,
    /// For a handler's failure: its oldest message.
    pub sample: Option<FailureSample>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct FailedMessage {
    /// Null for a consumer's record that did not come from an outbox.
    pub id: Option<Uuid>,
    /// Set for a destination's message.
    pub seq: Option<i64>,
    /// Set for a consumer's dead letter.
    pub letter: Option<String>,
    pub key: Option<String>,
    /// 0 for a held message, whose failures use no attempts.
    pub attempts: i64,
    pub error: String,
    pub failed_at: Option<DateTime<Utc>>,
    /// Set for a retrying message.
    pub next_attempt_at: Option<DateTime<Utc>>,
    /// For a handler's failure: the later messages of its key that it blocks.
    pub behind: Option<u64>,
}

/// List failures by cause
///
/// It counts every dead message, and those that the relay retries.
#[utoipa::path(get, path = "/failures", operation_id = "listFailures", tag = "Failures",
    params(Freshness),
    responses((status = 200, description = "The latest count", body = FailureList)))]
pub(super) async fn list(
    Extension(app): Shared,
    Query(Freshness { fresh }): Query<Freshness>,
) -> Reply<FailureList> {
    let (counted, handled) = tokio::try_join!(app.causes.get(fresh), app.handlers.get(fresh))?;
    let handled = handled
        .value
        .groups
        .iter()
        .map(|c| handlers::failure(&app, c));
    let largest = |is_retrying| {
        let groups = counted.value.groups.iter();
        let groups = groups.filter(|cause| cause.is_retrying == is_retrying);
        groups.take(GROUPS_MAX).map(|c| failure(&app, c)).collect()
    };
    let untried = counted.value.untried.iter().map(|(name, count)| Untried {
        destination: name.clone(),
        messages: *count,
    });
    Ok(Json(FailureList {
        counted_at: counted.at,
        total: counted.value.dead,
        failures: largest(false),
        retrying_total: counted.value.retrying,
        retrying: largest(true),
        untried: untried.collect(),
        at_consumers: handled.filter(|f| f.retrying).take(GROUPS_MAX).collect(),
        unread_inboxes: unread(&app, &counted.value.unread),
    }))
}

/// List the messages of one cause
#[utoipa::path(get, path = "/failures/{id}", operation_id = "getFailure", tag = "Failures",
    params(("id" = String, Path, description = "The `id` of a failure"), Paging),
    responses((status = 200, description = "One page", body = FailurePage)))]
pub(super) async fn show(
    Extension(app): Shared,
    Path(id): Path<String>,
    Query(paging): Query<Paging>,
) -> Reply<FailurePage> {
    let (after, limit) = (
        paging.after.unwrap_or(0),
        input::limit(paging.limit)? as usize,
    );
    if id.starts_with(ID_PREFIX) {
        let skip = after.try_into().unwrap_or(0);
        return Ok(Json(handlers::page(&app, &id, skip, limit).await?));
    }
    let counted = causes_with(&app, &id).await?;
    let (cause, _turn) = (counted.value.find(&id)?, app.turn().await);
    let (messages, examined, next) = match cause.inbox {
        None => {
            let (name, filter) = (cause.group.place.name(), cause.messages());
            let page = dead::page(&*app.admin, name, &filter, after, limit).await?;
            let rows = page.rows.into_iter().map(|row| FailedMessage {
                id: Some(row.id),
                seq: Some(row.seq),
                letter: None,
                key: row.key,
                attempts: row.attempts.into(),
                error: app.error_of(false, &row.topic, &row.last_error.unwrap_or_default()),
                failed_at: row.updated_at,
                next_attempt_at: row.next_attempt,
                behind: None,
            });
            (rows.collect(), page.examined, page.next)
        }
        Some(index) => {
            let inbox = app.services.inbox(index).await?;
            let page = letters::page(&*inbox, &cause.letters(), after, limit).await?;
            let rows = page.rows.iter().map(|l| LetterSummary::new(&app, index, l));
            let rows = rows.map(|letter| FailedMessage {
                id: letter.message_id,
                seq: None,
                letter: Some(letter.id),
                key: None,
                attempts: letter.attempts,
                error: letter.error,
                failed_at: Some(letter.failed_at),
                next_attempt_at: None,
                behind: None,
            });
            (rows.collect(), page.examined, page.next)
        }
    };
    Ok(Json(FailurePage {
        failure: failure(&app, cause),
        messages,
        examined,
        next,
        sample: None,
    }))
}

/// Returns the latest count. It counts again if the cause `id` is newer than that.
pub(super) async fn causes_with(app: &App, id: &str) -> Result<Arc<Dated<Causes>>, Problem> {
    let counted = app.causes.get(false).await?;
    let is_recent = Utc::now() - counted.at < chrono::TimeDelta::seconds(60);
    match is_recent || counted.value.find(id).is_ok() {
        true => Ok(counted),
        false => app.causes.get(true).await,
    }
}

/// Leaves out the store's own inbox if the login may not read it and no consumer reports to it.
pub(super) fn unread(app: &App, problems: &[(usize, Problem)]) -> Vec<UnreadInbox> {
    let (names, snapshot) = (app.services.inboxes(), app.monitor.snapshot.peek());
    let own = snapshot
        .as_ref()
        .and_then(|s| s.value.observed.inboxes.first());
    let is_unused = own.is_none_or(|own| own.error.is_none() && own.standings.is_empty());
    let is_expected = |at: usize, kind| at == 0 && is_unused && kind == ProblemKind::Conflict;
    let problems = problems.iter().filter(|(at, p)| !is_expected(*at, p.kind));
    let unread = problems.map(|(index, problem)| UnreadInbox {
        inbox: names.get(*index).cloned().unwrap_or_default(),
        error: app.text(problem),
    });
    unread.collect()
}

fn failure(app: &App, cause: &Cause) -> Failure {
    let (id, inbox, group) = (&cause.id, cause.inbox, &cause.group);
    let shown = |error| app.error_of(inbox.is_some(), &group.topic, error);
    let name = group.place.name();
    Failure {
        id: id.clone(),
        state: match cause.is_retrying {
            true => LifecycleState::Retrying,
            false => LifecycleState::Dead,
        },
        retrying: cause.is_retrying,
        destination: inbox.is_none().then(|| name.to_owned()),
        consumer: inbox.map(|_| name.to_owned()),
        topic: group.topic.clone(),
        cause: shown(&group.cause),
        example: shown(group.example["error"].as_str().unwrap_or_default()),
        messages: group.messages,
        first_at: group.first,
        last_at: group.last,
        ..Failure::default()
    }
}
