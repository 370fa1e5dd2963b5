//! The cases, by name.

mod addresses;
mod consuming;
mod content;
mod faults;
mod promises;
mod refusals;

use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use outbox_core::Pending;

pub use addresses::*;
pub use consuming::*;
pub use content::*;
pub use faults::*;
pub use promises::*;
pub use refusals::*;

use super::Stand;
use crate::testing::pending;

/// All of them.
pub const ALL: &[&str] = &[
    "bytes_headers_and_id_arrive_unchanged",
    "what_a_writer_chooses_changes_no_delivery",
    "a_structured_event_reads_back",
    "messages_of_a_key_keep_their_order",
    "a_message_too_large_fails_alone",
    "a_missing_place_holds_up_its_own_messages_only",
    "a_forbidden_place_holds_up_its_own_messages_only",
    "a_full_place_holds_up_its_own_messages_only",
    "a_wrong_password_is_told_and_not_shown",
    "a_certificate_of_another_name_is_refused",
    "a_repeated_message_is_stored_once",
    "an_older_epoch_is_shut_out",
    "a_relay_that_dies_loses_nothing",
    "a_killed_server_loses_nothing",
    "a_frozen_server_is_recognised",
    "a_cut_in_a_batch_loses_nothing",
    "a_network_that_is_silent_or_resets_loses_nothing",
    "a_slow_network_only_takes_longer",
    "consumers_apply_each_message_once_and_in_order",
    "a_failing_message_stops_no_other_worker",
    "security_option_is_obeyed_or_rejected",
    "long_rotated_password_needs_no_restart",
    "long_moved_name_is_followed",
    "long_slow_link_causes_no_duplicates",
    "long_outage_uses_no_retry_attempts",
    "long_message_that_ends_connections_fails_alone",
];

/// The cases that need the server exclusively. They stop it or change the shared user's
/// permissions, which makes some servers close that user's connections.
pub const ALONE: &[&str] = &[
    "a_forbidden_place_holds_up_its_own_messages_only",
    "forbidden_target_uses_no_attempts",
    "a_killed_server_loses_nothing",
    "a_frozen_server_is_recognised",
    "a_cut_in_a_batch_loses_nothing",
    "a_network_that_is_silent_or_resets_loses_nothing",
    "a_slow_network_only_takes_longer",
    "consumers_apply_each_message_once_and_in_order",
    "long_moved_name_is_followed",
    "long_slow_link_causes_no_duplicates",
    "long_outage_uses_no_retry_attempts",
    "long_message_that_ends_connections_fails_alone",
];

/// Creates a unique topic with this name, and its target.
pub async fn created(stand: &impl Stand, name: &str) -> String {
    let topic = fresh(name);
    stand.create(&topic).await;
    topic
}

fn fresh(name: &str) -> String {
    let number = uuid::Uuid::now_v7().simple().to_string();
    format!("{name}.{}", &number[20..])
}

/// Returns `length` bytes that do not compress.
pub fn noise(length: usize) -> Bytes {
    let hasher = RandomState::new();
    let words = (0_u64..).flat_map(|n| hasher.hash_one(n).to_le_bytes());
    words.take(length).collect()
}

/// `count` messages of `keys` keys, from `first` on.
pub fn messages(topic: &str, first: i64, count: usize, keys: usize) -> Vec<Pending> {
    let message = |n: usize| {
        let key = format!("k{}", n % keys);
        Pending {
            payload: Bytes::from(format!("{{\"n\":{n}}}")),
            content_type: "application/json".into(),
            ..pending(first + n as i64, topic, Some(&key))
        }
    };
    (0..count).map(message).collect()
}
