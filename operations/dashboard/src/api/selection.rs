//! Which messages a repair applies to.

use std::collections::BTreeSet;
use std::sync::Arc;

use outbox_core::{InboxAdmin, MessageDetail, MessageState};
use outbox_operations::failures::repair::{self as queued, Verb};
use outbox_operations::failures::{Filter, Site};
use outbox_operations::letters::{self, Letters};
use outbox_operations::{dead, search};
use serde::Deserialize;
use utoipa::ToSchema;

use super::consumers::inboxes_of;
use super::failures::causes_with;
use super::input::{self, invalid};
use super::jobs::JobTarget;
use super::letters::find_letter;
use super::repairs::{RepairAction, RepairRequest};
use crate::app::App;
use crate::error::Problem;
use crate::handlers::ID_PREFIX;

/// Selects a destination's messages. A message must match every field that is set.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RepairFilter {
    state: RepairState,
    /// A topic, or a pattern with `*`.
    topic: Option<String>,
    /// The exact key.
    key: Option<String>,
    /// Enqueued at or after this RFC 3339 time, or this age, such as `15m`.
    since: Option<String>,
    /// Enqueued before this time or age.
    until: Option<String>,
    /// Leave out the retrying messages that only wait for their target, and were not rejected.
    #[serde(default)]
    rejected_only: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum RepairState {
    Dead,
    Retrying,
}

pub(super) enum Selection {
    Matching(Box<dead::Filter>),
    Message(Box<MessageDetail>),
    Letters(Arc<dyn InboxAdmin>, Letters),
    /// Each of these parts of the target's consumer, in each of these inboxes.
    Queued(Vec<Arc<dyn InboxAdmin>>, Vec<queued::Selection>),
    /// Everything that waits for the target's destination.
    Destination,
}

/// Returns what `request` selects. The target's topic covers every selected message, or is `None`.
pub(super) async fn select(
    app: &App,
    request: &RepairRequest,
) -> Result<(Selection, JobTarget), Problem> {
    let mut target = JobTarget::default();
    let destination = || {
        let missing = || {
            invalid(
                "destination",
                "it is required with message, filter and retry",
            )
        };
        request.destination.clone().ok_or_else(missing).map(Some)
    };
    let (failure, letter) = (&request.failure, &request.letter);
    let is_retry = request.action == RepairAction::Retry;
    let selection = match (failure, &request.filter, request.message, letter) {
        (None, None, None, None) if request.consumer.is_some() && request.destination.is_none() => {
            (target.consumer, target.retrying) = (request.consumer.clone(), true);
            of_consumer(app, request).await?
        }
        _ if request.consumer.is_some() || request.messages.is_some() => {
            let problem = "messages needs consumer, which takes no other selection";
            return Err(invalid("body", problem));
        }
        (None, None, None, None) if is_retry => {
            (target.destination, target.retrying) = (destination()?, true);
            Selection::Destination
        }
        (Some(id), None, None, None) if id.starts_with(ID_PREFIX) => {
            of_handler(app, id, request, &mut target).await?
        }
        (Some(id), None, None, None) => {
            let counted = causes_with(app, id).await?;
            let cause = counted.value.find(id)?;
            let name = Some(cause.group.place.name().to_owned());
            (target.failure, target.topic) = (Some(id.clone()), Some(cause.group.topic.clone()));
            if let Some(index) = cause.inbox {
                target.consumer = name;
                let mut filter = cause.letters();
                let ids = request.letters.as_deref().map(|ids| numbers(index, ids));
                filter.ids = ids.transpose()?;
                Selection::Letters(app.services.inbox(index).await?, Letters::Matching(filter))
            } else {
                (target.destination, target.retrying) = (name, cause.is_retrying);
                matching(cause.messages(), request)
            }
        }
        (None, Some(wanted), None, None) => {
            let mut filter = dead::Filter::default();
            filter.retrying = wanted.state == RepairState::Retrying;
            filter.topic = input::parse("topic", wanted.topic.as_deref())?;
            filter.rejected_only = wanted.rejected_only;
            filter.key = wanted.key.clone();
            filter.since = input::time("since", wanted.since.as_deref())?;
            filter.until = input::time("until", wanted.until.as_deref())?;
            (target.destination, target.retrying) = (destination()?, filter.retrying);
            target.topic = filter.topic.clone().map(String::from);
            matching(filter, request)
        }
        (None, None, Some(id), None) => {
            target.destination = destination()?;
            let _turn = app.turn().await;
            let message = search::find(&*app.admin, id, request.seq).await?.detail;
            (target.message, target.topic) = (Some(id), Some(message.topic.clone()));
            let mut states = message.statuses.iter().filter(|(_, s)| s == "retrying");
            target.retrying = states.any(|(name, _)| Some(name) == target.destination.as_ref());
            Selection::Message(Box::new(message))
        }
        (None, None, None, Some(id)) => {
            let (_, inbox, content) = find_letter(app, id).await?;
            let letter = content.letter;
            (target.letter, target.message) = (Some(id.clone()), letter.message_id);
            (target.consumer, target.topic) = (Some(letter.consumer), Some(letter.topic));
            Selection::Letters(inbox, Letters::Ids(vec![letter.id]))
        }
        _ => {
            let problem = "set exactly one of failure, filter, message and letter";
            return Err(invalid("body", problem));
        }
    };
    // A list that had no effect would widen the repair.
    if request.seqs.is_some() && !matches!(selection, Selection::Matching(_)) {
        let problem = "it applies only to a filter, or to a destination's failure";
        return Err(invalid("seqs", problem));
    }
    if request.letters.is_some()
        && !matches!(selection, Selection::Letters(_, Letters::Matching(_)))
    {
        return Err(invalid(
            "letters",
            "it applies only to a consumer's dead letters",
        ));
    }
    Ok((selection, target))
}

async fn of_consumer(app: &App, request: &RepairRequest) -> Result<Selection, Problem> {
    let in_state = |state| {
        let mut filter = Filter::default();
        filter.state = Some(state);
        queued::Selection::Matching(filter)
    };
    let parts = match &request.messages {
        Some(ids) => vec![queued::Selection::Ids(ids.clone())],
        None if request.action == RepairAction::Retry => {
            [MessageState::Retrying, MessageState::Postponed]
                .map(in_state)
                .into()
        }
        None => return Err(invalid("messages", "only a retry can leave it out")),
    };
    let mut inboxes = Vec::new();
    for index in inboxes_of(app, request.consumer.as_deref().unwrap_or_default()).await? {
        inboxes.push(app.services.inbox(index).await?);
    }
    Ok(Selection::Queued(inboxes, parts))
}

async fn of_handler(
    app: &App,
    id: &str,
    request: &RepairRequest,
    target: &mut JobTarget,
) -> Result<Selection, Problem> {
    let counted = app.handlers.get(false).await?;
    let cause = counted.value.find(id)?;
    (target.failure, target.topic) = (Some(id.to_owned()), Some(cause.group.topic.clone()));
    target.consumer = Some(cause.consumer().to_owned());
    target.retrying = cause.group.state != MessageState::Dead;
    let inbox = app.services.inbox(cause.inbox).await?;
    let group = queued::Selection::Matching(cause.filter());
    if target.retrying {
        return Ok(Selection::Queued(vec![inbox], vec![group]));
    }
    // As dead letters, they can also be edited and tried one first.
    let all = queued::plan(
        Site::Consumer(&*inbox, cause.consumer()),
        Verb::Retry,
        &group,
    )
    .await?;
    let mut ids: BTreeSet<_> = all.entries().filter_map(|one| one.letter).collect();
    if let Some(ticked) = &request.letters {
        ids = &ids & &numbers(cause.inbox, ticked)?;
    }
    let mut filter = letters::Filter::default();
    (filter.consumer, filter.ids) = (target.consumer.clone(), Some(ids));
    Ok(Selection::Letters(inbox, Letters::Matching(filter)))
}

fn matching(mut filter: dead::Filter, request: &RepairRequest) -> Selection {
    filter.seqs = request
        .seqs
        .as_ref()
        .map(|seqs| seqs.iter().copied().collect());
    Selection::Matching(Box::new(filter))
}

/// Returns the numbers of dead letters that are all in the inbox `index`.
fn numbers(index: usize, ids: &[String]) -> Result<BTreeSet<i64>, Problem> {
    let prefix = format!("{index}-");
    let number = |id: &String| {
        let number = id.strip_prefix(&prefix).and_then(|n| n.parse().ok());
        number.ok_or_else(|| invalid("letters", format!("{id:?} is not in this failure")))
    };
    ids.iter().map(number).collect()
}
