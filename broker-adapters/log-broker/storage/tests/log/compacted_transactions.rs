//! Transactions in a compacted topic: what is left of them, and what never comes back.

use std::collections::BTreeMap;

use outbox_log_broker::{Cleanup, Log, repair_on};

use crate::compaction::{Keyed, LATER, create, encode, keyed};
use crate::disk::{Rng, SimDisk};
use crate::rig::{
    Client, ProducerFields, TOPIC, as_producer, committed_values_left, now_ms, open, run, seed,
};

#[test]
fn nothing_is_left_of_transactions_whose_records_are_gone() {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    assert!(create(&log, |_| {}));
    let mut client = Client::begin(&log, "a client");
    for n in 0..300 {
        client.add(&log, &[0]).expect("added");
        let who = ProducerFields {
            producer: client.producer,
            sequence: n,
            transactional: true,
        };
        let record = keyed(["a", "b"][usize::from(n == 7)], &format!("{n}"));
        run(log.append(as_producer(encode(&[record]), who))).expect("appended");
        client.end(&log, n % 3 != 0).expect("ended");
    }
    let before = log.partition_bytes(TOPIC, 0).expect("there");
    let newest = committed_values_left(&log, 0).expect("reads").pop();
    log.compact(LATER).expect("runs");
    let after = log.partition_bytes(TOPIC, 0).expect("there");
    assert!(after < before / 10, "{after} of {before} bytes");
    log.checkpoint().expect("saved");
    let state = String::from_utf8(disk.read("/log/state".as_ref())).expect("text");
    let aborted = state.matches("\"first_offset\"").count();
    assert!(aborted < 10, "{aborted} aborted transactions");
    let killed = disk.after_kill();
    // The remaining segments show what was committed, even without the checkpoint.
    let repaired = disk.after_kill();
    repaired.delete("/log/state".as_ref());
    repair_on(&repaired, "/log".as_ref()).expect("repairs");
    log.close();
    for disk in [disk, killed, repaired] {
        let log = open(&disk).expect("opens");
        let values = committed_values_left(&log, 0).expect("reads");
        assert_eq!(
            (values.first(), values.last()),
            (Some(&"7".to_owned()), newest.as_ref())
        );
        let is_committed = |value: &String| value.parse::<u32>().is_ok_and(|n| n % 3 != 0);
        assert!(values.iter().all(is_committed), "{values:?}");
    }
}

#[test]
fn nothing_is_left_of_transactions_whose_records_have_expired() {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    assert!(create(&log, |o| {
        o.cleanup = Cleanup::Delete;
        o.expire = true;
    }));
    // Some records never expire, and their transactions end after the others.
    let mut kept = ["keeps", "gives up"].map(|id| Client::begin(&log, id));
    let mut client = Client::begin(&log, "a client");
    for round in 0..3 {
        for kept in &mut kept {
            send(&log, kept, &keyed("k", &format!("{}-{round}", kept.id)));
        }
        for n in 0..100 {
            let expiring = Keyed {
                expires: Some("2100-01-01T00:00:00Z"),
                ..keyed("k", "expires")
            };
            send(&log, &mut client, &expiring);
            client.end(&log, n % 3 != 0).expect("ended");
        }
        kept[0].end(&log, true).expect("committed");
        kept[1].end(&log, false).expect("aborted");
        let before = log.partition_bytes(TOPIC, 0).expect("there");
        // They are compacted before they expire, and again afterwards.
        log.compact(now_ms()).expect("runs");
        log.compact(LATER).expect("runs");
        let after = log.partition_bytes(TOPIC, 0).expect("there");
        assert!(after < before / 5, "{after} of {before} bytes");
    }
    log.checkpoint().expect("saved");
    let state = String::from_utf8(disk.read("/log/state".as_ref())).expect("text");
    let aborted = state.matches("\"first_offset\"").count();
    assert!(aborted < 10, "{aborted} aborted transactions");
    let killed = disk.after_kill();
    // The remaining segments show what was committed, even without the checkpoint.
    let repaired = disk.after_kill();
    repaired.delete("/log/state".as_ref());
    repair_on(&repaired, "/log".as_ref()).expect("repairs");
    log.close();
    for disk in [disk, killed, repaired] {
        let log = open(&disk).expect("opens");
        let mut values = committed_values_left(&log, 0).expect("reads");
        values.retain(|value| value != "expires");
        assert_eq!(values, ["keeps-0", "keeps-1", "keeps-2"]);
    }
}

/// A record of a transaction, and whether that has committed, once it has ended.
struct Sent {
    client: usize,
    key: u64,
    value: String,
    commits: Option<bool>,
}

fn send(log: &Log, client: &mut Client, record: &Keyed) {
    client.add(log, &[0]).expect("added");
    let sequence = client.sequences.entry(0).or_default();
    let who = ProducerFields {
        producer: client.producer,
        sequence: *sequence,
        transactional: true,
    };
    let record = encode(std::slice::from_ref(record));
    run(log.append(as_producer(record, who))).expect("appended");
    *sequence += 1;
}

/// Readers of committed records get the newest of each key, and none that was aborted.
fn check(log: &Log, sent: &[Sent], what: &str) {
    let found = committed_values_left(log, 0).unwrap_or_else(|e| panic!("{what}: {e}"));
    let stable = sent.iter().take_while(|record| record.commits.is_some());
    let committed = stable.filter(|record| record.commits == Some(true));
    let newest: BTreeMap<u64, &String> = committed.map(|r| (r.key, &r.value)).collect();
    let missing = newest.values().find(|value| !found.contains(value));
    assert_eq!(missing, None, "{what}");
    let is_aborted = |record: &&Sent| record.commits != Some(true) && found.contains(&record.value);
    let aborted = sent.iter().find(is_aborted).map(|record| &record.value);
    assert_eq!(aborted, None, "{what}");
}

#[test]
fn no_aborted_record_comes_back_wherever_a_compacted_log_is_killed() {
    let seed = seed();
    for round in 0..60 {
        let mut rng = Rng::new(seed.wrapping_mul(23).wrapping_add(round));
        let mut disk = SimDisk::default();
        let mut log = open(&disk).expect("opens");
        assert!(create(&log, |o| {
            // Every other round compacts only for expiry.
            o.expire = round % 2 == 1;
            o.cleanup = [Cleanup::Compact, Cleanup::Delete][(round % 2) as usize];
        }));
        let mut clients = ["a", "b", "c"].map(|id| Client::begin(&log, id));
        let mut sent = Vec::<Sent>::new();
        for n in 0..120 {
            let what = format!("LOG_SEED={seed}, round {round}, step {n}");
            let client = rng.below(3) as usize;
            match rng.below(16) {
                0 => log.checkpoint().expect("saved"),
                1 => drop(log.forget_idle_producers(now_ms() + 3_600_000)),
                2 | 3 => drop(log.compact(LATER).expect("runs")),
                4 => {
                    disk = match rng.below(2) {
                        0 => disk.after_kill(),
                        _ => disk.after_power_loss(&mut rng),
                    };
                    log = open(&disk).expect("opens");
                    assert_eq!(log.damage(), None, "{what}");
                }
                5..=9 => {
                    let ended = sent.iter_mut();
                    let ended = ended.filter(|r| r.client == client && r.commits.is_none());
                    let commits = rng.below(2) == 0;
                    if ended.map(|r| r.commits = Some(commits)).count() > 0 {
                        clients[client].end(&log, commits).expect("ended");
                    }
                }
                _ => {
                    let (key, value) = (rng.below(5), "x".repeat(rng.below(400) as usize));
                    let value = format!("{n}-{value}");
                    let record = keyed(&key.to_string(), &value);
                    send(&log, &mut clients[client], &record);
                    sent.push(Sent {
                        client,
                        key,
                        value,
                        commits: None,
                    });
                }
            }
            check(&log, &sent, &what);
        }
    }
}
