//! The ledger sees each way in which a log can be wrong, and none in a right one.

use outbox_chaos::ledger::{Ledger, Planned};
use outbox_chaos::log::Stored;
use outbox_chaos::writing::Batch;

const NOTHING: [&str; 0] = [];
const LATE: [&str; 1] = ["delivered after a later message of its key"];

/// Messages 0 and 1 are of one transaction, 2 is of a second one, and 3 was rolled back. `serial`
/// says that the first commit was acknowledged before the second transaction enqueued.
fn ledger(serial: bool, turns: [i64; 2]) -> (Ledger, Vec<Planned>) {
    let (mut ledger, mut messages) = (Ledger::new(1), Vec::new());
    for (count, turn) in [(2, turns[0]), (1, turns[1]), (1, turns[1])] {
        let transaction = ledger.begin();
        messages.extend(
            ledger
                .call(transaction, turn, &Batch::of("key", count), false)
                .1,
        );
        if serial {
            ledger.acknowledge(transaction);
        }
    }
    ledger.commit(&[0, 1]);
    (ledger, messages)
}

fn record(message: &Planned) -> Stored<'_> {
    Stored {
        partition: 0,
        offset: 0,
        id: Some(message.id),
        key: message.key.as_deref().map(str::as_bytes),
        size: message.size,
        sound: true,
        store: None,
    }
}

fn wrong(ledger: &Ledger, consumed: bool) -> Vec<String> {
    let findings = ledger.findings(consumed);
    findings.into_iter().map(|finding| finding.what).collect()
}

fn judge((mut ledger, messages): (Ledger, Vec<Planned>), log: &[usize]) -> Vec<String> {
    for &index in log {
        ledger.deliver(0, &record(&messages[index]));
    }
    wrong(&ledger, false)
}

#[test]
fn lost_phantom_and_duplicate_records_are_found() {
    let found = |log: &[usize]| judge(ledger(true, [0, 0]), log);
    assert_eq!(found(&[0, 1, 2]), NOTHING);
    assert_eq!(found(&[0, 2]), ["committed, and not delivered"]);
    assert_eq!(found(&[0, 1, 2, 3]), ["delivered, and never committed"]);
    assert_eq!(found(&[0, 1, 2, 2]), ["stored more than once in the log"]);
}

#[test]
fn order_follows_the_transaction_the_acknowledgement_and_the_lock() {
    assert_eq!(judge(ledger(false, [0, 0]), &[2, 0, 1]), NOTHING);
    assert_eq!(judge(ledger(false, [0, 0]), &[1, 0, 2]), LATE);
    assert_eq!(judge(ledger(true, [0, 0]), &[2, 0, 1]), LATE);
    assert_eq!(judge(ledger(false, [1, 2]), &[2, 0, 1]), LATE);
}

#[test]
fn a_failover_explains_one_more_copy_only() {
    let found = |log: &[usize]| {
        let (mut ledger, messages) = ledger(true, [0, 0]);
        ledger.note_failover();
        judge((ledger, messages), log)
    };
    assert_eq!(found(&[0, 1, 2, 1, 2]), NOTHING);
    assert_eq!(
        found(&[0, 1, 2, 2, 2]),
        ["stored more than once in the log"]
    );
}

#[test]
fn changed_records_and_wrong_applications_are_found() {
    let (mut ledger, messages) = ledger(true, [0, 0]);
    for (index, message) in messages[..3].iter().enumerate() {
        ledger.deliver(
            0,
            &Stored {
                partition: index / 2,
                sound: index != 0,
                ..record(message)
            },
        );
    }
    for index in [0, 1, 1, 3] {
        ledger.apply(messages[index].id);
    }
    let expected = [
        "applied more than once",
        "applied, and never committed",
        "committed, and not applied",
        "delivered with another key or body",
        "of a key that is in several partitions",
    ];
    assert_eq!(wrong(&ledger, true), expected);
}

#[test]
fn each_destination_is_judged_on_its_own() {
    let mut ledger = Ledger::new(2);
    let transaction = ledger.begin();
    let (call, messages) = ledger.call(transaction, 0, &Batch::of("key", 2), false);
    ledger.commit(&[call]);
    for (destination, index) in [(0, 0), (0, 1), (1, 0)] {
        ledger.deliver(destination, &record(&messages[index]));
    }
    assert_eq!(wrong(&ledger, false), ["committed, and not delivered"]);
    assert_eq!(ledger.findings(false)[0].destination, Some(1));
    assert_eq!([ledger.delivered(0), ledger.delivered(1)], [2, 1]);
}
