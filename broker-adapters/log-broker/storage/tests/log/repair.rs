//! A log whose checkpoint is damaged: it does not open, is repaired, and has all of its records.

use std::path::Path;
use std::sync::Arc;

use outbox_log_broker::batch::Records;
use outbox_log_broker::{
    Log, LogOptions, OffsetCommit, OpenError, TopicOptions, repair_on, verify_on,
};

use crate::disk::{Rng, SimDisk};
use crate::lost_frames::last_place;
use crate::rig::{Client, Known, TOPIC, append, create_topic, open, options, publish, run};

const STATE: &str = "/log/state";

fn parts(n: usize) -> [(u32, Vec<String>); 2] {
    [
        (0, vec![format!("a-{n}-{}", "x".repeat(700))]),
        (1, vec![format!("b-{n}")]),
    ]
}

/// A killed log with records before and after its last checkpoint.
fn killed_log() -> (SimDisk, Known) {
    let (disk, mut known) = (SimDisk::default(), Known::default());
    let log = open(&disk).expect("opens");
    create_topic(&log, 2).expect("created");
    for n in 0..40 {
        if n == 30 {
            let commits = [OffsetCommit::new(TOPIC.into(), 0, 7)];
            run(log.commit("group", &commits)).expect("committed");
            publish(&log, 3, &[1]).expect("published");
            known.note(&[(0, vec!["seq-1".to_owned()])], true);
            log.checkpoint().expect("saved");
        }
        append(&log, &parts(n)).expect("appended");
        known.note(&parts(n), true);
    }
    (disk.after_kill(), known)
}

/// It must be rejected, repaired, and then be as it was.
fn repaired(disk: &SimDisk, known: &mut Known, what: &str) {
    let refused = open(disk).expect_err(what);
    let told = refused.to_string();
    assert!(matches!(refused, OpenError::State { .. }), "{what}: {told}");
    assert!(told.contains("outbox log repair"), "{what}: {told}");
    let found = repair_on(disk, Path::new("/log")).unwrap_or_else(|e| panic!("{what}: {e}"));
    let found = found.unwrap_or_else(|| panic!("{what}: nothing to repair"));
    assert_eq!(
        (found.topics, found.partitions),
        (1, 2),
        "{what}: {found:?}"
    );
    let log = open(disk).unwrap_or_else(|e| panic!("{what}: {e}"));
    assert_eq!(log.damage(), None, "{what}");
    known.check(&log, what);
    append(&log, &parts(99)).unwrap_or_else(|e| panic!("{what}: {e}"));
    known.note(&parts(99), true);
    known.check(&log, what);
    log.close();
    known.check(&open(disk).expect("opens"), what);
}

#[test]
fn a_byte_of_the_checkpoint_that_has_changed_costs_no_record() {
    let (disk, known) = killed_log();
    let bytes = disk.read(Path::new(STATE)).len();
    for (n, at) in (0..bytes).step_by(19).enumerate() {
        let (disk, mut known) = (disk.after_kill(), known.clone());
        // A number or a letter becomes another one, or no JSON is left.
        let change = [0x01, 0x11][n % 2];
        disk.tamper(Path::new(STATE), |state| state[at] ^= change);
        repaired(&disk, &mut known, &format!("byte {at}"));
    }
}

#[test]
fn a_checkpoint_that_was_cut_or_is_gone_costs_no_record() {
    let (disk, known) = killed_log();
    let bytes = disk.read(Path::new(STATE)).len();
    for left in [0, 1, 60, bytes / 4, bytes / 2, bytes - 1] {
        let (disk, mut known) = (disk.after_kill(), known.clone());
        disk.tamper(Path::new(STATE), |state| state.truncate(left));
        repaired(&disk, &mut known, &format!("{left} bytes left"));
    }
    let mut known = known;
    disk.delete(Path::new(STATE));
    repaired(&disk, &mut known, "gone");
}

#[test]
fn what_is_whole_of_the_checkpoint_stays_and_a_log_that_opens_is_left_alone() {
    let (disk, known) = killed_log();
    let whole = repair_on(&disk, Path::new("/log")).expect("looks");
    assert_eq!(whole, None);
    // As it was written, but not as it should have been.
    disk.tamper(Path::new(STATE), |state| {
        let text = String::from_utf8(state.clone()).expect("text");
        let (_, json) = text.split_once('\n').expect("a first line");
        let json = json.replace(
            "\"group\":\"group\"",
            "\"group\":\"group\",\"partition\":null",
        );
        let (crc, bytes) = (crc32c::crc32c(json.as_bytes()), json.len());
        *state = format!("outbox-log-state 2 crc32c={crc:08x} bytes={bytes}\n{json}").into();
    });
    let found = repair_on(&disk, Path::new("/log")).expect("repairs");
    let found = found.expect("something");
    assert_eq!((found.group_offsets, found.publishers), (0, 1), "{found:?}");
    assert_eq!(found.lost.len(), 1, "{found:?}");
    let log = open(&disk).expect("opens");
    known.check(&log, "repaired");
    assert_eq!(log.publisher_epoch("system/orders"), Some(3));
}

#[test]
fn readers_of_committed_records_do_not_wait_for_a_transaction_that_nobody_remembers() {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    create_topic(&log, 1).expect("created");
    append(&log, &[(0, vec!["a".to_owned()])]).expect("appended");
    let mut client = Client::begin(&log, "t");
    client.add(&log, &[0]).expect("added");
    client.send(&log, 0, "open").expect("sent");
    let disk = disk.after_kill();
    disk.delete(Path::new(STATE));
    repair_on(&disk, Path::new("/log")).expect("repairs");
    let log = open(&disk).expect("opens");
    append(&log, &[(0, vec!["b".to_owned()])]).expect("appended");
    let (_, end) = log.offsets(TOPIC, 0).expect("there");
    assert_eq!(log.last_stable_offset(TOPIC, 0).expect("there"), end);
    let values = crate::rig::committed_values(&log, 0).expect("reads");
    assert_eq!(values, ["a", "b"]);
}

#[test]
fn a_transaction_whose_beginning_is_damaged_is_aborted_and_keeps_no_reader_waiting() {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    create_topic(&log, 1).expect("created");
    let mut client = Client::begin(&log, "shop");
    client.add(&log, &[0]).expect("added");
    client.send(&log, 0, "whole").expect("sent");
    client.end(&log, true).expect("committed");
    client.add(&log, &[0]).expect("added");
    client.send(&log, 0, "half").expect("sent");
    let disk = disk.after_kill();
    let (wal, at) = last_place(&disk, "shop");
    disk.tamper(&wal, |bytes| bytes[at] ^= 1);
    let log = open(&disk).expect("opens");
    assert!(log.damage().is_some(), "no damage is seen");
    log.close();
    let repaired = repair_on(&disk, Path::new("/log")).expect("repairs");
    let lost = repaired.expect("something to do").lost.join("\n");
    assert!(lost.contains("transactions that were open"), "{lost}");
    let log = open(&disk).expect("opens");
    let told = client.end(&log, true);
    assert!(told.is_err(), "told that it is committed");
    let (_, end) = log.offsets(TOPIC, 0).expect("there");
    assert_eq!(log.last_stable_offset(TOPIC, 0).expect("there"), end);
    let values = crate::rig::committed_values(&log, 0).expect("reads");
    assert_eq!(values, ["whole"]);
}

/// A log with a group, records of which some were deleted normally, and an empty topic.
fn log_with_deletions() -> SimDisk {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    create_topic(&log, 2).expect("created");
    let options = TopicOptions {
        partitions: 3,
        ..TopicOptions::default()
    };
    run(log.create_topic("empty", options)).expect("created");
    for n in 0..10 {
        append(&log, &parts(n)).expect("appended");
    }
    // One partition is empty, and of the other one a part of a segment is deleted.
    run(log.trim(TOPIC, 0, 10)).expect("deleted");
    run(log.trim(TOPIC, 1, 4)).expect("deleted");
    let commits = [0, 1].map(|partition| OffsetCommit::new(TOPIC.into(), partition, 10));
    run(log.commit("group", &commits)).expect("committed");
    log.close();
    disk
}

#[test]
fn a_consumer_misses_nothing_that_comes_after_a_repair() {
    // The first one damages the line before the JSON, the others the JSON, or cut it.
    for what in ["title", "topics", "groups", "cut", "gone"] {
        let disk = log_with_deletions();
        disk.tamper(Path::new(STATE), |state| match what {
            "title" => state[0] ^= 1,
            "cut" => state.truncate(find(state, "\"publishers\"")),
            "gone" => state.clear(),
            _ => {
                let at = find(state, &format!("\"{what}\"")) + 1;
                state[at] ^= 1;
            }
        });
        let repaired = repair_on(&disk, Path::new("/log")).expect(what);
        let lost = repaired.expect("something to do").lost.join("\n");
        let log = open(&disk).expect(what);
        append(&log, &parts(10)).expect(what);
        for partition in [0, 1] {
            let committed = log.committed("group", TOPIC, partition);
            let from = committed.map_or(0, |offset| offset.next_offset);
            let (start, end) = log.offsets(TOPIC, partition).expect("there");
            assert!(
                (start..end).contains(&from.max(start)),
                "{what}: {from} of {start}..{end}"
            );
            assert!(from < end, "{what}: the new record is missed");
        }
        let (start, _) = log.offsets(TOPIC, 1).expect("there");
        let told = lost.contains("t-1 before offset 4");
        match what {
            "title" => assert_eq!((start, lost.as_str()), (4, "")),
            "gone" => assert!(lost.contains("are left"), "{lost}"),
            _ => assert!(told && start == 0, "{what}: {start}, {lost}"),
        }
        let empty = log.topic("empty").map(|options| options.partitions);
        assert_eq!(empty, (what != "gone").then_some(3), "{what}");
        log.close();
        assert_eq!(verify_on(&disk, Path::new("/log")).expect(what).damage, []);
    }
}

/// Where the text begins.
pub fn find(bytes: &[u8], text: &str) -> usize {
    let mut windows = bytes.windows(text.len());
    let found = windows.position(|at| at == text.as_bytes());
    found.unwrap_or_else(|| panic!("no {text}"))
}

#[test]
fn what_only_the_wal_has_is_brought_back_as_well() {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    create_topic(&log, 2).expect("created");
    let mut known = Known::default();
    append(&log, &parts(0)).expect("appended");
    known.note(&parts(0), true);
    log.checkpoint().expect("saved");
    for n in 1..4 {
        append(&log, &parts(n)).expect("appended");
        known.note(&parts(n), true);
    }
    let commits = [OffsetCommit::new(TOPIC.into(), 0, 3)];
    run(log.commit("group", &commits)).expect("committed");
    for seed in 0..20 {
        let disk = disk.after_power_loss(&mut Rng::new(seed));
        // The name of a field that only producers need.
        disk.tamper(Path::new(STATE), |state| {
            let at = find(state, "\"recent\"") + 1;
            state[at] ^= 1;
        });
        let what = format!("seed {seed}");
        let repaired = repair_on(&disk, Path::new("/log")).expect(&what);
        let lost = repaired.expect("something to do").lost;
        // What is no longer sure, and open transactions.
        assert_eq!(lost.len(), 2, "{what}: {lost:?}");
        let disk = disk.after_power_loss(&mut Rng::new(seed));
        let log = open(&disk).expect(&what);
        known.check(&log, &what);
        let committed = log.committed("group", TOPIC, 0).expect("there");
        assert_eq!(committed.next_offset, 3, "{what}");
        let mut known = known.clone();
        append(&log, &parts(99)).expect(&what);
        known.note(&parts(99), true);
        known.check(&log, &what);
        log.close();
        assert_eq!(verify_on(&disk, Path::new("/log")).expect(&what).damage, []);
    }
}

/// A killed log with a few frames after its checkpoint.
fn log_with_frames() -> (SimDisk, Known) {
    let (disk, mut known) = (SimDisk::default(), Known::default());
    let rarely = LogOptions {
        checkpoint_bytes: 64 * 1024,
        ..options()
    };
    let log = Log::open_on(Arc::new(disk.clone()), rarely).expect("opens");
    create_topic(&log, 2).expect("created");
    log.checkpoint().expect("saved");
    for n in 0..4 {
        append(&log, &parts(n)).expect("appended");
        known.note(&parts(n), true);
    }
    (disk.after_kill(), known)
}

/// It is read-only, is repaired, and can be written to.
fn mended(disk: &SimDisk, known: &mut Known, what: &str) -> Vec<String> {
    let log = open(disk).expect(what);
    assert!(log.damage().is_some(), "{what}: no damage is seen");
    log.close();
    let repaired = repair_on(disk, Path::new("/log")).expect(what);
    let lost = repaired.expect("something to do").lost;
    let log = open(disk).expect(what);
    assert_eq!(log.damage(), None, "{what}");
    append(&log, &parts(99)).expect(what);
    known.note(&parts(99), true);
    known.check(&log, what);
    log.close();
    assert_eq!(verify_on(disk, Path::new("/log")).expect(what).damage, []);
    lost
}

#[test]
fn a_damaged_frame_of_the_wal_costs_no_record_that_is_in_its_segment() {
    let (disk, known) = log_with_frames();
    let wal = disk.paths("/wal/");
    let with_frames = |path: &&std::path::PathBuf| disk.read(path).starts_with(b"OLW1");
    let wal = wal.iter().find(with_frames).expect("a file with frames");
    for byte in [4096 + 20, 4096 + 200, 2 * 4096 + 300] {
        let (disk, mut known) = (disk.after_kill(), known.clone());
        disk.tamper(wal, |bytes| bytes[byte] ^= 1);
        let lost = mended(&disk, &mut known, &format!("byte {byte}"));
        assert_eq!(lost.len(), 1, "{lost:?}");
    }
}

#[test]
fn what_is_left_of_a_torn_frame_behind_a_damaged_one_does_not_damage_a_repaired_log() {
    let (disk, mut known) = log_with_frames();
    let mut frames = Vec::new();
    for path in disk.paths("/wal/") {
        let bytes = disk.read(&path);
        let heads = (0..bytes.len()).step_by(4096);
        let whole = heads.filter(|at| bytes[*at..].starts_with(b"OLW1"));
        frames.extend(whole.map(|at| (path.clone(), at)));
    }
    for (path, at) in &frames[frames.len() - 2..] {
        disk.tamper(path, |bytes| bytes[at + 300] ^= 1);
    }
    let lost = mended(&disk, &mut known, "the last two");
    assert_eq!(lost.len(), 1, "{lost:?}");
}

#[test]
fn a_segment_that_is_gone_or_cut_costs_its_records_and_no_others() {
    for cut in [None, Some(0), Some(900)] {
        let disk = SimDisk::default();
        let log = open(&disk).expect("opens");
        create_topic(&log, 2).expect("created");
        for n in 0..12 {
            append(&log, &parts(n)).expect("appended");
        }
        log.close();
        let segments = disk.paths("/0/");
        let segments = segments
            .iter()
            .filter(|p| p.extension().is_some_and(|e| e == "log"));
        let segments: Vec<_> = segments.collect();
        assert!(segments.len() > 2, "{segments:?}");
        match cut {
            None => disk.delete(segments[1]),
            Some(left) => disk.tamper(segments[1], |bytes| bytes.truncate(left)),
        }
        let what = format!("{cut:?}");
        assert!(open(&disk).expect(&what).damage().is_some(), "{what}");
        let repaired = repair_on(&disk, Path::new("/log")).expect(&what);
        let lost = repaired.expect("something to do").lost;
        assert!(lost[0].starts_with("records of t-0"), "{what}: {lost:?}");
        let log = open(&disk).expect(&what);
        append(&log, &parts(12)).expect(&what);
        assert_eq!(
            crate::rig::values(&log, 1).expect(&what).len(),
            13,
            "{what}"
        );
        let left = offsets_left(&log, 0);
        assert!((8..12).contains(&left.len()), "{what}: {left:?}");
        assert!(left.contains(&0) && left.contains(&12), "{what}: {left:?}");
        let offsets = log.offsets(TOPIC, 0).expect("there");
        assert_eq!(offsets, (0, 13), "{what}: offsets go on");
        log.close();
        assert_eq!(verify_on(&disk, Path::new("/log")).expect(&what).damage, []);
    }
}

/// The offsets of a partition that have a record.
fn offsets_left(log: &Log, partition: u32) -> Vec<i64> {
    let (mut next, end) = log.offsets(TOPIC, partition).expect("there");
    let mut left = Vec::new();
    while next < end {
        let fetched = log.fetch(TOPIC, partition, next, 1).expect("reads");
        let records = Records::new(&fetched.batches).expect("a batch");
        next = records.header().next_offset();
        left.extend(records.map(|record| record.expect("a record").offset));
    }
    left
}

/// Two faults at once: no file has the records, and only the corrupt checkpoint lists them.
#[test]
fn records_of_which_only_a_damaged_checkpoint_speaks_are_named_and_their_offsets_not_given_out_again()
 {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    create_topic(&log, 2).expect("created");
    for n in 0..10 {
        append(&log, &parts(n)).expect("appended");
    }
    log.close();
    disk.tamper(Path::new(STATE), |state| state.truncate(state.len() - 9));
    let segments = disk.paths("/0/");
    let last = segments
        .iter()
        .filter(|p| p.extension().is_some_and(|e| e == "log"));
    disk.tamper(last.max().expect("a segment"), |bytes| {
        bytes.truncate(bytes.len() / 2)
    });
    let repaired = repair_on(&disk, Path::new("/log")).expect("repairs");
    let lost = repaired.expect("something to do").lost.join("\n");
    assert!(
        lost.contains("records of t-0: offset") && lost.contains("9"),
        "{lost}"
    );
    let log = open(&disk).expect("opens");
    assert_eq!(log.offsets(TOPIC, 0).expect("there").1, 10);
}

/// A manual restore can swap files. Records do not name their partition, but the repair makes the
/// log consistent again.
#[test]
fn after_files_of_two_partitions_were_swapped_one_repair_is_enough() {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    create_topic(&log, 2).expect("created");
    for n in 0..40 {
        let all = parts(n);
        append(&log, &all[..1 + usize::from(n % 3 == 0)]).expect("appended");
    }
    log.close();
    let first = |partition| {
        let mut paths = disk.paths(partition);
        paths.retain(|path| path.extension().is_some_and(|e| e == "log"));
        paths.into_iter().min().expect("a segment")
    };
    let (a, b) = (first("/0/"), first("/1/"));
    let (of_a, of_b) = (disk.read(&a), disk.read(&b));
    disk.tamper(&a, |bytes| *bytes = of_b.to_vec());
    disk.tamper(&b, |bytes| *bytes = of_a.to_vec());
    let repaired = repair_on(&disk, Path::new("/log")).expect("repairs");
    assert!(repaired.is_some(), "it sees that they do not fit");
    assert_eq!(
        verify_on(&disk, Path::new("/log")).expect("reads").damage,
        []
    );
    assert_eq!(repair_on(&disk, Path::new("/log")).expect("looks"), None);
    let log = open(&disk).expect("opens");
    assert_eq!(log.damage(), None);
    append(&log, &parts(99)).expect("appended");
}

#[test]
fn a_log_without_records_is_left_alone_and_a_folder_without_a_log_is_told() {
    let disk = SimDisk::default();
    let none = repair_on(&disk, Path::new("/log")).expect_err("no log");
    assert!(
        none.to_string().contains("contains no broker log"),
        "{none}"
    );
    let log = open(&disk).expect("opens");
    create_topic(&log, 2).expect("created");
    let disk = disk.after_kill();
    let found = repair_on(&disk, Path::new("/log")).expect("it is whole");
    assert!(found.is_none(), "{found:?}");
    assert!(open(&disk).expect("opens").topic(TOPIC).is_some());
}
