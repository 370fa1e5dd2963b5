//! Delivery records: what is stored of a failure, and what the records say about messages and keys.

use std::collections::BTreeMap;

use crate::admin::DeliveryEvent;
use crate::delivery::BlockedKey;
use crate::message::limits::ERROR_TEXT_BYTES_MAX;
use crate::message::{DeliveryState, Exception, KeyRef, Seq, StoreError};

/// Truncates an error's text to [`ERROR_TEXT_BYTES_MAX`], at a character boundary.
pub fn error_text(error: &str) -> &str {
    &error[..error.floor_char_boundary(ERROR_TEXT_BYTES_MAX)]
}

/// Returns the error of a settlement that finds the stored cursor below where its session left it.
///
/// A restore has then removed the records that the session wrote since the backup. Moving the
/// cursor forward again would skip their messages, so the next session reads them again.
#[doc(hidden)]
pub fn cursor_went_back() -> StoreError {
    let text = "the destination's cursor moved back, as after a restore; the relay continues from \
                there when it reconnects. Hint: run `outbox adopt` after a restore";
    StoreError::Outage(text.into())
}

/// Returns whether `record` reports a failed attempt that the message's timeline keeps.
pub fn is_attempt(record: &Exception) -> bool {
    let is_kept = match record.state {
        DeliveryState::Dead => true,
        DeliveryState::Retrying => record.attempts <= DeliveryEvent::ATTEMPTS_MAX,
        _ => false,
    };
    is_kept && record.attempts > 0 && record.last_error.is_some()
}

/// Returns the status of a message at a destination.
///
/// `record` is the state of its delivery record. `covered`: a route matches it. `passed`: the
/// cursor is at or after it. `marked`: its key has a marker at or before it, and it has no due
/// time.
pub fn message_status(record: Option<&str>, covered: bool, passed: bool, marked: bool) -> &str {
    match record {
        Some(state) => state,
        None if !covered => "unrouted",
        None if !passed => "pending",
        None if marked => "parked",
        None => "sent",
    }
}

/// Merges the keys that have delivery records, as `(key, blockers, parked)`, with those that have a
/// marker. The result is sorted by key.
pub fn blocked_keys(
    records: Vec<(KeyRef, u32, u32)>,
    markers: Vec<(KeyRef, Seq)>,
) -> Vec<BlockedKey> {
    let new = |key: &KeyRef, blockers, parked| BlockedKey {
        key: key.clone(),
        blockers,
        parked,
        marker: None,
    };
    let mut keys = BTreeMap::new();
    for (key, blockers, parked) in records {
        keys.insert(key.clone(), new(&key, blockers, parked));
    }
    for (key, from) in markers {
        keys.entry(key).or_insert_with_key(|k| new(k, 0, 0)).marker = Some(from);
    }
    keys.into_values().collect()
}
