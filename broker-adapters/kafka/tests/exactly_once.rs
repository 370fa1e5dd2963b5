//! The conformance suite with `exactly_once = true`, as a `read_committed` consumer sees it.

mod formats;
mod illegal;
mod looking;
mod policy;
mod stand;
mod stores;

use outbox_broker_kit::conformance::{Refusal, Relay, Stand, judge};
use outbox_broker_kit::testing::pending;

outbox_broker_kit::conformance! {
    stand::Kafka<true> {
        bytes_headers_and_id_arrive_unchanged,
        what_a_writer_chooses_changes_no_delivery,
        a_structured_event_reads_back,
        messages_of_a_key_keep_their_order,
        a_message_too_large_fails_alone,
        a_missing_place_holds_up_its_own_messages_only,
        a_forbidden_place_holds_up_its_own_messages_only,
        a_wrong_password_is_told_and_not_shown,
        a_certificate_of_another_name_is_refused,
        a_repeated_message_is_stored_once,
        an_older_epoch_is_shut_out,
        a_relay_that_dies_loses_nothing,
        a_killed_server_loses_nothing,
        a_frozen_server_is_recognised,
        a_cut_in_a_batch_loses_nothing,
        a_network_that_is_silent_or_resets_loses_nothing,
        a_slow_network_only_takes_longer,
        security_option_is_obeyed_or_rejected,
        long_rotated_password_needs_no_restart,
    }
    with_relay {
        long_slow_link_causes_no_duplicates,
        long_outage_uses_no_retry_attempts,
        long_message_that_ends_connections_fails_alone,
    }
    except {
        long_moved_name_is_followed: "the positions belong to one cluster, so the session is kept while it works",
        consumers_apply_each_message_once_and_in_order: "the source is the same: see conformance.rs",
        a_failing_message_stops_no_other_worker: "the source is the same: see conformance.rs",
        a_full_place_holds_up_its_own_messages_only:
            "Kafka writes the end of a transaction into each of its partitions, and waits for all of them",
    }
}

/// While a partition cannot store a transaction's end marker, its producer begins no other
/// transaction.
#[test]
fn a_full_place_holds_up_the_others_and_nothing_is_lost() {
    GROUND.run("full", async |stand: &stand::Kafka<true>| {
        stand.create("full").await;
        stand.create("free").await;
        stand.spoil("full", Refusal::Full).await;
        let relay = Relay::to(stand).await;
        let message = |seq: i64| {
            let topic = if seq % 10 == 0 { "full" } else { "free" };
            pending(seq, topic, Some("key"))
        };
        let sent: Vec<_> = (1..=200).map(message).collect();
        let mending = async {
            relay.until(|now| now.outages > 0 || now.held > 0).await;
            stand.mend("full", Refusal::Full).await;
        };
        let (failed, ()) = tokio::join!(relay.send(sent.clone()), mending);
        assert!(failed.is_empty(), "an attempt was burnt: {:?}", failed[0].1);
        for topic in ["full", "free"] {
            let sent: Vec<_> = sent
                .iter()
                .filter(|m| &*m.topic == topic)
                .cloned()
                .collect();
            judge(&sent, &stand.read(topic, sent.len()).await, true);
        }
    });
}

#[test]
fn an_illegal_record_dies_alone() {
    GROUND.run("illegal", illegal::an_illegal_record_dies_alone);
}

#[test]
fn many_that_are_too_large_hold_up_no_others() {
    GROUND.run("narrow", illegal::many_that_are_too_large_hold_up_no_others);
}

#[test]
fn any_part_of_a_record_can_be_too_large() {
    GROUND.run_among_others(illegal::any_part_of_a_record_can_be_too_large);
}

#[test]
fn who_looks_sees_every_record_and_since_when_a_topic_is_whole() {
    GROUND.run("seen", looking::every_record_is_seen);
}

#[test]
fn tombstones_and_binary_keys_in_every_format() {
    GROUND.run_among_others(formats::tombstones_and_binary_keys_in_every_format);
}

#[test]
fn takeover_of_one_store_leaves_the_other_alone() {
    GROUND.run_among_others(stores::takeover_of_one_store_leaves_the_other_alone);
}

#[test]
fn wake_finds_duplicates_before_its_bookmark() {
    GROUND.run_among_others(stores::wake_finds_duplicates_before_its_bookmark);
}

#[test]
fn store_that_joins_a_group_keeps_its_positions() {
    GROUND.run_among_others(stores::store_that_joins_a_group_keeps_its_positions);
}
