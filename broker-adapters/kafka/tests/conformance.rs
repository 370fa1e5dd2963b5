//! The conformance suite against Apache Kafka.

mod cluster;
mod formats;
mod illegal;
mod limits;
mod long_debezium;
mod looking;
mod oauth;
mod options;
mod raw;
mod stand;
mod wire;

use bytes::Bytes;
use outbox_broker_kit::conformance::{PASSWORD, Relay, Stand, judge};
use outbox_broker_kit::testing::pending;
use outbox_core::{Outcome, Pending, SourceError, TopicPartition};

outbox_broker_kit::conformance! {
    stand::Kafka<false> {
        bytes_headers_and_id_arrive_unchanged,
        what_a_writer_chooses_changes_no_delivery,
        a_structured_event_reads_back,
        raw_format_adds_only_the_id,
        messages_of_a_key_keep_their_order,
        a_message_too_large_fails_alone,
        a_missing_place_holds_up_its_own_messages_only,
        a_forbidden_place_holds_up_its_own_messages_only,
        a_full_place_holds_up_its_own_messages_only,
        a_wrong_password_is_told_and_not_shown,
        a_certificate_of_another_name_is_refused,
        a_relay_that_dies_loses_nothing,
        a_killed_server_loses_nothing,
        a_frozen_server_is_recognised,
        a_cut_in_a_batch_loses_nothing,
        a_network_that_is_silent_or_resets_loses_nothing,
        a_slow_network_only_takes_longer,
        consumers_apply_each_message_once_and_in_order,
        a_failing_message_stops_no_other_worker,
        security_option_is_obeyed_or_rejected,
        long_rotated_password_needs_no_restart,
        long_moved_name_is_followed,
    }
    with_relay {
        missing_target_uses_no_attempts,
        full_target_uses_no_attempts,
        long_slow_link_causes_no_duplicates,
        long_outage_uses_no_retry_attempts,
        long_message_that_ends_connections_fails_alone,
    }
    except {
        a_repeated_message_is_stored_once: "without transactions a repetition is stored again",
        an_older_epoch_is_shut_out: "without transactions anybody may write",
    }
}

/// A broker accepts any batch as a new producer's first one, even after it has rejected another.
#[test]
fn nothing_of_a_key_passes_a_refused_first_message() {
    GROUND.run("overtaken", async |stand: &stand::Kafka<false>| {
        stand.create("overtaken").await;
        let message = |seq: i64, bytes: usize| Pending {
            payload: Bytes::from(vec![b'x'; bytes]),
            ..pending(seq, "overtaken", Some("one"))
        };
        let mut sent = vec![message(1, 4 << 20)];
        sent.extend((2..300).map(|seq| message(seq, 10)));
        for _ in 0..5 {
            // Each with a producer of its own.
            let relay = Relay::to(stand).await;
            let batch = outbox_broker_kit::testing::batch("overtaken", 1, sent.clone());
            let answer = relay.broker().publish(&batch).await;
            assert!(
                matches!(answer.outcomes[0], Outcome::Failed(_)),
                "{:?}",
                answer.stopped
            );
            assert!(
                answer.outcomes[1..]
                    .iter()
                    .all(|outcome| *outcome == Outcome::Untried)
            );
        }
        judge(&[], &stand.read("overtaken", 0).await, true);
    });
}

/// Small messages do not fail if only their batch exceeds the topic's size limit.
#[test]
fn batches_that_are_too_large_go_in_parts() {
    GROUND.run("parts", async |stand: &stand::Kafka<false>| {
        stand.create("parts").await;
        stand.set("parts", "max.message.bytes", "20000").await;
        let message = |seq: i64| Pending {
            payload: Bytes::from(vec![b'x'; 1_000]),
            ..pending(seq, "parts", Some(&seq.to_string()))
        };
        let sent: Vec<_> = (1..=1_000).map(message).collect();
        let failed = Relay::to(stand).await.send(sent.clone()).await;
        assert!(failed.is_empty(), "{:?}", failed[0].1);
        judge(&sent, &stand.read("parts", sent.len()).await, false);
    });
}

/// Records that retention has deleted are not skipped silently.
#[test]
fn an_offset_that_is_no_longer_held_is_told() {
    GROUND.run("lost", async |stand: &stand::Kafka<false>| {
        stand.create("lost").await;
        let message = |seq: i64| pending(seq, "lost", Some(&format!("k{}", seq % 30)));
        let relay = Relay::to(stand).await;
        let failed = relay.send((1..=400).map(message).collect()).await;
        assert!(failed.is_empty());
        let endpoint = (stand.adapter().configure)(&stand.address(PASSWORD));
        let source = endpoint.expect("a right address").source("looking").await;
        let source = source.expect("a source");
        let all = ["lost".parse().expect("a pattern")];
        let partitions = source.partitions(&all).await.expect("partitions");
        let of: &TopicPartition = &partitions[0];
        assert_eq!(source.committed("looking", of).await, Ok(0));
        stand.forget("lost", of.partition, 5).await;
        let told = loop {
            match source.fetch(of, 2, 1_000).await {
                Ok(stretch) => assert!(stretch.records.is_empty() && stretch.next == 2),
                Err(error) => break error,
            }
            source.changed().await;
        };
        let SourceError::OffsetOutOfRange { first, end, .. } = told else {
            panic!("{told}");
        };
        assert!(first == 5 && end > 5, "{first} {end}");
        let records = loop {
            let stretch = source.fetch(of, first, 1_000).await.expect("it is held");
            if !stretch.records.is_empty() {
                break stretch.records;
            }
            source.changed().await;
        };
        assert_eq!(records[0].offset, first);
        let committed = source.commit("looking", &[(of.clone(), 7)]).await;
        committed.expect("committed");
        assert_eq!(source.committed("looking", of).await, Ok(7));
        source.close().await;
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
fn who_cannot_look_is_told_why() {
    GROUND.run("unseen", looking::who_cannot_look_is_told_why);
}

#[test]
fn tombstones_and_binary_keys_in_every_format() {
    GROUND.run_among_others(formats::tombstones_and_binary_keys_in_every_format);
}

#[test]
fn consumer_sees_tombstones_and_binary_keys() {
    GROUND.run_among_others(formats::consumer_sees_tombstones_and_binary_keys);
}

#[test]
fn id_header_counts_only_in_the_debezium_format() {
    GROUND.run_among_others(formats::id_header_counts_only_in_the_debezium_format);
}
