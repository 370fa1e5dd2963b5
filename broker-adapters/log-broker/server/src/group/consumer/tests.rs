//! Members join, leave, lose responses and crash while topics grow. No partition ever has two
//! owners, and each has one in the end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;
use uuid::Uuid;

use super::assignor::{Assignor, Reader};
use super::heartbeat::{Heartbeat, HeartbeatOutcome, JOINS, LEAVES, PAUSES};
use super::topics::{Partitions, Topic, Topics};
use crate::group::limits::CONSUMER_REFRESH_MS;
use crate::group::{Commit, GroupError, GroupOptions, GroupState, Groups, MemberRef};

const SESSION_MS: u64 = 45_000;

/// The client side of a member.
#[derive(Clone, Debug, Default)]
struct Client {
    epoch: i32,
    /// The partitions that it currently owns.
    owned: Partitions,
    /// The last assignment that it received.
    received: Partitions,
    /// Whether its next heartbeat must report its partitions.
    must_report: bool,
    /// Whether it missed a response, and so resends all fields.
    lost: bool,
    reads: BTreeSet<Arc<str>>,
}

struct World {
    groups: Groups,
    group: Arc<str>,
    topics: Topics,
    clients: BTreeMap<Arc<str>, Client>,
    now: u64,
}

impl World {
    fn new(topics: &[(&str, u32)]) -> Self {
        let topics = (1..).zip(topics).map(|(n, &(name, partitions))| {
            let id = Uuid::from_u128(n);
            (name.into(), Topic { id, partitions })
        });
        Self {
            groups: Groups::new(GroupOptions {
                initial_rebalance_delay_ms: 0,
                ..GroupOptions::default()
            }),
            group: "g".into(),
            topics: topics.collect(),
            clients: BTreeMap::new(),
            now: 0,
        }
    }

    fn send(&mut self, beat: Heartbeat) -> Result<HeartbeatOutcome, GroupError> {
        let topic = |name: &str| self.topics.get(name).copied();
        let received = self.groups.beat(&self.group, beat, &topic, self.now);
        self.groups.check_invariants();
        received
    }

    fn join(&mut self, name: &str, reads: &[&str]) {
        let reads = reads.iter().map(|&name| name.into()).collect();
        let client = Client {
            reads,
            ..Client::default()
        };
        self.clients.insert(name.into(), client);
        self.beat(name, true);
    }

    /// Sends a heartbeat, whose response may be lost.
    fn beat(&mut self, name: &str, arrives: bool) {
        let id: Arc<str> = name.into();
        let Some(client) = self.clients.get(&id).cloned() else {
            return;
        };
        let all = client.epoch == JOINS || client.lost;
        let received = self.send(Heartbeat {
            member: id.clone(),
            epoch: client.epoch,
            rebalance_timeout_ms: all.then_some(60_000),
            names: all.then(|| client.reads.clone()),
            owned: (all || client.must_report).then(|| client.owned.clone()),
            ..Heartbeat::default()
        });
        let client = self.clients.get_mut(&id).expect("it is there");
        match received {
            _ if !arrives => client.lost = true,
            Ok(received) => {
                client.epoch = received.epoch;
                (client.must_report, client.lost) = (false, false);
                if let Some(assignment) = received.assignment {
                    // Like the Java client, it does not acknowledge an unchanged assignment.
                    client.must_report = assignment != client.received;
                    client.received = assignment;
                }
            }
            Err(GroupError::UnknownMember | GroupError::FencedEpoch) => {
                *client = Client {
                    reads: client.reads.clone(),
                    ..Client::default()
                };
            }
            Err(error) => panic!("{error}"),
        }
        // It owns exactly its assignment.
        client.owned = client.received.clone();
        self.check_readers();
    }

    fn leave(&mut self, name: &str) {
        if self.clients.remove(name).is_some() {
            let leaves = Heartbeat {
                member: name.into(),
                epoch: LEAVES,
                ..Heartbeat::default()
            };
            // It may have been removed already.
            let _ = self.send(leaves);
        }
    }

    /// Asserts that no partition has two owners.
    fn check_readers(&self) {
        let mut read = BTreeSet::new();
        for (name, client) in &self.clients {
            for partition in &client.owned {
                assert!(
                    read.insert(*partition),
                    "{name} is not alone: {partition:?}"
                );
            }
        }
    }

    /// Sends heartbeats from all members until the group has converged.
    fn settle(&mut self) {
        for _ in 0..20 {
            self.now += 500;
            let names: Vec<Arc<str>> = self.clients.keys().cloned().collect();
            names.iter().for_each(|name| self.beat(name, true));
        }
    }

    fn read(&self, name: &str) -> usize {
        self.clients[name].owned.len()
    }
}

#[test]
fn a_new_member_gets_partitions_once_revoked_and_others_keep_the_rest() {
    let mut world = World::new(&[("a", 6), ("b", 6)]);
    world.join("one", &["a", "b"]);
    assert_eq!(world.read("one"), 12);
    let before = world.clients["one"].owned.clone();
    world.join("two", &["a", "b"]);
    assert_eq!(world.read("two"), 0, "nothing is free yet");
    assert_eq!(world.groups.state("g"), Some(GroupState::Reconciling));
    world.beat("one", true);
    assert_eq!(world.read("one"), 6, "it was told to give up");
    world.beat("two", true);
    assert_eq!(world.read("two"), 0, "nobody has said yet that he has");
    world.beat("one", true);
    world.beat("two", true);
    assert_eq!((world.read("one"), world.read("two")), (6, 6));
    assert!(world.clients["one"].owned.is_subset(&before));
    assert_eq!(world.groups.state("g"), Some(GroupState::Stable));
}

#[test]
fn what_only_a_lost_answer_gave_to_a_member_is_free_for_others() {
    // Cover both partitions that the remaining member could own.
    for (stays, leaves) in [("one", "two"), ("two", "one")] {
        let mut world = World::new(&[("a", 2)]);
        world.join("one", &["a"]);
        world.join("two", &["a"]);
        world.settle();
        world.leave(leaves);
        world.beat(stays, false);
        world.join("three", &["a"]);
        world.settle();
        assert_eq!((world.read(stays), world.read("three")), (1, 1));
    }
}

#[test]
fn a_timed_out_member_is_removed_and_must_rejoin() {
    let mut world = World::new(&[("a", 4)]);
    world.join("one", &["a"]);
    world.join("two", &["a"]);
    world.settle();
    world.now += SESSION_MS - 1;
    world.beat("one", true);
    world.now += 1;
    let dead = world.clients.remove("two").expect("it is there");
    world.groups.expire(world.now, &mut Vec::new());
    world.settle();
    assert_eq!(world.read("one"), 4);
    let group = world.group.clone();
    let read = |world: &World| world.groups.subscribed(&group).expect("it can be told");
    assert!(read(&world).contains("a"));
    let late = world.send(Heartbeat {
        member: "two".into(),
        epoch: dead.epoch,
        ..Heartbeat::default()
    });
    assert_eq!(late, Err(GroupError::UnknownMember));
    let leaves = Heartbeat {
        member: "one".into(),
        epoch: LEAVES,
        ..Heartbeat::default()
    };
    world.send(leaves).expect("it leaves");
    assert!(!read(&world).contains("a"), "its offsets may be deleted");
    assert_eq!(world.groups.assigned_partitions("g"), 0, "room for others");
}

#[test]
fn a_returning_static_member_regains_its_assignment_without_a_rebalance() {
    let mut world = World::new(&[("a", 4)]);
    world.join("other", &["a"]);
    let join = |member: &str| Heartbeat {
        member: member.into(),
        instance: Some("seat".into()),
        rebalance_timeout_ms: Some(60_000),
        names: Some(BTreeSet::from(["a".into()])),
        owned: Some(Partitions::new()),
        ..Heartbeat::default()
    };
    let received = world.send(join("first")).expect("it joins");
    world.settle();
    let again = world.send(join("second"));
    assert_eq!(again, Err(GroupError::UnreleasedInstance));
    let beat = |member: &str, epoch| Heartbeat {
        member: member.into(),
        instance: Some("seat".into()),
        epoch,
        ..Heartbeat::default()
    };
    let had = world.send(beat("first", received.epoch)).expect("it lives");
    let had = had.assignment.expect("something is free now");
    world.send(beat("first", PAUSES)).expect("it leaves");
    let back = world.send(join("second")).expect("it is back");
    assert_eq!((back.epoch, back.assignment), (received.epoch, Some(had)));
    let fenced = world.send(beat("first", received.epoch));
    assert_eq!(fenced, Err(GroupError::FencedInstance));
    assert_eq!(world.read("other"), 2);
}

#[test]
fn the_first_assignment_after_a_broker_restart_is_delayed() {
    let mut world = World::new(&[("a", 4)]);
    world.groups = Groups::new(GroupOptions::default());
    world.join("one", &["a"]);
    world.join("two", &["a"]);
    assert_eq!((world.read("one"), world.read("two")), (0, 0));
    world.now += 3_000;
    world.beat("one", true);
    world.beat("two", true);
    assert_eq!((world.read("one"), world.read("two")), (2, 2));
}

#[test]
fn a_commit_requires_the_current_member_epoch() {
    let mut world = World::new(&[("a", 4)]);
    world.join("one", &["a"]);
    let mut commit = |member: &str, generation, transactional| {
        let id = member.into();
        let commit = Commit {
            member: MemberRef { id, instance: None },
            generation,
            transactional,
        };
        let group = world.group.clone();
        world
            .groups
            .check_commit(&group, &commit, 0, &mut Vec::new())
    };
    assert_eq!(commit("one", 2, false), Ok(()));
    assert_eq!(commit("one", 1, false), Err(GroupError::StaleEpoch));
    assert_eq!(commit("two", 1, false), Err(GroupError::UnknownMember));
    assert_eq!(commit("", -1, false), Err(GroupError::UnknownMember));
    assert_eq!(
        commit("", -1, true),
        Ok(()),
        "a producer is fenced by itself"
    );
}

#[test]
fn a_topic_that_grows_or_comes_into_being_is_read() {
    let mut world = World::new(&[("a", 2)]);
    world.join("one", &["a", "later"]);
    world.topics.get_mut("a").expect("it is there").partitions = 3;
    let (id, partitions) = (Uuid::now_v7(), 5);
    world
        .topics
        .insert("later".into(), Topic { id, partitions });
    world.now += CONSUMER_REFRESH_MS;
    world.beat("one", true);
    assert_eq!(world.read("one"), 8);
}

#[test]
fn a_large_group_backs_off_after_an_assignment() {
    let mut world = World::new(&[("a", 50_000)]);
    world.join("one", &["a"]);
    world.join("two", &["a"]);
    world.beat("one", true);
    assert_eq!(world.read("one"), 50_000, "the second one has to wait");
    world.now += 600;
    world.beat("one", true);
    assert_eq!(world.read("one"), 25_000);
}

#[derive(Clone, Debug)]
enum Event {
    Join(u8, u8),
    Leave(u8),
    Die(u8),
    Heartbeat(u8, bool),
    Grow(u8),
    Wait(u16),
}

const TOPICS: [&str; 3] = ["a", "b", "c"];

fn event() -> impl Strategy<Value = Event> {
    let member = || 0..6u8;
    prop_oneof![
        (member(), 1..8u8).prop_map(|(member, topics)| Event::Join(member, topics)),
        member().prop_map(Event::Leave),
        member().prop_map(Event::Die),
        (member(), any::<bool>()).prop_map(|(member, arrives)| Event::Heartbeat(member, arrives)),
        (member(), any::<bool>()).prop_map(|(member, arrives)| Event::Heartbeat(member, arrives)),
        (member(), Just(true)).prop_map(|(member, arrives)| Event::Heartbeat(member, arrives)),
        (0..3u8).prop_map(Event::Grow),
        (0..10_000u16).prop_map(Event::Wait),
    ]
}

proptest! {
    #[test]
    fn no_partition_has_two_readers_and_in_the_end_each_has_one(
        events in proptest::collection::vec(event(), 1..120)
    ) {
        let mut world = World::new(&TOPICS.map(|name| (name, 5)));
        for event in events {
            let name = |member: u8| format!("m{member}");
            match event {
                Event::Join(member, topics) if !world.clients.contains_key(&*name(member)) => {
                    let reads = (0..3).filter(|n| topics & (1 << n) != 0);
                    let reads: Vec<&str> = reads.map(|n| TOPICS[n]).collect();
                    world.join(&name(member), &reads);
                }
                Event::Join(..) => {}
                Event::Leave(member) => world.leave(&name(member)),
                // Its partitions are not consumed until its session times out.
                Event::Die(member) => drop(world.clients.remove(&*name(member))),
                Event::Heartbeat(member, arrives) => world.beat(&name(member), arrives),
                Event::Grow(topic) => {
                    let topic = world.topics.get_mut(TOPICS[topic as usize]);
                    topic.expect("it is there").partitions += 1;
                }
                Event::Wait(ms) => {
                    world.now += u64::from(ms);
                    // Live members send heartbeats before their sessions time out.
                    let names: Vec<Arc<str>> = world.clients.keys().cloned().collect();
                    names.iter().for_each(|name| world.beat(name, true));
                    world.groups.expire(world.now, &mut Vec::new());
                }
            }
        }
        for _ in 0..10 {
            world.now += SESSION_MS / 5;
            world.settle();
            world.groups.expire(world.now, &mut Vec::new());
        }
        world.settle();
        let read: BTreeSet<Arc<str>> = world.clients.values().flat_map(|c| c.reads.clone()).collect();
        let wanted: usize = read.iter().map(|name| world.topics[name].partitions as usize).sum();
        let owned: usize = world.clients.values().map(|client| client.owned.len()).sum();
        prop_assert_eq!(owned, wanted);
    }

    #[test]
    fn shares_are_even_and_change_no_more_than_they_must(
        partitions in proptest::collection::vec(1..20u32, 1..30), members in 1..12usize,
    ) {
        let topics: Topics = (0..).zip(&partitions).map(|(n, &partitions)| {
            let id = Uuid::from_u128(n);
            (format!("t{n}").into(), Topic { id, partitions })
        }).collect();
        let names = Arc::new(topics.keys().cloned().collect());
        let assign = |had: &[Partitions]| {
            let readers: Vec<_> = had.iter().map(|had| Reader { topics: &names, had }).collect();
            Assignor::Uniform.assign(&topics, &readers)
        };
        let all = partitions.iter().sum::<u32>() as usize;
        let mut had = assign(&vec![Partitions::new(); members]);
        prop_assert_eq!(&assign(&had), &had, "nothing has changed");
        had.push(Partitions::new());
        let shares = assign(&had);
        let sizes: Vec<usize> = shares.iter().map(Partitions::len).collect();
        prop_assert_eq!(sizes.iter().sum::<usize>(), all);
        prop_assert!(sizes.iter().max() <= sizes.iter().min().map(|least| least + 1).as_ref());
        let moved: usize = had.iter().zip(&shares).map(|(had, has)| (has - had).len()).sum();
        prop_assert_eq!(moved, all / (members + 1), "only what the new one gets");
    }
}

#[test]
fn by_range_partitions_of_the_same_number_are_read_by_the_same_member() {
    let topic = |n| Topic {
        id: Uuid::from_u128(n),
        partitions: 5,
    };
    let topics = Topics::from([("a".into(), topic(1)), ("b".into(), topic(2))]);
    let names = Arc::new(topics.keys().cloned().collect());
    let had = Partitions::new();
    let readers = [(); 2].map(|()| Reader {
        topics: &names,
        had: &had,
    });
    let shares = Assignor::Range.assign(&topics, &readers);
    let of = |topic| (0..3).map(move |partition| (Uuid::from_u128(topic), partition));
    assert_eq!(shares[0], of(1).chain(of(2)).collect());
    assert_eq!(shares[1].len(), 4);
}
