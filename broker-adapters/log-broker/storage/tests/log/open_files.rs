//! At the open-file limit nothing is lost, and the log recovers.

use std::ops::Range;
use std::sync::Arc;

use outbox_log_broker::limits::OPEN_SEGMENTS;
use outbox_log_broker::{AppendError, Log, LogOptions};

use crate::disk::SimDisk;
use crate::rig::{Known, append, create_topic, open, options};

fn parts(n: usize) -> [(u32, Vec<String>); 2] {
    [
        (0, vec![format!("a-{n}-{}", "x".repeat(900))]),
        (1, vec![format!("b-{n}")]),
    ]
}

#[test]
fn appends_are_refused_while_no_file_can_be_opened_and_pass_again() {
    // The files run out at every point in turn: for a segment, a WAL file, a directory, a
    // checkpoint.
    for left in 0..60 {
        let disk = SimDisk::default();
        let mut known = Known::default();
        let log = open(&disk).expect("opens");
        create_topic(&log, 2).expect("created");
        append(&log, &parts(0)).expect("appended");
        known.note(&parts(0), true);
        disk.set_opens_left(Some(left));
        let what = format!("{left} files left");
        let mut n = 1;
        let error = loop {
            let result = append(&log, &parts(n)).map(|_| ());
            known.note(&parts(n), result.is_ok());
            n += 1;
            if let Err(error) = result.and_then(|()| log.checkpoint()) {
                break error;
            }
            assert!(n < 2000, "{what}: they never ran out");
        };
        let passes = matches!(error, AppendError::OutOfFiles(_));
        assert!(passes, "{what}: {error}");
        log.writable().unwrap_or_else(|e| panic!("{what}: {e}"));

        disk.set_opens_left(None);
        for n in n..n + 30 {
            append(&log, &parts(n)).unwrap_or_else(|e| panic!("{what}: {e}"));
            known.note(&parts(n), true);
        }
        log.checkpoint().unwrap_or_else(|e| panic!("{what}: {e}"));
        known.check(&log, &what);
        let lost = disk.after_worst_power_loss();
        known.check(&open(&lost).expect("opens"), &what);
        log.close();
        known.check(&open(&disk).expect("opens"), &what);
    }
}

/// A log of this many partitions, in which only open files make a checkpoint due.
fn wide(disk: &SimDisk, partitions: u32) -> Arc<Log> {
    let roomy = LogOptions {
        wal_file_bytes: 1 << 20,
        checkpoint_bytes: 8 << 20,
        wal_bytes_max: 16 << 20,
        ..options()
    };
    let log = Log::open_on(Arc::new(disk.clone()), roomy).expect("opens");
    create_topic(&log, partitions).expect("created");
    log.checkpoint().expect("saved");
    log
}

fn one_each(partitions: Range<u32>) -> Vec<(u32, Vec<String>)> {
    partitions.map(|n| (n, vec![n.to_string()])).collect()
}

#[test]
fn the_files_of_an_append_that_has_taken_all_are_given_back() {
    let disk = SimDisk::default();
    let log = wide(&disk, 100);
    disk.set_handles_max(50);
    let refused = append(&log, &one_each(0..100)).expect_err("too many");
    assert!(matches!(refused, AppendError::OutOfFiles(_)), "{refused}");
    log.checkpoint()
        .expect("it needs no more than it gives back");
    append(&log, &one_each(80..100)).expect("there are files again");
}

#[test]
fn writes_to_more_partitions_than_open_files_wait_and_succeed() {
    const AT_ONCE: u32 = OPEN_SEGMENTS as u32 / 2;
    let disk = SimDisk::default();
    let log = wide(&disk, 24 * AT_ONCE);
    disk.set_handles_max(log.open_files_max());
    for first in (0..24).map(|n| n * AT_ONCE) {
        let parts = one_each(first..first + AT_ONCE);
        append(&log, &parts).unwrap_or_else(|e| panic!("from {first} on: {e}"));
    }
}
