//! What consumers did with a message.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use outbox_core::{InboxAdmin, InboxAdminError, MessageDetail, MessageState};
use outbox_operations::failures::{self, Entry, Site};
use outbox_operations::{Error, trace};
use serde::Serialize;
use utoipa::ToSchema;
use uuid::Uuid;

use super::consumers::{has_queue, known_consumers};
use super::failures::{UnreadInbox, unread};
use super::handlers;
use super::letters::LetterSummary;
use crate::app::App;
use crate::error::{Problem, within};

/// Consumers that are asked about a message. Each costs up to four queries.
const CONSUMERS_MAX: usize = 100;

/// The state of a message at a destination or a consumer.
#[derive(Clone, Copy, Default, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum LifecycleState {
    #[default]
    Waiting,
    Running,
    Retrying,
    Postponed,
    Blocked,
    Dead,
    Done,
}

impl From<MessageState> for LifecycleState {
    fn from(state: MessageState) -> Self {
        match state {
            MessageState::Running => Self::Running,
            MessageState::Retrying => Self::Retrying,
            MessageState::Postponed => Self::Postponed,
            MessageState::Blocked => Self::Blocked,
            MessageState::Dead => Self::Dead,
            MessageState::Done => Self::Done,
            _ => Self::Waiting,
        }
    }
}

#[derive(Serialize, ToSchema)]
pub(super) struct Consumption {
    consumer: String,
    /// Null if its inbox does not know the message. `done` without `applied_at` is discarded.
    state: Option<LifecycleState>,
    /// Null if its inbox does not have the message's ID.
    applied_at: Option<DateTime<Utc>>,
    /// Whether the message waits in its queue.
    queued: bool,
    /// As in the overview.
    has_queue: bool,
    /// The failed attempts of a message that is not done.
    attempts: u64,
    /// The last one's error, or the reason for a postponement.
    error: Option<String>,
    trace: Option<String>,
    failed_at: Option<DateTime<Utc>>,
    next_attempt_at: Option<DateTime<Utc>>,
    /// The later messages of its key that it blocks.
    behind: u64,
    /// The earlier message that blocks it.
    blocked_by: Option<Uuid>,
    /// Its dead letters of this message, oldest first.
    letters: Vec<LetterSummary>,
}

#[derive(Clone, Serialize, ToSchema)]
pub(super) struct ConsumptionSummary {
    consumer: String,
    state: LifecycleState,
}

/// Returns `message` at each known consumer.
pub(super) async fn of(app: &App, message: &MessageDetail) -> (Vec<Consumption>, Vec<UnreadInbox>) {
    each(app, |consumer, index| at(app, message, consumer, index)).await
}

/// Returns the states of `ids` at the consumers that know them.
pub(super) async fn states(
    app: &App,
    ids: &[Uuid],
) -> (BTreeMap<Uuid, Vec<ConsumptionSummary>>, Vec<UnreadInbox>) {
    let read = |consumer: String, index| async move {
        let inbox = app.services.inbox(index).await?;
        Ok((entries(&*inbox, &consumer, ids).await?, consumer))
    };
    let ((found, unread), mut all) = (each(app, read).await, BTreeMap::<_, Vec<_>>::new());
    for (entries, consumer) in found {
        for entry in entries {
            let (consumer, state) = (consumer.clone(), entry.state.into());
            let own = all.entry(entry.id.unwrap_or_default()).or_default();
            own.push(ConsumptionSummary { consumer, state });
        }
    }
    (all, unread)
}

/// An inbox that fails does not fail the request: the rest of the response is still useful.
async fn each<T, F>(app: &App, read: impl Fn(String, usize) -> F) -> (Vec<T>, Vec<UnreadInbox>)
where
    F: Future<Output = Result<T, Problem>>,
{
    let causes = app.causes.peek();
    let mut failed: BTreeMap<usize, Problem> =
        causes.iter().flat_map(|c| c.value.unread.clone()).collect();
    let mut found = Vec::new();
    for (consumer, index) in known_consumers(app).into_iter().take(CONSUMERS_MAX) {
        if failed.contains_key(&index) {
            continue;
        }
        match within(3, "inbox", read(consumer, index)).await {
            Ok(one) => found.push(one),
            Err(problem) => drop(failed.insert(index, problem)),
        }
    }
    (found, unread(app, &Vec::from_iter(failed)))
}

/// Returns nothing for an inbox whose schema or grants are older than this list.
async fn entries(
    inbox: &dyn InboxAdmin,
    consumer: &str,
    ids: &[Uuid],
) -> Result<Vec<Entry>, Error> {
    match failures::find(Site::Consumer(inbox, consumer), ids).await {
        Err(Error::Inbox(InboxAdminError::Missing(_) | InboxAdminError::Denied(_))) => {
            Ok(Vec::new())
        }
        found => found,
    }
}

async fn at(
    app: &App,
    message: &MessageDetail,
    consumer: String,
    index: usize,
) -> Result<Consumption, Problem> {
    let inbox = app.services.inbox(index).await?;
    let entry = entries(&*inbox, &consumer, &[message.id]).await?.pop();
    let at = trace::consumer(&*inbox, &consumer, message.id).await?;
    let state = match &entry {
        _ if at.applied_at.is_some() => Some(LifecycleState::Done),
        Some(entry) => Some(entry.state.into()),
        None if at.is_queued => Some(LifecycleState::Waiting),
        None => at.letters.last().map(|_| LifecycleState::Dead),
    };
    let entry = entry.unwrap_or_default();
    // A rule may name the topic as the store has it, or as the broker does.
    let topic = match app.letter_hiding.restricts(&entry.topic) {
        true => &entry.topic,
        false => &message.topic,
    };
    Ok(Consumption {
        state,
        applied_at: at.applied_at,
        queued: at.is_queued,
        has_queue: has_queue(app, &consumer),
        attempts: entry.attempts,
        error: handlers::error(app, topic, &entry),
        trace: handlers::trace(app, topic, &entry),
        failed_at: entry.failed_at,
        next_attempt_at: entry.next_attempt_at,
        behind: entry.behind,
        blocked_by: entry.blocked_by,
        letters: (at.letters.iter().map(|l| LetterSummary::new(app, index, l))).collect(),
        consumer,
    })
}
