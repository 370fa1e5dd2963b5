//! Groups of a user, beside those of others that have grown since.

use std::collections::BTreeSet;

use bytes::Bytes;
use uuid::Uuid;

use super::super::answer::GroupError;
use super::super::consumer::beat::{JOINS, LEAVES};
use super::super::consumer::{Beat, Partitions, Topic};
use super::super::limits::{CONSUMER_LOOK_MS, SHARED_PARTITION_BYTES};
use super::super::request::{Join, Protocol};
use super::rig::*;

const MIB: usize = 1024 * 1024;

/// A join of a user who says so many bytes of himself.
fn saying(user: &str, bytes: usize) -> Join {
    let metadata = Bytes::from(vec![0; bytes]);
    let name = "range".into();
    Join {
        user: Some(user.into()),
        protocols: vec![Protocol { name, metadata }],
        ..joining("")
    }
}

/// Others take what they may beside a user who has 12 MiB. His own share is 10 MiB from then on.
fn crowd(rig: &mut Rig) {
    for (user, bytes) in [("mail", 13 * MIB), ("chat", 39 * MIB / 4)] {
        let joined = rig.join_group(user, user, saying(user, bytes - 16 * 1024));
        assert!(rig.waits(joined));
    }
}

#[test]
fn members_that_share_out_take_again_what_they_had_however_others_have_grown() {
    let mut rig = Rig::new();
    let first = rig.join("a", saying("shop", 4 * MIB));
    rig.advance(DELAY_MS);
    let mut generation = rig.joined(first).generation;
    let share_out = |rig: &mut Rig, generation, bytes| {
        let sync = rig.sync(member("a"), generation, &[("a", &"x".repeat(bytes))]);
        rig.synced(sync).map(|synced| synced.assignment.len())
    };
    assert_eq!(share_out(&mut rig, generation, 8 * MIB), Ok(8 * MIB));
    crowd(&mut rig);
    // It says more of itself now that it has something, as cooperative members do.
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
        assert_eq!(share_out(&mut rig, generation, gets), outcome);
        rig.groups.check_books();
    }
    let new = rig.join("b", saying("shop", 8 * MIB));
    assert_eq!(rig.refused(new).error, GroupError::NoRoom);
}

/// A member for whom the broker shares out: its epoch, and what it reads.
type Reader = (i32, Partitions);

/// It says all that it knows. The topic has so many partitions.
fn beat(rig: &mut Rig, name: &str, it: &mut Reader, partitions: usize) -> Result<(), GroupError> {
    let beat = Beat {
        member: name.into(),
        epoch: it.0,
        user: Some("shop".into()),
        rebalance_timeout_ms: Some(REBALANCE_MS),
        names: Some(BTreeSet::from(["orders".into()])),
        owned: Some(it.1.clone()),
        ..Beat::default()
    };
    let (id, partitions) = (Uuid::nil(), partitions as u32);
    let topic = |_: &str| Some(Topic { id, partitions });
    let told = rig.groups.beat(&GROUP.into(), beat, &topic, rig.now)?;
    *it = (told.epoch, told.assignment.unwrap_or_default());
    Ok(())
}

#[test]
fn members_for_whom_the_broker_shares_out_go_on_however_others_have_grown() {
    let (mut rig, all) = (Rig::new(), 12 * MIB / SHARED_PARTITION_BYTES);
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
    // There is no room for one more partition, but that keeps nobody from those that there are.
    rig.now += CONSUMER_LOOK_MS;
    assert_eq!(beat(&mut rig, "a", &mut a, all + 1), Ok(()));
    assert_eq!(a.1.len(), all);
}
