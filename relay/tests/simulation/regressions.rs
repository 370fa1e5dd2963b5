//! Seeds that reach a rare case, which the default seeds do not.

use crate::{deploys, pipelining, random, stores, violations};

#[test]
fn outage_beside_a_call_that_times_out_pauses_only_for_its_backoff() {
    assert_eq!(violations(&pipelining::busy(5_834)), "");
}

#[test]
fn store_that_was_briefly_away_during_a_broker_s_outage_is_not_alerted() {
    assert_eq!(stores::violations(403_540_663), "");
}

#[test]
fn store_in_its_backoff_does_not_alert_on_a_broker_that_has_recovered() {
    assert_eq!(stores::violations(181), "");
}

#[test]
fn relays_that_start_together_hand_a_store_over_within_a_heartbeat() {
    assert_eq!(stores::violations(3_582_256_289), "");
}

#[test]
fn relay_that_delivered_for_the_owner_hands_over_within_a_heartbeat() {
    assert_eq!(stores::violations(3_904_896_692), "");
}

#[test]
fn owner_does_not_know_of_traffic_from_before_the_relays_met() {
    assert_eq!(stores::violations(415_190_037), "");
}

#[test]
fn owner_takes_over_an_anchor_from_the_relay_that_delivers_for_it() {
    assert_eq!(stores::violations(2_155), "");
}

#[test]
fn relay_that_delivers_for_the_owner_ignores_the_visit_of_a_backup() {
    assert_eq!(stores::violations(2_231), "");
}

#[test]
fn wake_up_notification_counts_while_another_relay_closes_the_store() {
    assert_eq!(stores::violations(1_312), "");
}

#[test]
fn relay_resolves_its_alert_on_a_store_that_it_leaves_to_the_owner() {
    assert_eq!(stores::violations(2_433), "");
}

#[test]
fn visit_that_waited_for_its_turn_does_not_blame_a_store_for_its_server() {
    assert_eq!(stores::violations(21_307), "");
}

#[test]
fn retries_that_a_call_left_untried_do_not_hold_up_a_scheduled_message() {
    assert_eq!(violations(&random::plan(2_724_554_474)), "");
}

#[test]
fn retries_that_a_call_left_untried_do_not_hold_up_another_target() {
    assert_eq!(violations(&random::plan(101_566)), "");
}

#[test]
fn slow_retries_hold_up_the_records_of_other_targets_only_once() {
    assert_eq!(violations(&random::plan(6_823)), "");
}

#[test]
fn owner_takes_over_an_anchor_that_another_relay_is_just_opening() {
    assert_eq!(stores::violations(22_212), "");
}

#[test]
fn division_of_another_topic_does_not_make_a_resent_message_fail_alone() {
    assert_eq!(violations(&pipelining::busy(5_452)), "");
}

#[test]
fn division_of_another_topic_does_not_end_an_outage_s_streak() {
    assert_eq!(violations(&pipelining::busy(1_000_852)), "");
}

#[test]
fn large_message_that_ends_connections_dies_although_it_waits_in_the_store() {
    assert_eq!(violations(&random::plan(1_007_647)), "");
}

#[test]
fn resend_of_a_scheduled_message_is_applied_while_its_key_has_a_marker() {
    assert_eq!(violations(&random::plan(1_009_970)), "");
}

#[test]
fn call_that_outlasts_a_takeover_is_no_unexplained_duplicate() {
    assert_eq!(violations(&pipelining::busy(1_002_477)), "");
}

#[test]
fn leader_that_a_clock_jump_has_deposed_may_repeat_a_settled_message() {
    assert_eq!(violations(&pipelining::busy(1_005_711)), "");
}

#[test]
fn targets_that_fall_behind_one_after_another_each_hold_the_cursor() {
    assert_eq!(violations(&random::plan(1_891_683_069)), "");
}

#[test]
fn unrouted_alert_counts_a_rare_topic_beside_a_busy_one() {
    assert_eq!(deploys::violations(6_200), "");
}

#[test]
fn topic_s_alert_outlasts_the_first_of_two_unavailable_partitions() {
    assert_eq!(violations(&pipelining::busy(1_008_079)), "");
}

#[test]
fn topic_s_alert_outlasts_a_failing_partition_beside_an_unavailable_one() {
    assert_eq!(violations(&random::plan(2_001_224)), "");
}

#[test]
fn relay_that_starts_without_its_store_waits_for_its_backoff_and_a_lease() {
    assert_eq!(violations(&random::plan(1_003_361)), "");
}

#[test]
fn lease_that_was_claimed_during_a_freeze_can_lapse() {
    assert_eq!(violations(&pipelining::busy(2_007_941)), "");
}
