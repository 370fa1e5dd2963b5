//! The flush modes and timestamp types of topics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use outbox_log_broker::batch::Records;
use outbox_log_broker::{Flush, Log, LogOptions, Timestamps, TopicOptions};

use crate::disk::{Rng, SimDisk};
use crate::rig::{append_to, now_ms, open, options, run, seed, values_of};

const SYNC: &str = "sync";
const ASYNC: &str = "async";

fn create(log: &Log, name: &str, change: impl FnOnce(&mut TopicOptions)) -> bool {
    let mut options = TopicOptions {
        partitions: 1,
        segment_bytes: 3000,
        ..TopicOptions::default()
    };
    change(&mut options);
    run(log.create_topic(name, options)).is_ok()
}

/// Both topics; whether they are there.
fn create_both(log: &Log) -> bool {
    create(log, SYNC, |_| {}) && create(log, ASYNC, |o| o.flush = Flush::Async)
}

/// What a user knows of a topic.
#[derive(Default)]
struct Known {
    tried: Vec<String>,
    /// How many of those are acknowledged.
    acknowledged: usize,
    /// How many of those must survive the loss of power.
    durable: usize,
}

impl Known {
    /// Checks that a reopened log has at least `least` of the attempted appends, in order. Those
    /// then count as durable.
    fn check(&mut self, log: &Log, topic: &str, least: usize, what: &str) {
        let found = match log.topic(topic) {
            Some(_) => values_of(log, topic, 0).unwrap_or_else(|e| panic!("{what}: {e}")),
            None => Vec::new(),
        };
        assert!(
            found.len() >= least,
            "{what}: {topic} lost {:?} of {:?}",
            &self.tried[found.len()..],
            self.tried
        );
        assert_eq!(found[..], self.tried[..found.len()], "{what}: {topic}");
        (self.acknowledged, self.durable) = (found.len(), found.len());
        self.tried = found;
    }
}

/// Appends to either topic until the power fails.
fn work(log: &Log, sync: &mut Known, lazy: &mut Known, name: &str, rng: &mut Rng) {
    for n in 0..60 {
        let value = format!("{name}-{n}-{}", "x".repeat(rng.below(900) as usize));
        let is_sync = rng.below(3) == 0;
        let (known, topic) = match is_sync {
            true => (&mut *sync, SYNC),
            false => (&mut *lazy, ASYNC),
        };
        known.tried.push(value.clone());
        if append_to(log, topic, 0, &[value]).is_err() {
            return;
        }
        known.acknowledged = known.tried.len();
        let checkpoint = rng.below(12) == 0;
        if checkpoint && log.checkpoint().is_err() {
            return;
        }
        // Whatever makes something durable makes all before it durable.
        if is_sync || checkpoint {
            sync.durable = sync.acknowledged;
            lazy.durable = lazy.acknowledged;
        }
    }
}

#[test]
fn a_power_loss_takes_only_the_end_of_async_topics_and_a_kill_takes_nothing() {
    let seed = seed();
    for operation in 1..160 {
        let mut rng = Rng::new(seed.wrapping_mul(13).wrapping_add(operation));
        let mut disk = SimDisk::default();
        let (mut sync, mut lazy) = (Known::default(), Known::default());
        for life in 0..5 {
            let what = format!("LOG_SEED={seed}, operation {operation}, life {life}");
            disk.power_off_after(match life {
                0 => operation,
                _ => 1 + rng.below(80),
            });
            if let Ok(log) = open(&disk) {
                assert_eq!(log.damage(), None, "{what}");
                if create_both(&log) {
                    work(&log, &mut sync, &mut lazy, &format!("{life}"), &mut rng);
                }
            }
            // Sometimes only the process is killed.
            let killed = rng.below(3) == 0;
            disk = match killed {
                true => disk.after_kill(),
                false => disk.after_power_loss(&mut rng),
            };
            let log = open(&disk.after_kill()).unwrap_or_else(|e| panic!("{what}: {e}"));
            assert_eq!(log.damage(), None, "{what}");
            let least = if killed {
                lazy.acknowledged
            } else {
                lazy.durable
            };
            let all = sync.acknowledged;
            sync.check(&log, SYNC, all, &what);
            lazy.check(&log, ASYNC, least, &what);
        }
    }
}

#[test]
fn what_was_acknowledged_early_is_synced_soon_although_nothing_follows() {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    assert!(create_both(&log));
    append_to(&log, ASYNC, 0, &["a".to_owned()]).expect("appended");
    wait_for_sync(&disk, "a");
}

#[test]
fn what_was_acknowledged_early_does_not_wait_for_a_checkpoint() {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    assert!(create_both(&log));
    let _held = disk.hold_syncs_of("/topics/");
    // The maintenance thread begins a checkpoint, and does not get past its first segment.
    for _ in 0..8 {
        append_to(&log, ASYNC, 0, &["x".repeat(2000)]).expect("appended");
    }
    wait_for("no checkpoint", || disk.is_sync_waiting());
    append_to(&log, ASYNC, 0, &["last".to_owned()]).expect("appended");
    wait_for_sync(&disk, "last");
}

#[test]
fn what_was_acknowledged_early_is_synced_before_the_log_waits_for_room() {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    assert!(create_both(&log));
    let held = disk.hold_syncs_of("/topics/");
    // With the topics that is all that the WAL may have before a checkpoint: 16 blocks.
    for n in 0..14 {
        append_to(&log, ASYNC, 0, &[n.to_string()]).expect("appended");
    }
    std::thread::scope(|scope| {
        scope.spawn(|| append_to(&log, ASYNC, 0, &["late".to_owned()]).expect("appended"));
        wait_for_sync(&disk, "13");
        drop(held);
    });
}

/// Waits until this last value would survive a power loss.
fn wait_for_sync(disk: &SimDisk, value: &str) {
    let mut seen = 0;
    wait_for("never synced", || {
        // Check only after a sync, which may also be that of a preallocated file.
        let before = std::mem::replace(&mut seen, disk.syncs());
        before != seen && {
            let log = open(&disk.after_worst_power_loss()).expect("opens");
            let values = values_of(&log, ASYNC, 0).expect("reads");
            values.last().is_some_and(|last| last == value)
        }
    });
}

fn wait_for(otherwise: &str, mut done: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !done() {
        assert!(Instant::now() < deadline, "{otherwise}");
        std::thread::yield_now();
    }
}

#[test]
fn a_topic_that_says_so_stamps_the_time_of_the_append() {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    assert!(create(&log, SYNC, |o| o.timestamps = Timestamps::Append));
    let start = now_ms();
    append_to(&log, SYNC, 0, &["a".to_owned(), "b".to_owned()]).expect("appended");
    let fetched = log
        .fetch(SYNC, 0, 0, 1000)
        .expect("reads, so its checksum is right");
    let records = Records::new(&fetched.batches).expect("a batch");
    assert!(records.header().is_append_time());
    for record in records {
        let timestamp = record.expect("a record").timestamp;
        assert!((start..=now_ms()).contains(&timestamp), "{timestamp}");
    }
    let found = log.offset_at_time(SYNC, 0, start).expect("reads");
    assert_eq!(found.expect("found").offset, 0);
}

#[test]
fn retention_and_a_full_wal_do_not_wait_for_each_other() {
    // The maintenance thread trims all the time, through the writer; the writer is short of WAL all
    // the time, and a checkpoint makes room.
    let restless = LogOptions {
        interval: Duration::from_micros(1),
        wal_bytes_max: 32 * 1024,
        ..options()
    };
    let log = Log::open_on(Arc::new(SimDisk::default()), restless).expect("opens");
    assert!(create(&log, SYNC, |o| o.retention_bytes = Some(1)));
    for n in 0..400 {
        append_to(&log, SYNC, 0, &[format!("{n}-{}", "x".repeat(2000))]).expect("appended");
    }
    log.retain(now_ms()).expect("runs");
    assert!(log.offsets(SYNC, 0).expect("there").0 > 300);
}
