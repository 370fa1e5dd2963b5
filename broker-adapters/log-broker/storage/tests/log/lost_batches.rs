//! A batch of a segment that can no longer be read: what readers, and a repair, make of those
//! around it.

use std::path::PathBuf;

use outbox_log_broker::batch::{
    BatchEncoder, BatchHeader, HEADER_BYTES, HeaderBlock, RecordFields,
};
use outbox_log_broker::{Append, FetchError, Log, Slice};

use crate::disk::SimDisk;
use crate::lost_frames::repaired;
use crate::rig::{
    Client, TOPIC, append, committed_values, create_topic, encode, open, run, values,
};

/// The position of the length in a batch header.
const LENGTH: usize = 8;

/// The one segment of a log that was closed after `fill`, and where its batches begin.
fn closed_log(fill: impl FnOnce(&Log)) -> (SimDisk, PathBuf, Vec<usize>) {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    create_topic(&log, 1).expect("created");
    fill(&log);
    log.close();
    let [segment] = &disk.paths("0.log")[..] else {
        panic!("more than one segment");
    };
    let (bytes, mut places, mut at) = (disk.read(segment), Vec::new(), 0);
    while let Ok(header) = BatchHeader::parse(&bytes[at..]) {
        places.push(at);
        at += header.bytes;
    }
    (disk, segment.clone(), places)
}

fn plain(log: &Log, value: &str) {
    append(log, &[(0, vec![value.to_owned()])]).expect("appended");
}

/// Appends a record whose value is a whole batch of this many records, from that offset on.
fn carry(log: &Log, base_offset: i64, records: usize) {
    let (mut forged, mut buffer, none) = (Vec::new(), Vec::new(), HeaderBlock::default());
    encode(&mut forged, &vec!["forged".to_owned(); records], 1000);
    forged[..8].copy_from_slice(&base_offset.to_be_bytes());
    let mut encoder = BatchEncoder::begin(&mut buffer);
    encoder.record(&RecordFields {
        timestamp: 1000,
        key: None,
        value: Some(&forged),
        shared: &none,
        own: &none,
    });
    let slice = Slice {
        topic: TOPIC.into(),
        partition: 0,
        bytes: encoder.finish().bytes,
    };
    let carrier = Append {
        buffer,
        slices: vec![slice],
        publication: None,
    };
    run(log.append(carrier)).expect("appended");
}

#[test]
fn a_batch_in_the_value_of_a_damaged_record_is_not_taken_for_one_of_the_log() {
    for (base_offset, records) in [(1, 1), (2, 1), (2, 3), (500, 1)] {
        let (disk, segment, places) = closed_log(|log| {
            plain(log, "first");
            carry(log, base_offset, records);
            ["a", "b", "c"].iter().for_each(|value| plain(log, value));
        });
        let head = places[1]..places[1] + HEADER_BYTES;
        // Its magic, its length, its checksum, and all of its header.
        let bytes = [16, LENGTH + 1, LENGTH + 3, 17].map(|at| head.start + at..head.start + at + 1);
        for damaged in bytes.into_iter().chain([head]) {
            let (what, disk) = (format!("{base_offset} {damaged:?}"), disk.after_kill());
            disk.tamper(&segment, |bytes| {
                bytes[damaged].iter_mut().for_each(|b| *b ^= 1)
            });
            let (log, lost) = repaired(&disk, &what);
            assert_eq!(
                values(&log, 0).expect(&what),
                ["first", "a", "b", "c"],
                "{what}"
            );
            assert!(lost.ends_with("t-0: offset 1"), "{what}: {lost}");
        }
    }
}

#[test]
fn a_damaged_marker_of_an_abort_hides_no_transaction_that_was_committed_later() {
    let (disk, segment, places) = closed_log(|log| {
        let mut client = Client::begin(log, "shop");
        for (value, commits) in [("aborted", false), ("committed", true)] {
            client.add(log, &[0]).expect("added");
            client.send(log, 0, value).expect("sent");
            client.end(log, commits).expect("ended");
        }
    });
    disk.tamper(&segment, |bytes| bytes[places[1] + HEADER_BYTES] ^= 1);
    let (log, _) = repaired(&disk, "a marker");
    assert_eq!(committed_values(&log, 0).expect("reads"), ["committed"]);
}

#[test]
fn a_read_after_a_batch_with_a_corrupt_length_fails() {
    let (disk, segment, places) = closed_log(|log| {
        ["a", "b", "c"].iter().for_each(|value| plain(log, value));
    });
    disk.tamper(&segment, |bytes| bytes[places[1] + LENGTH + 2] ^= 1);
    let fetched = open(&disk).expect("opens").fetch(TOPIC, 0, 2, 1000);
    assert!(
        matches!(fetched, Err(FetchError::Corrupt { .. })),
        "{fetched:?}"
    );
}
