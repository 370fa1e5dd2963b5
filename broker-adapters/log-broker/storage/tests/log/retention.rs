//! Retention by age and by size.

use outbox_log_broker::{FetchError, TopicOptions};

use crate::basics::texts;
use crate::disk::SimDisk;
use crate::rig::{TOPIC, append, create_topic, now_ms, open, run, values};

#[test]
fn what_is_old_goes_also_where_something_is_always_appended() {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    let hour = 3_600_000;
    let options = TopicOptions {
        partitions: 1,
        retention_ms: Some(hour),
        ..TopicOptions::default()
    };
    run(log.create_topic(TOPIC, options)).expect("created");
    append(&log, &[(0, texts(0, 3))]).expect("appended");
    // Nothing is closed before its time.
    log.forget_idle_producers(now_ms() + 1_000).expect("runs");
    append(&log, &[(0, texts(3, 1))]).expect("appended");
    log.forget_idle_producers(now_ms() + hour as i64 / 2 + 1_000)
        .expect("runs");
    let old = now_ms();
    while now_ms() == old {}
    append(&log, &[(0, texts(4, 1))]).expect("appended");
    let killed = disk.after_kill();
    assert_eq!(log.retain(old + 1 + hour as i64).expect("runs"), 1);
    assert_eq!(log.offsets(TOPIC, 0).expect("there"), (4, 5));
    assert_eq!(values(&log, 0).expect("reads"), texts(4, 1));
    log.close();
    assert_eq!(
        values(&open(&disk).expect("opens"), 0).expect("reads"),
        texts(4, 1)
    );
    assert_eq!(
        values(&open(&killed).expect("opens"), 0).expect("reads"),
        texts(0, 5)
    );
}

#[test]
fn what_is_old_goes_also_where_segments_are_put_together_because_records_expire() {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    let options = TopicOptions {
        partitions: 1,
        retention_ms: Some(2),
        expire: true,
        ..TopicOptions::default()
    };
    run(log.create_topic(TOPIC, options)).expect("created");
    let hour = 3_600_000;
    let mut appended = [0; 3];
    for (n, at) in appended.iter_mut().enumerate() {
        append(&log, &[(0, texts(n, 1))]).expect("appended");
        log.forget_idle_producers(now_ms() + hour).expect("runs");
        *at = now_ms();
        while now_ms() <= *at + 1 {}
    }
    log.compact(now_ms() + hour).expect("runs");
    log.retain(appended[0] + 3).expect("runs");
    assert_eq!(log.offsets(TOPIC, 0).expect("there"), (1, 3));
}

#[test]
fn retention_removes_whole_segments_by_age_and_by_size() {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    create_topic(&log, 1).expect("created");
    for n in 0..100 {
        append(&log, &[(0, texts(3 * n, 3))]).expect("appended");
    }
    let hour = 3_600_000;
    let now = now_ms();
    assert_eq!(
        log.retain(now + hour as i64).expect("runs"),
        0,
        "kept for ever by default"
    );

    run(log.alter_topic(TOPIC, |o| o.retention_bytes = Some(4000))).expect("set");
    assert!(log.retain(now).expect("runs") > 0);
    let (first, end) = log.offsets(TOPIC, 0).expect("there");
    assert!(first > 0 && end == 300);
    assert_eq!(
        values(&log, 0).expect("reads"),
        texts(first as usize, (end - first) as usize)
    );
    let gone = log.fetch(TOPIC, 0, first - 1, 100);
    assert!(matches!(gone, Err(FetchError::OffsetOutOfRange { .. })));

    run(log.alter_topic(TOPIC, |o| {
        (o.retention_ms, o.retention_bytes) = (Some(hour), None);
    }))
    .expect("set");
    assert_eq!(log.retain(now).expect("runs"), 0, "not old enough");
    let killed = disk.after_kill();
    assert!(log.retain(now + 2 * hour as i64).expect("runs") > 0);
    assert_eq!(log.offsets(TOPIC, 0).expect("there"), (300, 300));
    assert!(disk.paths("/0/").is_empty(), "{:?}", disk.paths("/0/"));
    append(&log, &[(0, texts(300, 1))]).expect("appended");
    assert_eq!(values(&log, 0).expect("reads"), texts(300, 1));
    log.close();
    let log = open(&disk).expect("opens");
    assert_eq!(values(&log, 0).expect("reads"), texts(300, 1));
    // Trims and appends are replayed alike.
    let log_killed = open(&killed).expect("opens");
    assert_eq!(log_killed.offsets(TOPIC, 0).expect("there"), (first, 300));
}

#[test]
fn more_expires_at_once_than_one_frame_has_room_for() {
    let log = open(&SimDisk::default()).expect("opens");
    let (hour, partitions) = (3_600_000, 2_000);
    let options = TopicOptions {
        partitions,
        retention_ms: Some(hour),
        ..TopicOptions::default()
    };
    run(log.create_topic(TOPIC, options)).expect("created");
    for first in (0..partitions).step_by(10) {
        let parts: Vec<_> = (first..first + 10).map(|n| (n, texts(0, 1))).collect();
        append(&log, &parts).expect("appended");
    }
    let later = now_ms() + 2 * hour as i64;
    assert_eq!(log.retain(later).expect("runs"), partitions as usize);
    let all: Vec<_> = (0..partitions as i32).collect();
    let standings = log.standings(TOPIC, &all);
    assert!(
        standings
            .iter()
            .flatten()
            .all(|s| (s.first, s.end) == (1, 1))
    );
}
