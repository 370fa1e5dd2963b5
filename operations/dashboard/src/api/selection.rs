//! Which messages a repair applies to.

use std::collections::BTreeSet;
use std::sync::Arc;

use outbox_core::{InboxAdmin, MessageDetail};
use outbox_operations::letters::Letters;
use outbox_operations::{dead, search};
use serde::Deserialize;
use utoipa::ToSchema;

use super::failures::{causes_with, find_letter};
use super::input::{self, invalid};
use super::jobs::JobTarget;
use super::repairs::{RepairAction, RepairRequest};
use crate::app::App;
use crate::error::Problem;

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
        (None, None, None, None) if is_retry => {
            (target.destination, target.retrying) = (destination()?, true);
            Selection::Destination
        }
        _ if is_retry => {
            let problem = "retry takes only a destination. Hint: use resend for some messages";
            return Err(invalid("action", problem));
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
            "it applies only to a consumer's failure",
        ));
    }
    Ok((selection, target))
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
