//! Files that are damaged in any way: what is whole is there after a repair, and what is not is
//! named.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use outbox_log_broker::batch::Records;
use outbox_log_broker::{Log, LogOptions, OffsetCommit, repair_on, verify_on};

use crate::disk::{Rng, SimDisk};
use crate::rig::{TOPIC, append, create_topic, open, options, run, seed};

const PARTITIONS: u32 = 2;
const APPENDS: i64 = 40;
/// The records appended to the first partition after the last write to the second.
const ALONE: i64 = 3;

/// What was written to a partition, before anything happened to it.
fn written(partition: u32) -> i64 {
    APPENDS - i64::from(partition) * ALONE
}

fn value(partition: u32, offset: i64) -> String {
    format!(
        "{partition}-{offset}-{}",
        "x".repeat(offset as usize * 37 % 600)
    )
}

/// A log with a record at each offset, half of them after its last checkpoint, unless it was
/// `closed`.
fn log(closed: bool) -> SimDisk {
    let disk = SimDisk::default();
    let rarely = LogOptions {
        checkpoint_bytes: 1 << 20,
        wal_bytes_max: 2 << 20,
        ..options()
    };
    let log = Log::open_on(std::sync::Arc::new(disk.clone()), rarely).expect("opens");
    create_topic(&log, PARTITIONS).expect("created");
    for offset in 0..APPENDS {
        if offset == APPENDS / 2 {
            log.checkpoint().expect("saved");
        }
        let open = (0..PARTITIONS).filter(|partition| offset < written(*partition));
        let all = open.map(|partition| (partition, vec![value(partition, offset)]));
        append(&log, &all.collect::<Vec<_>>()).expect("appended");
    }
    if closed {
        log.close();
    }
    disk.after_kill()
}

/// The records that a full read finds, by offset.
fn read(log: &Log, partition: u32, what: &str) -> BTreeMap<i64, String> {
    let (mut next, end) = log.offsets(TOPIC, partition).expect(what);
    let mut found = BTreeMap::new();
    while next < end {
        let fetched = log.fetch(TOPIC, partition, next, 2_000);
        let fetched = fetched.unwrap_or_else(|e| panic!("{what}: {e}"));
        assert!(
            !fetched.batches.is_empty(),
            "{what}: nobody gets past {next}"
        );
        let mut rest = &fetched.batches[..];
        while !rest.is_empty() {
            let records = Records::new(rest).expect(what);
            let header = *records.header();
            for record in records.map(|record| record.expect(what)) {
                let value = String::from_utf8(record.value.expect(what).to_vec()).expect(what);
                found.insert(record.offset, value);
            }
            (next, rest) = (header.next_offset(), &rest[header.bytes..]);
        }
    }
    found
}

/// The offsets of a partition that repairs have named, from lines as
/// `records of t-0: offset 3, offsets 5 to 7 (3)`.
fn named(disk: &SimDisk, partition: u32) -> BTreeSet<i64> {
    let path = Path::new("/log/repairs");
    if !disk.paths("/log/repairs").iter().any(|p| p == path) {
        return BTreeSet::new();
    }
    let text = String::from_utf8(disk.read(path)).expect("text");
    let begins = format!("records of {TOPIC}-{partition}: ");
    let lines = text.lines().filter_map(|line| line.split_once(&begins));
    let ranges = lines.flat_map(|(_, ranges)| ranges.split(", offset"));
    let numbers = |range: &str| -> Vec<i64> {
        let words = range.split(|c: char| !c.is_ascii_digit());
        words.filter_map(|word| word.parse().ok()).collect()
    };
    ranges
        .flat_map(|range| match numbers(range)[..] {
            [one] => one..=one,
            [first, last, ..] => first..=last,
            [] => panic!("{range:?} in {text}"),
        })
        .collect()
}

/// Flips some bits of a file, cuts it, or takes it away.
fn damage(disk: &SimDisk, path: &Path, rng: &mut Rng) -> String {
    let kind = rng.below(4);
    match kind {
        0 => disk.delete(path),
        1 => disk.tamper(path, |bytes| {
            bytes.truncate(rng.below(bytes.len() as u64 + 1) as usize);
        }),
        _ => disk.tamper(path, |bytes| {
            let at = rng.below(bytes.len() as u64) as usize;
            let many = 1 + rng.below(900) as usize;
            for byte in bytes.iter_mut().skip(at).take(many) {
                *byte ^= 0x5a;
            }
        }),
    }
    format!("{}: {kind}", path.display())
}

#[test]
fn a_repair_keeps_what_is_whole_and_names_the_rest_however_often_it_is_broken_off() {
    let seed = seed();
    for round in 0..100 {
        let mut rng = Rng::new(seed.wrapping_add(round));
        let closed = rng.below(3) == 0;
        let mut disk = log(closed);
        let mut what = format!("LOG_SEED={seed}, round {round}, closed {closed}");
        // Where the WAL is damaged the segments have it all, and the other way round.
        let (files, many) = match !closed && rng.below(3) == 0 {
            true => ("/log/wal/", 1),
            false => (".log", 1 + rng.below(2)),
        };
        for _ in 0..many {
            let paths = disk.paths(files);
            let path = &paths[rng.below(paths.len() as u64) as usize];
            if !disk.read(path).is_empty() {
                what += &format!(", {}", damage(&disk, path, &mut rng));
            }
        }
        // Every restart reports the same corruption.
        let found = open(&disk).map(|log| log.damage().cloned());
        let found = found.unwrap_or_else(|e| panic!("{what}: {e}"));
        for _ in 0..rng.below(3) {
            disk = disk.after_kill();
            let again = open(&disk).unwrap_or_else(|e| panic!("{what}: {e}"));
            assert_eq!(again.damage(), found.as_ref(), "{what}");
        }
        for _ in 0..rng.below(3) {
            disk.power_off_after(1 + rng.below(60));
            let _ = repair_on(&disk, Path::new("/log"));
            disk = disk.after_kill();
            if rng.below(2) == 0 {
                let _ = open(&disk);
                disk = disk.after_kill();
            }
        }
        repair_on(&disk, Path::new("/log")).unwrap_or_else(|e| panic!("{what}: {e}"));
        let log = open(&disk).unwrap_or_else(|e| panic!("{what}: {e}"));
        assert_eq!(log.damage(), None, "{what}");
        append(&log, &[(0, vec!["new".into()]), (1, vec!["new".into()])]).expect(&what);
        for partition in 0..PARTITIONS {
            let (found, named) = (read(&log, partition, &what), named(&disk, partition));
            for offset in 0..written(partition) {
                // The last frame that was written counts as torn: nothing shows that it was
                // acknowledged.
                let is_torn = offset == APPENDS - 1 && !closed;
                match found.get(&offset) {
                    Some(found) if is_torn && found == "new" => {}
                    Some(found) => assert_eq!(*found, value(partition, offset), "{what}"),
                    None => assert!(
                        is_torn || named.contains(&offset),
                        "{what}: {partition}-{offset} is gone, and only {named:?} named"
                    ),
                }
            }
            let last = found.last_key_value().expect(&what);
            assert_eq!(last.1, "new", "{what}");
        }
        log.close();
        let verified = verify_on(&disk, Path::new("/log")).expect(&what);
        assert_eq!(verified.damage, [], "{what}");
    }
}

#[test]
fn what_is_missing_is_named_also_where_the_checkpoint_is_damaged() {
    let seed = seed();
    let whole = log(true);
    for round in 0..30 {
        let mut rng = Rng::new(seed.wrapping_add(round));
        let disk = whole.after_kill();
        let mut gone = disk.paths(".log");
        let one = gone[rng.below(gone.len() as u64) as usize].clone();
        // Of the topic, of a partition, or one segment.
        match rng.below(3) {
            0 => {}
            1 => gone.retain(|path| path.parent() == one.parent()),
            _ => gone = vec![one],
        }
        gone.iter().for_each(|path| disk.delete(path));
        // Corrupt a part that does not describe records.
        disk.tamper(Path::new("/log/state"), |state| state.push(b' '));
        let what = format!("LOG_SEED={seed}, round {round}, without {gone:?}");
        repair_on(&disk, Path::new("/log")).unwrap_or_else(|e| panic!("{what}: {e}"));
        let log = open(&disk).unwrap_or_else(|e| panic!("{what}: {e}"));
        for partition in 0..PARTITIONS {
            let (found, named) = (read(&log, partition, &what), named(&disk, partition));
            let lacking = (0..written(partition)).filter(|offset| !found.contains_key(offset));
            assert_eq!(named, lacking.collect(), "{what}");
            let (_, end) = log.offsets(TOPIC, partition).expect(&what);
            assert_eq!(end, written(partition), "{what}");
        }
    }
}

#[test]
fn what_is_taken_from_a_damaged_checkpoint_is_not_said_to_be_sure() {
    for (was, is, told) in [
        ("deny-u1", "deny-u0", "the certainty that"),
        ("\"notes\"", "\"notds\"", "users, rules and quotas that"),
        (
            "\"segments\"",
            "\"segmends\"",
            "where the partitions of these topics",
        ),
    ] {
        let disk = log(true);
        let log = open(&disk).expect("opens");
        run(log.note(vec![("deny-u1".into(), Some("".into()))])).expect("noted");
        log.close();
        disk.tamper(Path::new("/log/state"), |state| {
            *state = String::from_utf8_lossy(state).replacen(was, is, 1).into();
        });
        let repaired = repair_on(&disk, Path::new("/log")).expect(is).expect(is);
        let is_notified = repaired.lost.iter().any(|lost| lost.starts_with(told));
        assert!(is_notified, "{is}: {repaired:?}");
    }
}

#[test]
fn no_consumer_moves_the_end_of_a_partition_that_is_known() {
    let disk = log(true);
    let log = open(&disk).expect("opens");
    let beyond = [OffsetCommit::new(TOPIC.into(), 0, 2_000_000_000)];
    run(log.commit("group", &beyond)).expect("committed");
    log.close();
    disk.delete(disk.paths(".log").last().expect("of the other partition"));
    repair_on(&disk, Path::new("/log"))
        .expect("repairs")
        .expect("something");
    assert_eq!(named(&disk, 1).last(), Some(&(written(1) - 1)));
    let offsets = open(&disk).expect("opens").offsets(TOPIC, 0);
    assert_eq!(offsets.expect("there"), (0, written(0)));
}
