//! Logs of format 1 are upgraded without loss or duplicates. Logs of a newer format are rejected.
//!
//! The binary of release 3d6b46d wrote `format_1/killed.bin`, and `format_1/stopped.bin` is the
//! same log after a clean stop. In each step, the first part is in the checkpoint and the second
//! part is only in the WAL of the killed log:
//!
//! - A relay published seqs 1 to 6 to `orders`; then a resend of seq 2, and seqs 7 to 10.
//! - Topic `t` got a committed and an aborted transaction; then another two and an open one.
//! - Group `billing` committed offset 3; then group `audit` committed offset 8.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use outbox_log_broker::limits::PUBLISHER_RECORDS;
use outbox_log_broker::{
    Append, AppendError, Log, Mode, OpenError, Publication, Sequence, Slice, Storage, repair_on,
    verify_on,
};

use crate::disk::{Rng, SimDisk};
use crate::fixture::{DIR, seal_state, seal_wal, unpack, wal_seed};
use crate::rig::{committed_values, encode, now_ms, open, run, seed, values_of};

const KILLED: &[u8] = include_bytes!("format_1/killed.bin");
const STOPPED: &[u8] = include_bytes!("format_1/stopped.bin");
/// A killed log with a small WAL file, written by the library of release 3d6b46d.
const SMALL: &[u8] = include_bytes!("../../../fuzz/fixture-1.bin");
const STATE: &str = "/log/state";

fn disk_with(packed: &[u8]) -> SimDisk {
    let disk = SimDisk::default();
    for (path, bytes) in unpack(packed) {
        write(&disk, &path, &bytes);
    }
    disk.after_kill()
}

fn write(disk: &SimDisk, path: &Path, bytes: &[u8]) {
    disk.create_dir(path.parent().expect("a parent"))
        .expect("created");
    let file = disk.open(path, Mode::Truncate).expect("created");
    file.write_at(&[IoSlice::new(bytes)], 0).expect("written");
}

fn files(disk: &SimDisk) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = disk.paths(DIR).into_iter();
    paths.map(|path| (path.clone(), disk.read(&path))).collect()
}

fn has_format(disk: &SimDisk, format: u32) -> bool {
    let title = format!("outbox-log-state {format} ");
    disk.read(Path::new(STATE)).starts_with(title.as_bytes())
}

/// Publishes (seq, redelivery) pairs to `orders` as the log's only publisher.
fn publish(log: &Log, epoch: i64, last_seq: i64, places: &[(i64, u32)]) -> Result<(), AppendError> {
    let mut buffer = Vec::new();
    let bytes = encode(&mut buffer, &vec![String::new(); places.len()], 1000);
    let sequence = |&(seq, redelivery): &(i64, u32)| Sequence {
        seq,
        redelivery,
        id: seq as u64,
    };
    let append = Append {
        buffer,
        slices: vec![Slice {
            topic: "orders".into(),
            partition: 0,
            bytes,
        }],
        publication: Some(Publication {
            publisher: log.publishers()[0].publisher.clone(),
            epoch,
            sequences: places.iter().map(sequence).collect(),
            last_seq: Some(last_seq),
        }),
    };
    run(log.append(append)).map(drop)
}

fn duplicates(published: Result<(), AppendError>) -> Vec<usize> {
    match published {
        Err(AppendError::Duplicates { indexes }) => indexes,
        other => panic!("no duplicates: {other:?}"),
    }
}

fn assert_readable(log: &Log) {
    assert!(log.damage().is_none());
    let orders = (1..=6)
        .chain([2])
        .chain(7..=10)
        .map(|n| format!("order-{n}"));
    assert_eq!(
        values_of(log, "orders", 0).expect("readable"),
        orders.collect::<Vec<_>>()
    );
    assert_eq!(
        committed_values(log, 0).expect("readable"),
        ["committed-1", "committed-2"]
    );
    for (group, offset) in [("billing", 3), ("audit", 8)] {
        let committed = log.committed(group, "orders", 0).expect(group);
        assert_eq!(
            (committed.next_offset, &*committed.metadata),
            (offset, "kept")
        );
    }
    let options = log.topic("orders").expect("the topic");
    assert_eq!(
        (options.segment_bytes, options.retention_bytes),
        (65_536, Some(1_000_000))
    );
}

/// The relay repeats its last batches, with one new message among them.
fn assert_deduplicates(log: &Log) {
    assert_eq!(
        duplicates(publish(log, 1, 99, &[(10, 0), (99, 0), (2, 1)])),
        [0, 2]
    );
}

#[test]
fn format_1_opens_with_everything_in_it() {
    for packed in [KILLED, STOPPED] {
        let disk = disk_with(packed);
        let log = open(&disk).expect("opens");
        assert!(has_format(&disk, 2));
        assert_readable(&log);
        assert_deduplicates(&log);
        assert!(matches!(
            publish(&log, 0, 11, &[(11, 0)]),
            Err(AppendError::Fenced { .. })
        ));
        let restored = publish(&log, 1, 9, &[(9, 0)]);
        assert!(matches!(restored, Err(AppendError::Forked { seq: 10, .. })));

        // The open transaction timed out long ago. Its producer's id is not bound to a user.
        log.abort_timed_out(now_ms()).expect("aborted");
        let end = log.offsets("t", 0).expect("the topic").1;
        assert_eq!(log.last_stable_offset("t", 0).expect("the topic"), end);
        let transactions = log.transactions();
        assert_eq!(transactions.len(), 5);
        assert!(
            transactions
                .iter()
                .all(|t| log.may_produce_as("shop", t.producer.id))
        );

        // The deduplication state survives a checkpoint of format 2.
        let log = open(&disk.after_kill()).expect("opens again");
        assert_readable(&log);
        assert_deduplicates(&log);
        publish(&log, 2, 11, &[(11, 0), (2, 2)]).expect("new messages");
    }
}

#[test]
fn seq_ranges_are_dropped_when_no_older_batch_can_be_unsettled() {
    let disk = disk_with(STOPPED);
    let log = open(&disk).expect("opens");
    let places: Vec<_> = (11..).take(PUBLISHER_RECORDS).map(|seq| (seq, 0)).collect();
    publish(&log, 1, i64::MAX, &places[1..]).expect("stored");
    assert_eq!(duplicates(publish(&log, 1, i64::MAX, &[(10, 0)])), [0]);
    publish(&log, 1, i64::MAX, &places[..1]).expect("stored");
    log.close();
    let state = String::from_utf8(disk.read(Path::new(STATE))).expect("text");
    assert!(!state.contains("low_water"));
}

#[test]
fn verify_view_and_repair_leave_an_intact_format_1_unchanged() {
    for packed in [KILLED, STOPPED] {
        let disk = disk_with(packed);
        let before = files(&disk);
        let verified = verify_on(&disk, Path::new(DIR)).expect("verified");
        assert!(verified.damage.is_empty(), "{:?}", verified.damage);
        assert_eq!(verified.frames > 0, packed == KILLED);
        assert_readable(&Log::view_on(Arc::new(disk.clone()), DIR).expect("viewed"));
        assert_eq!(repair_on(&disk, Path::new(DIR)).expect("checked"), None);
        assert!(files(&disk) == before);
    }
}

#[test]
fn repaired_format_1_opens() {
    type Corrupt = fn(&mut Vec<u8>);
    let corruptions: [Corrupt; 3] = [
        |state| state[0] ^= 1,
        |state| state["outbox-log-state 1 c".len()] ^= 1,
        |state| state.truncate(state.len() - 1),
    ];
    for corrupt in corruptions {
        let disk = disk_with(KILLED);
        disk.tamper(Path::new(STATE), corrupt);
        let before = files(&disk);
        let error = open(&disk).expect_err("corrupt").to_string();
        assert!(
            error.contains("supports formats 1 to 2") && error.contains("log repair"),
            "{error}"
        );
        assert!(files(&disk) == before);
        repair_on(&disk, Path::new(DIR))
            .expect("repaired")
            .expect("it was corrupt");
        let log = open(&disk).expect("opens");
        assert_readable(&log);
        assert_deduplicates(&log);
    }
}

#[test]
fn format_1_opens_after_the_repair_of_release_974c535() {
    // That repair sets the checkpoint aside, drops its publishers and declares format 2.
    let disk = disk_with(KILLED);
    let original = disk.read(Path::new(STATE));
    write(&disk, Path::new("/log/state.damaged"), &original);
    let text = String::from_utf8(original).expect("text");
    let (before, rest) = text.split_once(r#""publishers":["#).expect("publishers");
    let (_, after) = rest.split_once(r#""producer_ids""#).expect("producer ids");
    let mut state = format!(r#"{before}"publishers":[],"producer_ids"{after}"#).into_bytes();
    seal_state(&mut state, 2);
    write(&disk, Path::new(STATE), &state);
    let log = open(&disk).expect("opens");
    assert_readable(&log);
    assert_deduplicates(&log);
}

#[test]
fn upgrade_survives_a_crash_at_every_operation() {
    let assert_intact = |disk: &SimDisk, what: &str| {
        let log = open(disk).unwrap_or_else(|error| panic!("{what}: {error}"));
        let count = |topic, n| values_of(&log, topic, n).expect(what).len();
        let counts = [count("orders", 0), count("orders", 1), count("prices", 0)];
        assert_eq!(counts, [13, 12, 12], "{what}");
        let committed = log.committed("billing", "orders", 0);
        assert_eq!(committed.map(|c| c.next_offset), Some(3), "{what}");
        assert_eq!(duplicates(publish(&log, 3, 9, &[(9, 0)])), [0], "{what}");
    };
    let (mut rng, mut formats) = (Rng::new(seed()), [0, 0]);
    for operations in 0.. {
        let what = format!("LOG_SEED={}, operation {operations}", seed());
        let disk = disk_with(SMALL);
        disk.power_off_after(operations);
        let opened = open(&disk).is_ok();
        for crashed in [
            disk.after_kill(),
            disk.after_power_loss(&mut rng),
            disk.after_worst_power_loss(),
        ] {
            formats[usize::from(has_format(&crashed, 2))] += 1;
            assert_intact(&crashed, &what);
        }
        if opened {
            break;
        }
    }
    assert!(
        formats[0] > 0 && formats[1] > 0,
        "crashes before and after the upgrade"
    );
}

/// Every entry point must reject the log, and change nothing.
fn assert_rejected(disk: &SimDisk, check: impl Fn(OpenError)) {
    let (before, dir) = (files(disk), Path::new(DIR));
    check(open(disk).expect_err("open"));
    check(Log::view_on(Arc::new(disk.clone()), DIR).expect_err("view"));
    check(repair_on(disk, dir).expect_err("repair"));
    assert!(files(disk) == before);
}

#[test]
fn newer_format_is_rejected_with_both_versions() {
    let disk = disk_with(SMALL);
    disk.tamper(Path::new(STATE), |state| seal_state(state, 3));
    let check = |error: OpenError| {
        let text = error.to_string();
        assert!(matches!(error, OpenError::Newer { .. }), "{text}");
        assert!(
            text.contains("format 3, but this binary supports formats 1 to 2"),
            "{text}"
        );
    };
    assert_rejected(&disk, check);
    check(verify_on(&disk, Path::new(DIR)).expect_err("verify"));
    // A newer format can change everything after its number.
    disk.tamper(Path::new(STATE), |state| {
        *state = b"outbox-log-state 3\n\xff".to_vec()
    });
    assert_rejected(&disk, check);
}

#[test]
fn unknown_wal_entry_is_rejected_before_anything_is_replayed() {
    let disk = disk_with(SMALL);
    let seed = wal_seed(&disk.read(Path::new(STATE)));
    disk.tamper(Path::new("/log/wal/0000000000000001.wal"), |wal| {
        // The kind of the first entry of the last frame.
        wal[14 * 4096 + 64] = 200;
        seal_wal(wal, seed);
    });
    // A replay would write this segment again.
    disk.delete(&disk.paths("00000000000000000006.log")[0]);
    assert_rejected(&disk, |error| {
        assert!(
            matches!(error, OpenError::UnknownEntry { found: 1, .. }),
            "{error}"
        );
    });
    assert_eq!(
        verify_on(&disk, Path::new(DIR))
            .expect("verified")
            .damage
            .len(),
        1
    );
}
