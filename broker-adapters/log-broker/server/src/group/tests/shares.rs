//! One user's groups after other users' groups have grown.

use std::collections::BTreeSet;

use bytes::Bytes;
use uuid::Uuid;

use super::super::consumer::heartbeat::{JOINS, LEAVES};
use super::super::consumer::{Heartbeat, Partitions, Topic};
use super::super::limits::{ASSIGNED_PARTITION_BYTES, CONSUMER_REFRESH_MS};
use super::super::request::{Join, Protocol};
use super::super::response::GroupError;
use super::rig::*;

const MIB: usize = 1024 * 1024;

/// A join by `user` with `bytes` of metadata.
fn saying(user: &str, bytes: usize) -> Join {
    let metadata = Bytes::from(vec![0; bytes]);
    let name = "range".into();
    Join {
        user: Some(user.into()),
        protocols: vec![Protocol { name, metadata }],
        ..joining("")
    }
}

/// Fills two other users' shares next to a user who holds 12 MiB. That user's share shrinks to
/// 10 MiB.
fn crowd(rig: &mut Rig) {
    for (user, bytes) in [("mail", 13 * MIB), ("chat", 39 * MIB / 4)] {
        let joined = rig.join_group(user, user, saying(user, bytes - 16 * 1024));
        assert!(rig.waits(joined));
    }
}

#[test]
fn a_classic_group_keeps_its_budget_when_other_groups_grow() {
    let mut rig = Rig::new();
    let first = rig.join("a", saying("shop", 4 * MIB));
    rig.advance(DELAY_MS);
    let mut generation = rig.joined(first).generation;
    let assign = |rig: &mut Rig, generation, bytes| {
        let sync = rig.sync(member("a"), generation, &[("a", &"x".repeat(bytes))]);
        rig.synced(sync).map(|synced| synced.assignment.len())
    };
    assert_eq!(assign(&mut rig, generation, 8 * MIB), Ok(8 * MIB));
    crowd(&mut rig);
    // Like a cooperative member, it sends more metadata now that it owns partitions.
    for (says, gets, outcome) in [
        (5 * MIB, 7 * MIB, Ok(7 * MIB)),
        (5 * MIB, 8 * MIB, Err(GroupError::NoRoom)),
    ] {
        let again = Join {
            member: Some("a".into()),
            ..saying("shop", says)
        };
        let again = rig.join("", again);
        generation = rig.joined(again).generation;
        assert_eq!(assign(&mut rig, generation, gets), outcome);
        rig.groups.check_invariants();
    }
    let new = rig.join("b", saying("shop", 8 * MIB));
    assert_eq!(rig.refused(new).error, GroupError::NoRoom);
}

/// A KIP-848 member's epoch and partitions.
type Reader = (i32, Partitions);

/// Sends a full heartbeat, for a topic with this many `partitions`.
fn beat(rig: &mut Rig, name: &str, it: &mut Reader, partitions: usize) -> Result<(), GroupError> {
    let beat = Heartbeat {
        member: name.into(),
        epoch: it.0,
        user: Some("shop".into()),
        rebalance_timeout_ms: Some(REBALANCE_MS),
        names: Some(BTreeSet::from(["orders".into()])),
        owned: Some(it.1.clone()),
        ..Heartbeat::default()
    };
    let (id, partitions) = (Uuid::nil(), partitions as u32);
    let topic = |_: &str| Some(Topic { id, partitions });
    let reported = rig.groups.beat(&GROUP.into(), beat, &topic, rig.now)?;
    *it = (reported.epoch, reported.assignment.unwrap_or_default());
    Ok(())
}

#[test]
fn a_consumer_protocol_group_keeps_working_when_other_groups_grow() {
    let (mut rig, all) = (Rig::new(), 12 * MIB / ASSIGNED_PARTITION_BYTES);
    let (mut a, mut b) = (Reader::default(), Reader::default());
    rig.now += 60_000;
    for _ in 0..3 {
        rig.now += 1_000;
        beat(&mut rig, "a", &mut a, all).expect("room");
        beat(&mut rig, "b", &mut b, all).expect("room");
    }
    assert_eq!((a.1.len(), b.1.len()), (all / 2, all / 2));
    crowd(&mut rig);
    assert_eq!(beat(&mut rig, "a", &mut a, all), Ok(()));
    let mut new = (JOINS, Partitions::new());
    let refused = beat(&mut rig, "c", &mut new, all);
    assert_eq!(refused, Err(GroupError::NoRoom));
    b.0 = LEAVES;
    assert_eq!(beat(&mut rig, "b", &mut b, all), Ok(()));
    b.0 = a.0;
    let gone = beat(&mut rig, "b", &mut b, all);
    assert_eq!(gone, Err(GroupError::UnknownMember), "it must know");
    // One more partition would exceed the limit, but the existing ones stay assigned.
    rig.now += CONSUMER_REFRESH_MS;
    assert_eq!(beat(&mut rig, "a", &mut a, all + 1), Ok(()));
    assert_eq!(a.1.len(), all);
}
