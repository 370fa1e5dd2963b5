//! The limits of the cache. The simulation tests that its pages lose and reorder nothing.

use outbox_core::{PageLimit, Pending, Seq};

use crate::paging::reading::{RangeQuery, message};
use crate::sharing::{Cache, Fetched, Lacking, Reader, Row, Tick};

static MEGABYTE: [u8; 1 << 20] = [0; 1 << 20];

/// Reads everything after `after` through `bound`, and finds `seqs`.
fn read(cache: &mut Cache, (after, bound): (Seq, Seq), seqs: &[Seq], passed: Seq) {
    let row = |&seq: &Seq| Row {
        seq,
        topic: "t".into(),
        message: Some(Pending {
            payload: bytes::Bytes::from_static(&MEGABYTE),
            ..message(seq)
        }),
        routed: true,
    };
    let fetched = Fetched {
        began: Tick::now(),
        snapshot: "5:5:".parse().expect("a snapshot"),
        insert_lsn: 0,
        flush_lsn: 0,
        rows: seqs.iter().map(row).collect(),
        cut: false,
    };
    let look_up = Vec::new();
    let asked = Lacking {
        after,
        bound,
        look_up,
    };
    cache.insert(&asked, fetched, passed);
}

fn wanted(after: Seq, bound: Seq) -> RangeQuery<'static> {
    RangeQuery {
        after,
        bound,
        look_up: &[],
        limit: PageLimit::default(),
    }
}

fn served(cache: &Cache, mut reader: Reader, after: Seq) -> Option<Vec<Seq>> {
    let found = cache.serve(&mut reader, &wanted(after, 1_000), |_, _| true, 0)?;
    Some(found.messages.iter().map(|m| m.seq).collect())
}

#[test]
fn oldest_rows_make_room_and_a_page_keeps_to_its_limit() {
    let (mut cache, reader) = (Cache::default(), Reader::new());
    for seq in 1..=100 {
        read(&mut cache, (seq - 1, seq), &[seq], 0);
    }
    assert_eq!(served(&cache, reader, 36), None);
    assert_eq!(served(&cache, reader, 37), Some((38..=45).collect()));
}

#[test]
fn rows_that_every_session_has_passed_are_dropped() {
    let (mut cache, reader) = (Cache::default(), Reader::new());
    for seq in 1..=10 {
        read(&mut cache, (seq - 1, seq), &[seq], seq - 1);
    }
    assert_eq!(served(&cache, reader, 5), None);
    assert_eq!(served(&cache, reader, 6), Some(vec![7, 8, 9, 10]));
}

#[test]
fn seqs_that_only_an_older_snapshot_lacked_must_be_looked_up() {
    let (mut cache, mut reader) = (Cache::default(), Reader::new());
    read(&mut cache, (0, 5), &[2, 3, 5], 0);
    assert_eq!(served(&cache, reader, 0), Some(vec![2, 3, 5]));
    reader.advance(Tick::now());
    read(&mut cache, (5, 6), &[6], 0);
    assert_eq!(served(&cache, reader, 0), None);
    assert_eq!(served(&cache, reader, 1), Some(vec![2, 3]));
    let lacking = cache.lacking(&reader, &wanted(0, 9), |_, _| true);
    assert_eq!((lacking.after, lacking.bound), (6, 9));
    assert_eq!(lacking.look_up, [1, 4]);
}
