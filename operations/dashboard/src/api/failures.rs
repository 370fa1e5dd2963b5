//! Failures by cause, of destinations and consumers together.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::Path;
use axum::{Extension, Json};
use chrono::{DateTime, Utc};
use outbox_core::{DeadLetter, DeadLetterContent, InboxAdmin};
use outbox_operations::{Error, dead, letters};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use super::input::{self, Freshness, Query};
use super::{Reply, Shared};
use crate::app::App;
use crate::cache::Dated;
use crate::causes::{Cause, Causes};
use crate::error::{Problem, ProblemKind};
use crate::hiding::{Hiding, Payload};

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
#[derive(Serialize, ToSchema)]
pub(super) struct Failure {
    id: String,
    /// Whether the relay is still retrying them. Otherwise they are dead.
    retrying: bool,
    /// Set if the relay could not deliver them.
    destination: Option<String>,
    /// Set if a consumer could not apply them.
    consumer: Option<String>,
    topic: String,
    /// What their errors have in common. `…` stands for what differs.
    cause: String,
    /// The full error of one of them.
    example: String,
    messages: u64,
    /// When the first one became dead. For retrying messages: when it was enqueued.
    first_at: Option<DateTime<Utc>>,
    last_at: Option<DateTime<Utc>>,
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
    failure: Failure,
    /// Oldest first. A page can be short or empty although `next` is set.
    messages: Vec<FailedMessage>,
    /// How many failures of any cause this request examined.
    examined: u64,
    /// Pass it as `after` to continue.
    next: Option<i64>,
}

#[derive(Serialize, ToSchema)]
struct FailedMessage {
    /// Null for a consumer's record that did not come from an outbox.
    id: Option<Uuid>,
    /// Set for a destination's message.
    seq: Option<i64>,
    /// Set for a consumer's dead letter.
    letter: Option<String>,
    key: Option<String>,
    /// 0 for a held message, whose failures use no attempts.
    attempts: i64,
    error: String,
    failed_at: Option<DateTime<Utc>>,
    /// Set for a retrying message.
    next_attempt_at: Option<DateTime<Utc>>,
}

/// A record that a consumer could not apply.
#[derive(Serialize, ToSchema)]
pub(super) struct LetterSummary {
    id: String,
    consumer: String,
    message_id: Option<Uuid>,
    topic: String,
    partition: i32,
    offset: i64,
    attempts: i64,
    /// The error of the last attempt.
    error: String,
    failed_at: DateTime<Utc>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Letter {
    letter: LetterSummary,
    key: Option<Payload>,
    content_type: Option<String>,
    headers: BTreeMap<String, String>,
    payload: Payload,
}

/// List failures by cause
#[utoipa::path(get, path = "/failures", operation_id = "listFailures", tag = "Failures",
    params(Freshness),
    responses((status = 200, description = "The latest count", body = FailureList)))]
pub(super) async fn list(
    Extension(app): Shared,
    Query(Freshness { fresh }): Query<Freshness>,
) -> Reply<FailureList> {
    let counted = app.causes.get(fresh).await?;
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
            });
            (rows.collect(), page.examined, page.next)
        }
    };
    Ok(Json(FailurePage {
        failure: failure(&app, cause),
        messages,
        examined,
        next,
    }))
}

/// Get a consumer's dead letter with its content
#[utoipa::path(get, path = "/letters/{id}", operation_id = "getLetter", tag = "Failures",
    params(("id" = String, Path, description = "The `letter` of a failed message")),
    responses((status = 200, description = "The dead letter", body = Letter)))]
pub(super) async fn letter(Extension(app): Shared, Path(id): Path<String>) -> Reply<Letter> {
    let _turn = app.turn().await;
    let (index, _, content) = find_letter(&app, &id).await?;
    let topic = &content.letter.topic;
    Ok(Json(Letter {
        letter: LetterSummary::new(&app, index, &content.letter),
        key: (content.key.as_ref()).map(|key| Hiding::new(Vec::new()).payload(topic, key)),
        headers: serde_json::from_str(&content.headers).unwrap_or_default(),
        payload: app.letter_hiding.payload(topic, &content.payload),
        content_type: content.content_type,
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

/// Reads the dead letter `id`, which is the inbox's index and the letter's number there.
pub(super) async fn find_letter(
    app: &App,
    id: &str,
) -> Result<(usize, Arc<dyn InboxAdmin>, DeadLetterContent), Problem> {
    let parts = id.split_once('-');
    let parts = parts.and_then(|(index, number)| index.parse().ok().zip(number.parse().ok()));
    let Some((index, number)) = parts.filter(|(at, _)| *at < app.services.inboxes().len()) else {
        return Err(
            ProblemKind::NotFound.because(format!("{id:?} is not the ID of a dead letter."))
        );
    };
    let inbox = app.services.inbox(index).await?;
    let content = inbox.dead_letter_content(number).await?;
    Ok((index, inbox, content.ok_or(Error::UnknownLetter(number))?))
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
        retrying: cause.is_retrying,
        destination: inbox.is_none().then(|| name.to_owned()),
        consumer: inbox.map(|_| name.to_owned()),
        topic: group.topic.clone(),
        cause: shown(&group.cause),
        example: shown(group.example["error"].as_str().unwrap_or_default()),
        messages: group.messages,
        first_at: group.first,
        last_at: group.last,
    }
}

impl LetterSummary {
    pub fn new(app: &App, inbox: usize, letter: &DeadLetter) -> Self {
        Self {
            id: format!("{inbox}-{}", letter.id),
            consumer: letter.consumer.clone(),
            message_id: letter.message_id,
            topic: letter.topic.clone(),
            partition: letter.partition,
            offset: letter.offset,
            attempts: letter.attempts,
            error: app.error_of(true, &letter.topic, &letter.error),
            failed_at: letter.dead_at,
        }
    }
}
