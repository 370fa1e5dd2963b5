//! Waiting readers are woken only for their own partitions.

use std::time::Duration;

use outbox_log_broker::Watch;

use crate::disk::SimDisk;
use crate::rig::{Client, TOPIC, append, create_topic, open, run};

fn is_notified(watch: &Watch) -> bool {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    // Notifications precede the append's return, so the test need not wait.
    runtime.expect("a runtime").block_on(async {
        let told = tokio::time::timeout(Duration::ZERO, watch.changed());
        told.await.is_ok()
    })
}

fn text(text: &str) -> Vec<String> {
    vec![text.to_owned()]
}

#[test]
fn only_watchers_of_the_partition_are_notified_and_once() {
    let log = open(&SimDisk::default()).expect("opens");
    create_topic(&log, 3).expect("created");
    let (first, both) = (
        log.watch(vec![(TOPIC.into(), 0)]),
        log.watch(vec![(TOPIC.into(), 0), (TOPIC.into(), 1)]),
    );
    append(&log, &[(2, text("nobody's"))]).expect("appended");
    assert!(!is_notified(&first) && !is_notified(&both));
    append(&log, &[(1, text("one"))]).expect("appended");
    assert!(!is_notified(&first) && is_notified(&both) && !is_notified(&both));
    append(&log, &[(0, text("zero")), (1, text("one"))]).expect("appended");
    assert!(is_notified(&first) && is_notified(&both) && !is_notified(&both));
}

#[test]
fn the_end_of_a_transaction_is_news_in_each_of_its_partitions() {
    let log = open(&SimDisk::default()).expect("opens");
    create_topic(&log, 2).expect("created");
    let mut client = Client::begin(&log, "a");
    client.add(&log, &[0]).expect("added");
    client.send(&log, 0, "text").expect("sent");
    let watches = [0, 1].map(|n| log.watch(vec![(TOPIC.into(), n)]));
    client.end(&log, true).expect("ended");
    assert_eq!(watches.each_ref().map(is_notified), [true, false]);
}

#[test]
fn a_change_of_topics_is_news_for_their_watchers_alone() {
    let log = open(&SimDisk::default()).expect("opens");
    let watch = log.watch(vec![(TOPIC.into(), 7), ("later".into(), 7)]);
    let other = log.watch(vec![("later".into(), 0)]);
    create_topic(&log, 1).expect("created");
    assert!(is_notified(&watch) && !is_notified(&watch));
    run(log.delete_topic(TOPIC)).expect("deleted");
    assert!(is_notified(&watch) && !is_notified(&watch));
    assert!(!is_notified(&other));
}
