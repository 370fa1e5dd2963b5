//! Finds messages. The message table has an index only on seq, so every search is bounded and
//! reports how far it went.

use std::time::{Duration, Instant};

use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::store_rules::check_exists;
use outbox_core::{Admin, DeliveryState, Inspect, Scan, Seq, Status, StoredMessage, TopicPattern};
use uuid::Uuid;

use crate::Error;

/// The most messages that one search examines. More finds older messages in one call, and loads
/// the database for longer.
const MESSAGES_MAX: u32 = 100_000;
/// The same for a continued search by key or id. The first call stays cheap. A user who continues
/// wants that one message, however old it is.
const CONTINUED_MAX: u32 = 10_000_000;
/// The same for a search by payload text, which also reads the payloads.
const TEXTS_MAX: u32 = 20_000;
/// The same for a search by the state of a delivery record.
const RECORDS_MAX: u32 = 10_000;
/// The most messages whose states one search reads, for filters that the store cannot apply.
const STATES_MAX: usize = 1_000;
/// A search starts no further statement after this long.
const TIME_MAX: Duration = Duration::from_secs(3);
/// Creation times and seqs are taken together, so their orders differ by less than this.
const TIME_MARGIN: TimeDelta = TimeDelta::seconds(1);

/// Bytes of each payload that a search returns.
pub const PREVIEW_BYTES: u32 = 4_096;

/// The state of a message at a destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum State {
    /// The relay has not tried it yet.
    Pending,
    /// The broker has acknowledged it.
    Sent,
    /// It has a delivery record in this state.
    Recorded(DeliveryState),
}

/// What to search for. A message must match every field that is set.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Query {
    /// The message's id.
    pub id: Option<Uuid>,
    /// The exact key.
    pub key: Option<String>,
    /// A pattern that the topic matches.
    pub topic: Option<TopicPattern>,
    /// Its state at `destination`, or at any destination.
    pub state: Option<State>,
    /// A destination that covers the message.
    pub destination: Option<String>,
    /// Enqueued at or after this time.
    pub since: Option<DateTime<Utc>>,
    /// Enqueued before this time.
    pub until: Option<DateTime<Utc>>,
    /// Text in the payload. Case matters.
    pub text: Option<String>,
    /// Topics to leave out.
    pub except_topics: Vec<TopicPattern>,
    /// Only seqs below this one: the [`Found::next`] of the previous call.
    pub before: Option<Seq>,
    /// The most messages to return. 0 counts as 1.
    pub limit: u32,
}

/// The result of [`search`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Found {
    /// The matches, newest first, with at most [`PREVIEW_BYTES`] of each payload.
    pub messages: Vec<StoredMessage>,
    /// About how many messages were examined.
    pub examined: u64,
    /// Where to continue. `None`: no older message can match.
    pub next: Option<Seq>,
    /// With `next`: when the oldest examined message was enqueued.
    pub reached: Option<DateTime<Utc>>,
}

/// Searches from the newest message backwards. `status` may be some seconds old: its cursors only
/// tell where pending and sent messages can be.
pub async fn search(admin: &dyn Admin, status: &Status, query: &Query) -> Result<Found, Error> {
    let store = crate::inspect(admin)?;
    let mut scan = first_scan(store, status, query).await?;
    let mut found = Found::default();
    if let (Some(id), None) = (query.id, query.before)
        && let Some(seq) = near_its_time(store, id).await?
    {
        (scan.from, scan.through) = (seq, seq);
    }
    let is_continued = query.before.is_some() && (query.key.is_some() || query.id.is_some());
    let (budget, step_max) = match (scan.state, &scan.text) {
        (Some(_), _) => (RECORDS_MAX, 2_000),
        (_, Some(_)) => (TEXTS_MAX, 2_000),
        _ if is_continued => (CONTINUED_MAX, 50_000),
        _ => (MESSAGES_MAX, 50_000),
    };
    let (began, mut loaded) = (Instant::now(), 0);
    let limit = query.id.map_or(query.limit.max(1) as usize, |_| 1);
    loop {
        let scanned = store.scan(&scan).await?;
        let mut messages = match scanned.matches.is_empty() {
            true => Vec::new(),
            false => store.messages(&scanned.matches, PREVIEW_BYTES).await?,
        };
        loaded += messages.len();
        messages.retain(|message| has_state(message, query));
        let room = limit - found.messages.len();
        found.messages.extend(messages.into_iter().rev().take(room));
        let is_full = found.messages.len() == limit;
        // Above this seq, every message has been examined and every match has been returned.
        let stopped_at = match scanned.matches.len() < scan.limit as usize {
            _ if is_full => found.messages.last().map(|last| last.detail.seq),
            true => scanned
                .lowest
                .filter(|_| scanned.examined == u64::from(scan.rows)),
            false => scanned.matches.last().copied(),
        };
        let passed = stopped_at.map_or(u64::MAX, |seq| scan.through.abs_diff(seq) + 1);
        found.examined += scanned.examined.min(passed);
        found.next = stopped_at.filter(|seq| *seq > scan.from && !(is_full && query.id.is_some()));
        let Some(next) = found.next else {
            return Ok(found);
        };
        let left = u64::from(budget).saturating_sub(found.examined) as u32;
        if is_full || left == 0 || loaded >= STATES_MAX || began.elapsed() > TIME_MAX {
            let oldest = store.messages(&[next], 0).await?;
            found.reached = oldest.first().map(|oldest| oldest.detail.created_at);
            return Ok(found);
        }
        scan.through = next - 1;
        scan.rows = (scan.rows * 10).min(step_max).min(left);
        scan.limit = scan.limit.max(200);
    }
}

async fn first_scan(store: &dyn Inspect, status: &Status, query: &Query) -> Result<Scan, Error> {
    if let Some((from, to)) = query.since.zip(query.until).filter(|(from, to)| from >= to) {
        return Err(Error::EmptySearch { from, to });
    }
    if let Some(name) = &query.destination {
        let known: Vec<_> = status.destinations.iter().map(|d| d.name.clone()).collect();
        check_exists(name, &known)?;
    }
    let since = query
        .since
        .and_then(|at| at.checked_sub_signed(TIME_MARGIN));
    let until = query
        .until
        .and_then(|at| at.checked_add_signed(TIME_MARGIN));
    let mut scan = Scan::default();
    (scan.from, scan.through) = match (since, until) {
        (None, None) => (0, Seq::MAX - 1),
        _ => store.seqs_between(since, until).await?.into_inner(),
    };
    if let Some(before) = query.before {
        scan.through = scan.through.min(before.saturating_sub(1));
    }
    let destinations = status.destinations.iter();
    let wanted = destinations.filter(|d| query.destination.as_ref().is_none_or(|n| *n == d.name));
    match query.state {
        Some(State::Recorded(state)) => scan.state = Some(state),
        // A message in a gap is pending below the cursor.
        Some(State::Pending) => {
            let cursors = wanted.map(|d| if d.gaps == 0 { d.cursor + 1 } else { 0 });
            scan.from = scan.from.max(cursors.min().unwrap_or(0));
        }
        // Skips a large backlog. The margin is for what was sent since the status was read.
        Some(State::Sent) => {
            let sent = wanted.map(|d| d.cursor).max().unwrap_or(0);
            if status.last_seq - sent > STATES_MAX as Seq / 2 {
                scan.through = scan.through.min(sent);
            }
        }
        None => {}
    }
    scan.limit = query.limit.max(1);
    scan.rows = scan.limit.saturating_mul(4).clamp(200, 2_000);
    scan.destination = query.destination.clone();
    scan.id = query.id;
    scan.topic = query.topic.clone();
    scan.except_topics = query.except_topics.clone();
    scan.key = query.key.clone();
    (scan.since, scan.until) = (query.since, query.until);
    scan.text = query.text.clone();
    Ok(scan)
}

fn has_state(message: &StoredMessage, query: &Query) -> bool {
    let wanted = match query.state {
        None if query.destination.is_none() => return true,
        None => None,
        Some(State::Pending) => Some("pending"),
        Some(State::Sent) => Some("sent"),
        Some(State::Recorded(state)) => Some(state.as_str()),
    };
    message.detail.statuses.iter().any(|(name, state)| {
        query
            .destination
            .as_ref()
            .is_none_or(|wanted| wanted == name)
            && wanted.map_or(state != "unrouted", |wanted| state == wanted)
    })
}

/// Looks for a message among those that were enqueued around the time in its UUIDv7.
async fn near_its_time(store: &dyn Inspect, id: Uuid) -> Result<Option<Seq>, Error> {
    let time = id.get_timestamp().and_then(|time| {
        let (seconds, nanos) = time.to_unix();
        DateTime::from_timestamp(seconds.try_into().ok()?, nanos)
    });
    let Some(time) = time.filter(|time| *time < Utc::now() + TimeDelta::days(1)) else {
        return Ok(None);
    };
    let middle = *store.seqs_between(None, Some(time)).await?.end();
    let mut scan = Scan::default();
    (scan.id, scan.limit) = (Some(id), 1);
    for rows in [4_000, MESSAGES_MAX] {
        (scan.rows, scan.through) = (rows, middle + Seq::from(rows / 2));
        if let Some(seq) = store.scan(&scan).await?.matches.first() {
            return Ok(Some(*seq));
        }
    }
    Ok(None)
}

/// Returns the message `id` with its entire payload. With `seq`, nothing has to be searched.
///
/// # Errors
/// [`Error::UnknownMessage`], or [`Error::MessageNotReached`] if the bounded search ended first.
pub async fn find(admin: &dyn Admin, id: Uuid, seq: Option<Seq>) -> Result<StoredMessage, Error> {
    let seq = match seq {
        Some(seq) => seq,
        None => {
            let query = Query {
                id: Some(id),
                ..Query::default()
            };
            let found = search(admin, &Status::default(), &query).await?;
            match (found.messages.first(), found.next) {
                (Some(message), _) => message.detail.seq,
                (None, None) => return Err(Error::UnknownMessage(id)),
                (None, Some(_)) => {
                    let examined = found.examined;
                    return Err(Error::MessageNotReached { id, examined });
                }
            }
        }
    };
    let mut messages = crate::inspect(admin)?.messages(&[seq], u32::MAX).await?;
    let message = messages.pop().filter(|message| message.detail.id == id);
    message.ok_or(Error::UnknownMessage(id))
}
