//! How a repair recovers the contents of an unreadable WAL frame.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use outbox_log_broker::{Log, LogOptions, OffsetCommit, TopicOptions, repair_on, verify_on};

use crate::disk::{Rng, SimDisk};
use crate::repair::find;
use crate::rig::{
    Client, TOPIC, append, append_to, committed_values, create_topic, open, options, run, values_of,
};

const GROUP: &str = "readers";

/// A log with something in its last partition, whose next checkpoint is far away.
fn log_with_checkpoint(disk: &SimDisk, partitions: u32) -> Arc<Log> {
    let rarely = LogOptions {
        wal_file_bytes: 128 * 1024,
        checkpoint_bytes: 128 * 1024,
        wal_bytes_max: 512 * 1024,
        ..options()
    };
    let log = Log::open_on(Arc::new(disk.clone()), rarely).expect("opens");
    create_topic(&log, partitions).expect("created");
    append(&log, &[(partitions - 1, vec!["old".to_owned()])]).expect("appended");
    log.checkpoint().expect("saved");
    log
}

/// The last position of this text in the WAL.
pub fn last_place(disk: &SimDisk, text: &str) -> (PathBuf, usize) {
    last_place_of(disk, text.as_bytes())
}

fn last_place_of(disk: &SimDisk, text: &[u8]) -> (PathBuf, usize) {
    // Files are made ahead, and get their names meanwhile.
    let disk = disk.after_kill();
    let place = |path: &PathBuf| {
        let bytes = disk.read(path);
        let mut windows = bytes.windows(text.len());
        Some((path.clone(), windows.rposition(|at| at == text)?))
    };
    let found = disk.paths("/wal/").iter().rev().find_map(place);
    found.unwrap_or_else(|| panic!("no frame with {text:?}"))
}

/// What is left when the process was killed, and when the power went, with one byte of a frame
/// changed.
fn damaged(disk: &SimDisk, (wal, at): &(PathBuf, usize)) -> Vec<(String, SimDisk)> {
    let lost = (0..24).map(|seed| {
        let disk = disk.after_power_loss(&mut Rng::new(seed));
        (format!("power loss, seed {seed}"), disk)
    });
    let mut disks = vec![("killed".to_owned(), disk.after_kill())];
    disks.extend(lost);
    for (_, disk) in &disks {
        disk.tamper(wal, |bytes| bytes[*at] ^= 1);
    }
    disks
}

pub fn repaired(disk: &SimDisk, what: &str) -> (Arc<Log>, String) {
    let repaired = repair_on(disk, Path::new("/log")).expect(what);
    let repaired = repaired.unwrap_or_else(|| panic!("{what}: nothing to do"));
    let log = open(disk).expect(what);
    assert_eq!(log.damage(), None, "{what}");
    (log, repaired.lost.join("\n"))
}

#[test]
fn a_new_record_is_never_given_an_offset_that_a_group_has_passed() {
    let disk = SimDisk::default();
    let log = log_with_checkpoint(&disk, 1);
    let read = (0..5).map(|n| format!("read-{n}")).collect();
    append(&log, &[(0, read)]).expect("appended");
    let frame = last_place(&disk, "read-4");
    // A mistake, which is no reason to end the partition.
    let wrong = OffsetCommit::new(TOPIC.into(), 0, i64::MAX);
    run(log.commit("wrong", &[wrong])).expect("committed");
    let commit = OffsetCommit::new(TOPIC.into(), 0, 6);
    run(log.commit(GROUP, &[commit])).expect("committed");
    for (what, disk) in damaged(&disk, &frame) {
        let (log, _) = repaired(&disk, &what);
        let (_, end) = log.offsets(TOPIC, 0).expect("there");
        assert_eq!(end, 6, "{what}");
        append(&log, &[(0, vec!["new".to_owned()])]).expect(&what);
        let fetched = log.fetch(TOPIC, 0, 6, 1000).expect(&what);
        assert!(fetched.batches.ends_with(b"new\0"), "{what}");
        log.close();
        assert_eq!(verify_on(&disk, Path::new("/log")).expect(&what).damage, []);
    }
}

/// A transaction with a record in each of two partitions, and an offset of a group.
fn begin(log: &Log, client: &mut Client) {
    client.add(log, &[0, 1]).expect("added");
    client.send(log, 0, "first").expect("sent");
    client.send(log, 1, "first").expect("sent");
    let (id, producer) = (&client.id, client.producer);
    run(log.transaction_add_group(id, producer, GROUP)).expect("added");
    let commit = [OffsetCommit::new(TOPIC.into(), 0, 1)];
    run(log.transaction_commit_offsets(id, producer, GROUP, &commit)).expect("committed");
}

fn log_with_client(disk: &SimDisk) -> (Arc<Log>, Client) {
    let log = log_with_checkpoint(disk, 3);
    let client = Client::begin(&log, "shop");
    (log, client)
}

/// Whether readers get the first transaction: all of it, or nothing. The second one they do get.
fn has_first(log: &Log, second: &[&str], what: &str) -> bool {
    let first = committed_values(log, 0).expect(what);
    let mut in_both = committed_values(log, 1).expect(what);
    let of_second = in_both.split_off(first.len().min(in_both.len()));
    let offset = log.committed(GROUP, TOPIC, 0);
    assert_eq!(of_second, second, "{what}: {first:?}, {in_both:?}");
    assert_eq!(first, in_both, "{what}");
    assert_eq!(offset.is_some(), !first.is_empty(), "{what}: {first:?}");
    assert!(first.len() <= 1, "{what}: {first:?}");
    !first.is_empty()
}

#[test]
fn a_transaction_whose_end_is_lost_does_not_end_with_the_next_one() {
    for commits in [false, true] {
        let disk = SimDisk::default();
        let (log, mut client) = log_with_client(&disk);
        begin(&log, &mut client);
        client.end(&log, commits).expect("ended");
        let end = last_place(&disk, &client.id);
        client.add(&log, &[1]).expect("added");
        client.send(&log, 1, "second").expect("sent");
        client.end(&log, true).expect("committed");
        for (n, (what, disk)) in damaged(&disk, &end).into_iter().enumerate() {
            let what = format!("{what}, commits: {commits}");
            let (log, lost) = repaired(&disk, &what);
            let has_first = has_first(&log, &["second"], &what);
            let is_notified = lost.contains("transaction of \"shop\"");
            match commits {
                false => assert!(!has_first, "{what}"),
                true => assert_eq!(is_notified, !has_first, "{what}: {lost}"),
            }
            assert!(has_first || !commits || what.contains("power"), "{what}");
            log.close();
            assert_eq!(verify_on(&disk, Path::new("/log")).expect(&what).damage, []);
            if n >= 4 {
                // Each of these makes a WAL of the usual size, which takes long.
                continue;
            }
            // Nor does it when all is read from the segments.
            disk.tamper(Path::new("/log/state"), |state| {
                let at = find(state, "\"topics\"") + 1;
                state[at] ^= 1;
            });
            let (log, _) = repaired(&disk, &what);
            let values = committed_values(&log, 1).expect(&what);
            let expected: &[&str] = match has_first {
                true => &["first", "second"],
                false => &["second"],
            };
            assert_eq!(values, expected, "{what}, without the checkpoint");
        }
    }
}

#[test]
fn a_transaction_whose_end_is_lost_and_that_was_the_last_is_there_with_its_offsets_or_not_at_all() {
    let disk = SimDisk::default();
    let (log, mut client) = log_with_client(&disk);
    begin(&log, &mut client);
    client.end(&log, true).expect("ended");
    let end = last_place(&disk, &client.id);
    append(&log, &[(2, vec!["other".to_owned()])]).expect("appended");
    for (what, disk) in damaged(&disk, &end) {
        let (log, lost) = repaired(&disk, &what);
        let has_first = has_first(&log, &[], &what);
        assert!(has_first || what.contains("power"), "{what}");
        assert_eq!(lost.contains("transaction"), !has_first, "{what}: {lost}");
    }
}

#[test]
fn a_transaction_that_was_open_where_the_wal_is_damaged_and_committed_later_is_there() {
    let disk = SimDisk::default();
    let (log, mut client) = log_with_client(&disk);
    begin(&log, &mut client);
    let other = |text: &str| [0, 1, 2].map(|partition| (partition, vec![text.to_owned()]));
    append(&log, &other("lost")).expect("appended");
    let frame = last_place(&disk, "lost");
    append(&log, &other("kept")).expect("appended");
    client.end(&log, true).expect("committed");
    for (what, disk) in damaged(&disk, &frame) {
        let (log, _) = repaired(&disk, &what);
        for partition in [0, 1] {
            let mut values = committed_values(&log, partition).expect(&what);
            values.retain(|value| value != "lost");
            assert_eq!(values, ["first", "kept"], "{what}");
        }
        assert!(log.committed(GROUP, TOPIC, 0).is_some(), "{what}");
    }
}

#[test]
fn a_topic_whose_making_is_lost_keeps_its_records() {
    // Also if it replaced another topic, whether or not that deletion is lost.
    for (replaces, lost_frames) in [(false, 0..1), (true, 0..1), (true, 1..2), (true, 0..2)] {
        let disk = SimDisk::default();
        let log = log_with_checkpoint(&disk, 2);
        let (name, mut frames) = (if replaces { TOPIC } else { "new" }, Vec::new());
        let id_of = |log: &Log| log.topic_id(name).expect("there").into_bytes();
        if replaces {
            let id = id_of(&log);
            run(log.delete_topic(name)).expect("deleted");
            frames.push(last_place_of(&disk, &id));
        }
        let two = TopicOptions {
            partitions: 2,
            ..TopicOptions::default()
        };
        run(log.create_topic(name, two)).expect("created");
        frames.push(last_place_of(&disk, &id_of(&log)));
        for value in ["a", "b"] {
            append_to(&log, name, 1, &[value.to_owned()]).expect("appended");
        }
        let (what, disk) = (format!("{replaces} {lost_frames:?}"), disk.after_kill());
        for (wal, at) in &frames[lost_frames] {
            disk.tamper(wal, |bytes| bytes[*at] ^= 1);
        }
        let (log, _) = repaired(&disk, &what);
        assert_eq!(values_of(&log, name, 1).expect(&what), ["a", "b"], "{what}");
    }
}

#[test]
fn a_partition_whose_making_is_lost_keeps_its_records_or_is_named() {
    let disk = SimDisk::default();
    let log = log_with_checkpoint(&disk, 1);
    run(log.create_partitions(TOPIC, 2, None)).expect("grown");
    let frame = last_place_of(&disk, log.topic_id(TOPIC).expect("there").as_bytes());
    for value in ["a", "b"] {
        append(&log, &[(1, vec![value.to_owned()])]).expect("appended");
    }
    for (what, disk) in damaged(&disk, &frame) {
        let (log, lost) = repaired(&disk, &what);
        match values_of(&log, TOPIC, 1) {
            Ok(values) => assert_eq!(values, ["a", "b"], "{what}"),
            Err(_) => assert!(
                what.contains("power") && lost.contains("t-1"),
                "{what}: {lost}"
            ),
        }
    }
}

#[test]
fn offsets_count_with_their_transaction_though_its_producers_beginning_is_lost() {
    let disk = SimDisk::default();
    let (log, mut client) = log_with_client(&disk);
    let frame = last_place(&disk, &client.id);
    begin(&log, &mut client);
    client.end(&log, true).expect("committed");
    for (what, disk) in damaged(&disk, &frame) {
        let (log, _) = repaired(&disk, &what);
        assert!(has_first(&log, &[], &what), "{what}");
    }
}
