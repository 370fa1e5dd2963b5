//! Reads a destination's messages from its delivery records.

use std::collections::HashMap;

use outbox_core::{Admin, DeliveryState, ExceptionRow, MessageDetail, MessageState, Seq};
use uuid::Uuid;

use super::entry::event_type;
use super::{Entry, LISTED_MAX, PAGE_ROWS};
use crate::dead::order::{is_ordered, is_overtaken};
use crate::repair::select::{Records, Source};
use crate::{Error, dead};

/// What the other records of a destination add to one message.
struct Keys {
    is_ordered: bool,
    /// The parked messages of each topic and key.
    parked: HashMap<(String, Option<String>), u64>,
}

/// Returns up to `limit` retrying and as many dead messages, and whether there are more.
pub(super) async fn failing(
    admin: &dyn Admin,
    name: &str,
    limit: usize,
) -> Result<(Vec<Entry>, bool), Error> {
    let (mut rows, mut has_more) = (Vec::new(), false);
    for state in [DeliveryState::Dead, DeliveryState::Retrying] {
        let first = Records(admin, name, Some(state)).first(limit).await?;
        has_more |= first.len() > limit;
        rows.extend(first.into_iter().take(limit));
    }
    if rows.is_empty() {
        return Ok((Vec::new(), false));
    }
    let mut keys = Keys::read(admin, name).await?;
    let mut entries: Vec<_> = rows.into_iter().map(|row| keys.entry(row)).collect();
    for part in entries.chunks_mut(PAGE_ROWS) {
        read_types(admin, part).await?;
    }
    Ok((entries, has_more))
}

pub(super) async fn find(admin: &dyn Admin, name: &str, ids: &[Uuid]) -> Result<Vec<Entry>, Error> {
    let (mut keys, mut entries) = (Keys::read(admin, name).await?, Vec::new());
    for &id in ids {
        let Some(message) = admin.message(id).await? else {
            continue;
        };
        let word = dead::state_at(&message, name);
        let known = match dead::record(admin, name, message.seq).await? {
            Some(row) => keys.entry(row),
            None if word == "unrouted" => continue,
            None => Entry {
                lacks_record: true,
                ..in_state(word)
            },
        };
        entries.push(Entry {
            blocked_by: match known.state {
                MessageState::Blocked => blocker(admin, name, &message).await?,
                _ => None,
            },
            id: Some(id),
            seq: Some(message.seq),
            event_type: event_type(&message).to_owned(),
            topic: message.topic,
            key: message.key,
            ..known
        });
    }
    Ok(entries)
}

/// Returns the first message that blocks the key of `message`.
async fn blocker(
    admin: &dyn Admin,
    name: &str,
    message: &MessageDetail,
) -> Result<Option<Uuid>, Error> {
    let mut rows = Vec::new();
    for state in [DeliveryState::Dead, DeliveryState::Retrying] {
        rows.extend(Records(admin, name, Some(state)).first(LISTED_MAX).await?);
    }
    rows.retain(|row| row.blocks_key && row.topic == message.topic && row.key == message.key);
    Ok(rows.iter().min_by_key(|row| row.seq).map(|row| row.id))
}

/// A delivery record has no headers.
async fn read_types(admin: &dyn Admin, entries: &mut [Entry]) -> Result<(), Error> {
    let seqs: Vec<Seq> = entries.iter().filter_map(|entry| entry.seq).collect();
    let messages = crate::inspect(admin)?.messages(&seqs, 0).await?;
    for entry in entries {
        if let Ok(at) = messages.binary_search_by_key(&entry.seq, |m| Some(m.detail.seq)) {
            event_type(&messages[at].detail).clone_into(&mut entry.event_type);
        }
    }
    Ok(())
}

/// Returns whether the message waits for its target, and has used no attempt.
pub(crate) fn is_held(row: &ExceptionRow) -> bool {
    row.state == DeliveryState::Retrying && row.attempts == 0 && row.last_error.is_some()
}

/// Translates the store's word for a state.
fn in_state(word: &str) -> Entry {
    let (state, reason) = match word {
        "retrying" => (MessageState::Retrying, None),
        "scheduled" => (MessageState::Postponed, None),
        "parked" | "parked_from" => (MessageState::Blocked, None),
        "dead" => (MessageState::Dead, None),
        "sent" => (MessageState::Done, Some("sent")),
        "expired" => (MessageState::Done, Some("expired")),
        "discarded" => (MessageState::Done, Some("discarded")),
        _ => (MessageState::Waiting, None),
    };
    Entry {
        state,
        reason,
        ..Entry::default()
    }
}

impl Keys {
    async fn read(admin: &dyn Admin, name: &str) -> Result<Self, Error> {
        let records = Records(admin, name, Some(DeliveryState::Parked));
        let mut parked = HashMap::new();
        for row in records.first(LISTED_MAX - 1).await? {
            *parked.entry((row.topic, row.key)).or_default() += 1;
        }
        let is_ordered = is_ordered(admin, name).await?;
        Ok(Self { is_ordered, parked })
    }

    /// Counts a key's parked messages for the first record that blocks them.
    fn entry(&mut self, row: ExceptionRow) -> Entry {
        let mut known = in_state(row.state.as_str());
        if is_held(&row) {
            known.state = MessageState::Postponed;
        } else if known.state == MessageState::Retrying && row.attempts == 0 {
            known.state = MessageState::Waiting;
        }
        if row.blocks_key && known.is_failing() {
            let key = (row.topic.clone(), row.key.clone());
            known.behind = self.parked.remove(&key).unwrap_or(0);
        }
        Entry {
            is_overtaken: self.is_ordered && is_overtaken(&row),
            lacks_record: row.state == DeliveryState::ParkedFrom,
            id: Some(row.id),
            seq: Some(row.seq),
            event_type: row.topic.clone(),
            topic: row.topic,
            key: row.key,
            attempts: row.attempts.into(),
            failed_at: row.last_error.as_ref().and(row.updated_at),
            error: row.last_error,
            next_attempt_at: row.next_attempt,
            ..known
        }
    }
}
