//! Records that expire, and what compaction makes of them.

use outbox_log_broker::batch::BatchHeader;
use outbox_log_broker::{Cleanup, Log, verify_on};

use crate::compaction::{DAY, Keyed, LATER, append, create, held, keyed, tombstone};
use crate::disk::SimDisk;
use crate::rig::{TOPIC, now_ms, open, run};

#[test]
fn records_whose_time_is_over_go_and_the_others_stay() {
    let (soon, late) = ("2100-01-01T00:00:00Z", "2200-01-01T00:00:00Z");
    let (soon_ms, late_ms) = (4_102_444_800_000, 7_258_118_400_000);
    let expiring = |value, expires| Keyed {
        expires: Some(expires),
        ..keyed("k", value)
    };
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    assert!(create(&log, |o| {
        o.cleanup = Cleanup::Delete;
        o.expire = true;
    }));
    let odd = Keyed {
        expires: Some("tomorrow"),
        ..keyed("k", "4")
    };
    append(
        &log,
        &[expiring("0", soon), expiring("1", late), keyed("k", "2")],
    )
    .expect("appended");
    append(&log, &[expiring("3", soon)]).expect("appended");
    append(&log, &[odd, keyed("k", &"x".repeat(1200))]).expect("appended");
    append(&log, &[keyed("k", "6")]).expect("appended");
    let offsets = |log: &Log| held(log, 0, "").into_keys().collect::<Vec<_>>();
    assert!(log.compact(soon_ms).expect("runs") > 0);
    assert_eq!(
        offsets(&log),
        [1, 2, 4, 5, 6],
        "of one key, and not compacted by it"
    );
    assert_eq!(log.compact(late_ms - 1).expect("runs"), 0);
    assert!(log.compact(late_ms).expect("runs") > 0);
    assert_eq!(offsets(&log), [2, 4, 5, 6]);
}

#[test]
fn what_was_looked_through_for_what_expires_is_compacted_when_its_topic_is() {
    let log = open(&SimDisk::default()).expect("opens");
    assert!(create(&log, |o| {
        o.cleanup = Cleanup::Delete;
        o.expire = true;
    }));
    let filler = || [keyed("c", &"x".repeat(1200))];
    append(&log, &[keyed("a", "1")]).expect("appended");
    append(&log, &[tombstone("a")]).expect("appended");
    append(&log, &filler()).expect("appended");
    log.compact(LATER).expect("runs");
    run(log.alter_topic(TOPIC, |o| o.cleanup = Cleanup::Compact)).expect("altered");
    for _ in 0..3 {
        append(&log, &filler()).expect("appended");
    }
    log.compact(LATER + 2 * DAY).expect("runs");
    let found = held(&log, 0, "compacted");
    assert_eq!(found.keys().collect::<Vec<_>>(), [&1, &4, &5]);
}

#[test]
fn what_expires_goes_also_where_nothing_more_is_appended() {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    assert!(create(&log, |o| {
        o.cleanup = Cleanup::Delete;
        o.expire = true;
    }));
    let record = Keyed {
        expires: Some("2100-01-01T00:00:00Z"),
        ..keyed("k", "0")
    };
    append(&log, &[record]).expect("appended");
    log.compact(LATER).expect("runs");
    assert_eq!(held(&log, 0, "appended to").len(), 1);
    log.forget_idle_producers(now_ms() + 3_600_000)
        .expect("runs");
    log.compact(LATER).expect("runs");
    assert_eq!(held(&log, 0, "closed").len(), 0);
    let end = log.fetch(TOPIC, 0, 0, 1).expect("reads").batches;
    let end = BatchHeader::parse(&end).expect("a reader gets there");
    assert_eq!((end.records, end.next_offset()), (0, 1));
    assert_eq!(append(&log, &[keyed("k", "1")]).expect("appended"), 1);
    let killed = disk.after_kill();
    log.close();
    for disk in [disk, killed] {
        let log = open(&disk).expect("opens");
        assert_eq!(append(&log, &[keyed("k", "2")]).expect("appended"), 2);
        let last: Vec<i64> = held(&log, 1, "opened again").into_keys().collect();
        assert_eq!(last, [1, 2]);
        log.close();
        let verified = verify_on(&disk, "/log".as_ref()).expect("readable");
        assert_eq!(verified.damage, []);
    }
}

#[test]
fn a_segment_of_which_everything_has_expired_leaves_no_damage() {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    assert!(create(&log, |o| {
        o.cleanup = Cleanup::Delete;
        o.expire = true;
    }));
    for expires in [None, Some("2100-01-01T00:00:00Z"), None, None] {
        let record = Keyed {
            expires,
            ..keyed("k", &"x".repeat(1200))
        };
        append(&log, &[record]).expect("appended");
    }
    log.compact(LATER).expect("runs");
    run(log.alter_topic(TOPIC, |o| o.expire = false)).expect("altered");
    let offsets: Vec<i64> = held(&log, 0, "").into_keys().collect();
    assert_eq!(offsets, [0, 2, 3]);
    log.close();
    let verified = verify_on(&disk, "/log".as_ref()).expect("readable");
    assert_eq!(verified.damage, []);
}
