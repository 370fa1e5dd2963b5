//! Which relays are alive, and which of them owns a store.
//!
//! Every relay visits the same few *anchor* stores often, and reads the others' records there.
//! Rendezvous hashing then ranks the relays for each store. Relays that disagree may both serve a
//! store for a while. Its leases keep that safe.
//!
//! Only relays of one [group](outbox_core::fleet::RelayConfig::group) divide the stores. During a
//! deploy, the old relays therefore serve all of them, and so do the new ones.
//!
//! After a relay stops, another one delivers within about 3 s. If a running relay lacks a store or
//! cannot reach its server, the takeover needs at most 7 visit intervals with two relays, and 11
//! with three. Skipped visits add up to 10 intervals to that, and to the time until `outbox status`
//! notices that all relays have crashed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use outbox_core::fleet::{RelayConfig, Roster};
use outbox_core::{Visit, Visited, Visitor};
use tokio::time::{Instant, sleep_until};

use super::set::{StoreHandle, lock};
use super::shared::Shared;
use crate::leadership::membership::Meeting;
use crate::monitoring::telemetry;
use crate::runtime::signal::Signal;
use crate::runtime::timeout::bounded_by;

/// Two, so that relays still meet when one cannot reach an anchor or does not have it yet.
const ANCHORS: usize = 2;

/// The most visits of one round, including those that fail.
const TRIES_MAX: usize = 6;

/// The shortest timeout of an anchor's visit, however short the lease TTL is.
const TIMEOUT_MIN: Duration = Duration::from_secs(2);

pub(super) struct Members {
    me: String,
    /// The live relays of this one's group.
    live: Mutex<Arc<BTreeSet<String>>>,
    meeting: Mutex<Option<Arc<Meeting>>>,
    /// Raised when the live relays are first known, and when they change.
    pub changed: Signal,
}

impl Members {
    pub fn new(me: &str) -> Self {
        Self {
            me: me.to_owned(),
            live: Mutex::new(Arc::new([me.to_owned()].into())),
            meeting: Mutex::default(),
            changed: Signal::default(),
        }
    }

    /// Returns the relays that come before this one for `store`. It is the owner if there is none.
    pub fn before_me(&self, store: &str) -> Vec<String> {
        let (live, own) = (self.live(), (weight(store, &self.me), &self.me));
        let before = live
            .iter()
            .filter(|relay| (weight(store, relay), *relay) > own);
        before.cloned().collect()
    }

    /// Returns the record of the relay that serves `store`, unless that is this one.
    pub fn serving<'a>(&self, store: &str, visit: &'a Visit) -> Option<&'a Visitor> {
        let (before_me, visitors) = (self.before_me(store), visit.visitors.iter());
        let before = visitors.filter(|visitor| before_me.contains(&visitor.instance));
        before.max_by_key(|visitor| (weight(store, &visitor.instance), &visitor.instance))
    }

    /// Returns whether another relay of the group delivers in this one's place, or may be about to.
    fn may_have_stand_in(&self, store: &str, visit: &Visit) -> bool {
        let live = self.live();
        let may_be_taken = |found: &Visited| match &found.owner {
            Some(leader) => *leader != self.me && live.contains(leader),
            // A relay opens the store before it claims the leases.
            None => found.has_work && live.len() > 1,
        };
        visit.destinations.iter().any(may_be_taken) && self.serving(store, visit).is_none()
    }

    /// Returns what the anchors last showed; `None` in a single run, which visits none.
    pub fn meeting(&self) -> Option<Arc<Meeting>> {
        lock(&self.meeting).clone()
    }

    /// Returns whether every live relay is of this one's group.
    pub fn has_one_group(&self) -> bool {
        self.meeting()
            .is_none_or(|all| all.relays.len() == self.live().len())
    }

    /// Records the live relays.
    fn meet(&self, meeting: Meeting) {
        let group = |name: &str| Some(meeting.relays.get(name)?.as_ref()?.group());
        let own = group(&self.me);
        let is_alike = |name: &&String| group(name).zip(own.as_ref()).is_none_or(|(a, b)| a == *b);
        let live: BTreeSet<_> = meeting.relays.keys().filter(is_alike).cloned().collect();
        let is_same = |old: Arc<Meeting>| old.relays.keys().eq(meeting.relays.keys());
        let has_changed = !self.meeting().is_some_and(is_same) || live != *self.live();
        *lock(&self.meeting) = Some(Arc::new(meeting));
        if has_changed {
            tracing::info!(relays = ?live, "dividing the stores");
            *lock(&self.live) = Arc::new(live);
            self.changed.raise();
        }
    }

    fn live(&self) -> Arc<BTreeSet<String>> {
        lock(&self.live).clone()
    }
}

/// Hashes a store and a relay. Relays of different releases must agree, so this never changes.
pub(super) fn weight(store: &str, relay: &str) -> u64 {
    // FNV-1a, then the finalizer of SplitMix64.
    let bytes = store.bytes().chain([0]).chain(relay.bytes());
    let mut hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

/// Keeps [`Members`] current.
#[derive(Default)]
pub(super) struct Anchors {
    current: Vec<Arc<StoreHandle>>,
    /// Stores that have failed as anchors, and when they may be tried again.
    resting: BTreeMap<Arc<str>, Instant>,
    /// Until then no relay is dropped, because it may not have moved to the new anchors yet.
    grace_until: Option<Instant>,
}

impl Anchors {
    /// Visits the anchors until it is dropped.
    pub async fn run(&mut self, shared: &Shared) {
        loop {
            let next = Instant::now() + shared.options.lease_ttl / 3;
            self.round(shared).await;
            sleep_until(next).await;
        }
    }

    async fn round(&mut self, shared: &Shared) {
        let (members, ttl) = (&shared.members, shared.options.lease_ttl);
        let (mut live, mut anchors) = (BTreeMap::from([(members.me.clone(), None)]), Vec::new());
        let is_failing = shared.scope.alerts.has_broker_outage();
        for store in self.candidates(shared) {
            let timeout = TIMEOUT_MIN.max(ttl / 2);
            match shared.visit_now(&store, shared.validity(), timeout).await {
                Ok(visit) => {
                    for Visitor { instance, .. } in visit.visitors.iter().filter(|v| v.age < ttl) {
                        let peer = visit.roster.as_ref().and_then(|all| all.relay(instance));
                        let known = live.entry(instance.clone()).or_default();
                        *known = known.take().or(peer.and_then(|peer| peer.config.clone()));
                    }
                    // The stand-in takes this visit for a request to hand the store over.
                    if members.may_have_stand_in(&store.name, &visit) {
                        store.nudge.notify_one();
                    }
                    anchors.push((store, visit.roster));
                }
                Err(error) => {
                    tracing::debug!(store = &*store.name, %error, "failed to visit an anchor");
                    store.nudge.notify_one();
                    let until = Instant::now() + ttl * 3;
                    self.resting.insert(store.name.clone(), until);
                }
            }
            if anchors.len() == ANCHORS {
                break;
            }
        }
        let is_kept = |old: &Arc<StoreHandle>| anchors.iter().any(|(new, _)| new.name == old.name);
        if !self.current.iter().any(is_kept) {
            self.grace_until = Some(Instant::now() + ttl);
        }
        self.current = anchors.iter().map(|(store, _)| store.clone()).collect();
        if let Some(before) = members
            .meeting()
            .filter(|_| self.grace_until > Some(Instant::now()))
        {
            for (name, config) in &before.relays {
                live.entry(name.clone()).or_insert_with(|| config.clone());
            }
        }
        let mut meeting = Meeting {
            anchors: self
                .current
                .iter()
                .map(|store| store.name.to_string())
                .collect(),
            relays: live,
            is_failing,
        };
        for (store, roster) in &anchors {
            if let Some(own) = introduce(shared, (store, roster.as_ref()), &meeting).await {
                meeting.relays.insert(members.me.clone(), Some(own));
            }
        }
        metrics::gauge!(telemetry::RELAYS).set(meeting.relays.len() as f64);
        let is_first = meeting.relays.keys().next() == Some(&members.me);
        shared.scope.health.set_coordinator(is_first);
        members.meet(meeting);
    }

    fn candidates(&mut self, shared: &Shared) -> Vec<Arc<StoreHandle>> {
        self.resting.retain(|_, until| *until > Instant::now());
        let mut stores = shared.stores.handles();
        stores.retain(|store| {
            let is_failing = store.shown().is_failing;
            !is_failing && !store.server.is_down() && !self.resting.contains_key(&store.name)
        });
        stores.sort_by_cached_key(|store| weight(&store.name, ""));
        stores.truncate(TRIES_MAX);
        stores
    }

    /// Withdraws this relay's records, so that the others take its stores at once. Returns whether
    /// it was the last of its group, and so now owns every store.
    pub async fn leave(&self, shared: &Shared) -> bool {
        let (members, ttl) = (&shared.members, shared.options.lease_ttl);
        let mut others = (*members.live()).clone();
        others.remove(&members.me);
        let mut present = BTreeSet::new();
        for store in &self.current {
            match shared.visit_now(store, Duration::ZERO, TIMEOUT_MIN).await {
                Ok(visit) => {
                    let recent = visit.visitors.into_iter().filter(|v| v.age < ttl);
                    present.extend(recent.map(|visitor| visitor.instance));
                }
                // The record expires instead.
                Err(_) => present.extend(others.iter().cloned()),
            }
        }
        let is_last = others.is_disjoint(&present);
        if is_last {
            *lock(&members.live) = Arc::new([members.me.clone()].into());
            members.changed.raise();
        }
        is_last
    }
}

/// Publishes this relay's configuration in an anchor, unless its `roster` shows it. Only an open
/// store can take that. Returns the configuration, or `None` if the store keeps none.
async fn introduce(
    shared: &Shared,
    (store, roster): (&StoreHandle, Option<&Roster>),
    meeting: &Meeting,
) -> Option<RelayConfig> {
    let (instance, membership) = (&shared.options.instance, &store.membership);
    let shown = roster?.relay(instance).and_then(|own| own.config.as_ref());
    let current = || {
        let mut config = membership.config()?;
        (config.anchors, config.is_failing) = (meeting.anchors.clone(), meeting.is_failing);
        Some(config)
    };
    let summary = |config: &RelayConfig| (config.group(), config.anchors.clone());
    if shown.is_some() && shown.map(summary) == current().as_ref().map(summary) {
        return current();
    }
    let announced = async {
        let relay = shared.relay(store, store.source.open().await?);
        if membership.config().is_none() {
            relay.configure(&relay.store_options.destinations, relay.brokers.current());
        }
        let (admin, config) = (relay.store.admin_port(), current().unwrap_or_default());
        let announced = match admin.as_deref().and_then(|admin| admin.fleet()) {
            Some(fleet) => fleet.announce(instance, &config).await,
            None => Ok(()),
        };
        relay.store.close().await;
        announced
    };
    if let Err(error) = bounded_by(TIMEOUT_MIN, "announce", announced).await {
        tracing::debug!(store = &*store.name, %error, "failed to publish the configuration");
    }
    current()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owned(me: &str, relays: &[&str]) -> BTreeSet<usize> {
        let members = Members::new(me);
        *lock(&members.live) = Arc::new(relays.iter().map(|r| (*r).to_owned()).collect());
        let is_mine = |n: &usize| members.before_me(&format!("tenant_{n}")).is_empty();
        (0..3_000).filter(is_mine).collect()
    }

    #[test]
    fn each_store_has_one_owner_and_only_the_stores_of_a_lost_relay_move() {
        let all = ["relay-0", "relay-1", "relay-2"];
        let shares = all.map(|me| owned(me, &all));
        assert!(shares.iter().all(|s| (900..1_100).contains(&s.len())));
        assert_eq!(
            shares.iter().flatten().collect::<BTreeSet<_>>().len(),
            3_000
        );
        assert_eq!(shares.iter().flatten().count(), 3_000);
        assert!(owned("relay-0", &all[..2]).is_superset(&shares[0]));
    }
}
