//! Checks a group's invariants while members join, sync, heartbeat, leave and crash at random.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;

use super::super::request::{Join, MemberRef, Ticket};
use super::super::response::{GroupError, Response};
use super::super::{GroupOptions, limits};
use super::rig::*;

const CLIENTS: usize = 5;
const MEMBERS_MAX: usize = 4;

#[derive(Clone, Debug)]
enum Op {
    Join {
        client: usize,
        offer: usize,
        id_required: bool,
    },
    Sync {
        client: usize,
        stale: bool,
    },
    Heartbeat {
        client: usize,
    },
    Leave {
        client: usize,
    },
    /// The process crashes and restarts, losing its member id.
    Restart {
        client: usize,
    },
    Disconnect {
        client: usize,
    },
    Commit {
        client: usize,
    },
    Wait {
        ms: u64,
    },
}

fn op() -> impl Strategy<Value = Op> {
    let client = 0..CLIENTS;
    prop_oneof![
        6 => (client.clone(), 0..OFFERS.len(), any::<bool>())
            .prop_map(|(client, offer, id_required)| Op::Join { client, offer, id_required }),
        6 => (client.clone(), prop::bool::weighted(0.1))
            .prop_map(|(client, stale)| Op::Sync { client, stale }),
        3 => client.clone().prop_map(|client| Op::Heartbeat { client }),
        1 => client.clone().prop_map(|client| Op::Leave { client }),
        1 => client.clone().prop_map(|client| Op::Restart { client }),
        1 => client.clone().prop_map(|client| Op::Disconnect { client }),
        1 => client.prop_map(|client| Op::Commit { client }),
        4 => prop_oneof![1..500u64, 2_000..7_000u64, 20_000..80_000u64]
            .prop_map(|ms| Op::Wait { ms }),
    ]
}

/// What one process remembers.
#[derive(Clone, Debug, Default)]
struct Process {
    id: Option<Arc<str>>,
    generation: i32,
    leads: Option<Vec<Arc<str>>>,
    waits: Option<Ticket>,
}

struct Play {
    rig: Rig,
    processes: Vec<Process>,
    ids: usize,
    /// The protocol and protocol type reported for each generation.
    generations: BTreeMap<i32, (Arc<str>, Arc<str>)>,
    /// The members that were asked to assign, per generation.
    leaders: BTreeMap<i32, BTreeSet<Arc<str>>>,
    /// Ticket of a sync → member and generation.
    syncs: BTreeMap<Ticket, (Arc<str>, i32)>,
    tickets: BTreeSet<Ticket>,
    seen: BTreeSet<Ticket>,
}

/// The last two clients are static members.
fn instance(client: usize) -> Option<Arc<str>> {
    (client >= CLIENTS - 2).then(|| format!("static-{client}").into())
}

const OFFERS: [&[&str]; 5] = [
    &["range"],
    &["range", "robin"],
    &["robin", "range"],
    &["robin"],
    &["robin", "robin", "range"],
];

impl Play {
    fn new() -> Self {
        let options = GroupOptions {
            members_max: MEMBERS_MAX,
            ..GroupOptions::default()
        };
        Self {
            rig: Rig::with(options),
            processes: vec![Process::default(); CLIENTS],
            ids: 0,
            generations: BTreeMap::new(),
            leaders: BTreeMap::new(),
            syncs: BTreeMap::new(),
            tickets: BTreeSet::new(),
            seen: BTreeSet::new(),
        }
    }

    fn who(&self, client: usize) -> MemberRef {
        let id = self.processes[client]
            .id
            .clone()
            .unwrap_or_else(|| "".into());
        MemberRef {
            id,
            instance: instance(client),
        }
    }

    fn apply(&mut self, op: &Op) {
        match *op {
            Op::Join {
                client,
                offer: n,
                id_required,
            } => {
                self.ids += 1;
                let name = format!("{client}-{}", self.ids);
                let join = Join {
                    member: self.processes[client].id.clone(),
                    instance: instance(client),
                    id_required,
                    protocols: protocols(OFFERS[n]),
                    ..joining("")
                };
                let ticket = self.rig.join(&name, join);
                self.processes[client].waits = Some(ticket);
                self.tickets.insert(ticket);
            }
            Op::Sync { client, stale } => self.sync(client, stale),
            Op::Heartbeat { client } => {
                let generation = self.processes[client].generation;
                let reported = self.rig.heartbeat(&self.who(client), generation);
                if matches!(
                    reported,
                    Err(GroupError::UnknownMember | GroupError::FencedInstance)
                ) {
                    self.processes[client].id = None;
                }
            }
            Op::Leave { client } => {
                if self.rig.leave(&self.who(client)).is_ok() {
                    self.processes[client].id = None;
                }
            }
            Op::Restart { client } => self.processes[client] = Process::default(),
            Op::Disconnect { client } => {
                if let Some(ticket) = self.processes[client].waits.take() {
                    self.rig.abandon(ticket);
                }
            }
            Op::Commit { client } => {
                let generation = self.processes[client].generation;
                let _ = self.rig.check_commit(self.who(client), generation);
            }
            Op::Wait { ms } => self.rig.advance(ms),
        }
    }

    /// Sends SyncGroup. A leader assigns each member a string of its id and the generation.
    fn sync(&mut self, client: usize, stale: bool) {
        let process = &self.processes[client];
        let generation = process.generation - i32::from(stale);
        let members = process.leads.clone().unwrap_or_default();
        let shares: Vec<(String, String)> = members
            .iter()
            .map(|id| (id.to_string(), format!("{id}@{generation}")))
            .collect();
        let shares: Vec<(&str, &str)> = shares
            .iter()
            .map(|(id, share)| (id.as_str(), share.as_str()))
            .collect();
        let who = self.who(client);
        let ticket = self.rig.sync(who.clone(), generation, &shares);
        self.syncs.insert(ticket, (who.id, generation));
        self.tickets.insert(ticket);
        self.processes[client].waits = Some(ticket);
    }

    /// Checks the new responses against the invariants.
    fn hear(&mut self) {
        let responses: Vec<Response> = self.rig.answered().cloned().collect();
        for answer in responses {
            let (Response::Join(ticket, _) | Response::Sync(ticket, _)) = &answer;
            if !self.seen.insert(*ticket) {
                continue;
            }
            let waiting = self.processes.iter().position(|p| p.waits == Some(*ticket));
            match answer {
                Response::Join(_, Ok(joined)) => {
                    let reported = (joined.protocol.clone(), joined.protocol_type.clone());
                    let before = self
                        .generations
                        .entry(joined.generation)
                        .or_insert(reported.clone());
                    assert_eq!(*before, reported, "a generation has one protocol");
                    let names: Vec<Arc<str>> =
                        joined.members.iter().map(|m| m.id.clone()).collect();
                    if !names.is_empty() {
                        assert!(names.contains(&joined.member));
                        assert!(names.len() <= MEMBERS_MAX);
                        let leaders = self.leaders.entry(joined.generation).or_default();
                        leaders.insert(joined.member.clone());
                        assert_eq!(leaders.len(), 1, "one leader for each generation");
                    }
                    if let Some(client) = waiting {
                        let process = &mut self.processes[client];
                        process.id = Some(joined.member.clone());
                        process.generation = joined.generation;
                        process.leads = (!names.is_empty()).then_some(names);
                    }
                }
                Response::Join(_, Err(refused)) => {
                    if let Some(client) = waiting {
                        self.processes[client].id = match refused.error {
                            GroupError::MemberIdRequired => Some(refused.member),
                            GroupError::UnknownMember | GroupError::FencedInstance => None,
                            _ => self.processes[client].id.clone(),
                        };
                    }
                }
                Response::Sync(ticket, Ok(synced)) => {
                    let (id, generation) = &self.syncs[&ticket];
                    let reported = (synced.protocol.clone(), synced.protocol_type.clone());
                    assert_eq!(self.generations.get(generation), Some(&reported));
                    // A static member inherits the assignment of its previous instance, whose id
                    // has the same prefix.
                    let share = String::from_utf8(synced.assignment.to_vec()).expect("text");
                    let client = id.split('-').next().expect("a client");
                    let own = share.starts_with(&format!("{client}-"))
                        && share.ends_with(&format!("@{generation}"));
                    assert!(share.is_empty() || own, "{id} in {generation} got {share}");
                }
                Response::Sync(_, Err(_)) => {}
            }
            if let Some(client) = waiting {
                self.processes[client].waits = None;
            }
        }
    }

    fn check_bounds(&self) {
        if let Some(group) = self.rig.groups.describe(GROUP) {
            assert!(group.members.len() <= MEMBERS_MAX);
            let instances = group.members.iter().filter_map(|m| m.instance.clone());
            let instances: Vec<Arc<str>> = instances.collect();
            let names: BTreeSet<_> = instances.iter().collect();
            assert_eq!(names.len(), instances.len(), "an instance is one member");
        }
        self.rig.groups.check_invariants();
    }

    /// Once all members stop, every request must get a response and the group must expire.
    fn end(&mut self) {
        self.rig
            .advance(3 * limits::NEW_MEMBER_JOIN_MS + limits::EMPTY_GROUP_KEPT_MS);
        self.hear();
        let open: Vec<_> = self.tickets.difference(&self.seen).collect();
        assert!(open.is_empty(), "not answered: {open:?}");
        assert_eq!(self.rig.groups.list(), []);
        self.rig.groups.check_invariants();
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn a_group_keeps_its_promises_whatever_its_members_do(
        ops in prop::collection::vec(op(), 1..120),
    ) {
        let mut play = Play::new();
        for op in &ops {
            play.apply(op);
            play.hear();
            play.check_bounds();
        }
        play.end();
    }
}
