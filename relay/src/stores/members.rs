//! Which relays are alive, and which of them owns a store.
//!
//! Every relay visits the same few *anchor* stores often, and reads the others' records there.
//! Rendezvous hashing then ranks the relays for each store. Relays that disagree may both serve a
//! store for a while. Its leases keep that safe.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::set::{StoreHandle, lock};
use super::shared::Shared;
use crate::monitoring::telemetry;
use crate::runtime::signal::Signal;

/// Two, so that relays still meet when one cannot reach an anchor or does not have it yet.
const ANCHORS: usize = 2;

/// The most visits of one round, including those that fail.
const TRIES_MAX: usize = 6;

/// The shortest timeout of an anchor's visit, however short the lease TTL is.
const TIMEOUT_MIN: Duration = Duration::from_secs(2);

pub(super) struct Members {
    me: String,
    live: Mutex<Arc<BTreeSet<String>>>,
    /// Raised when `live` is first known, and when it changes.
    pub changed: Signal,
}

impl Members {
    pub fn new(me: &str) -> Self {
        Self {
            me: me.to_owned(),
            live: Mutex::new(Arc::new([me.to_owned()].into())),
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
        let (mut live, mut anchors) = (BTreeSet::from([members.me.clone()]), Vec::new());
        for store in self.candidates(shared) {
            let timeout = TIMEOUT_MIN.max(ttl / 2);
            match shared.visit_now(&store, shared.validity(), timeout).await {
                Ok(visit) => {
                    let recent = visit.visitors.into_iter().filter(|v| v.age < ttl);
                    live.extend(recent.map(|visitor| visitor.instance));
                    anchors.push(store);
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
        let is_kept = |old: &Arc<StoreHandle>| anchors.iter().any(|new| new.name == old.name);
        if !self.current.iter().any(is_kept) {
            self.grace_until = Some(Instant::now() + ttl);
        }
        self.current = anchors;
        let before = members.live();
        if self.grace_until > Some(Instant::now()) {
            live.extend(before.iter().cloned());
        }
        metrics::gauge!(telemetry::RELAYS).set(live.len() as f64);
        shared
            .scope
            .health
            .set_coordinator(live.first() == Some(&members.me));
        if live != *before || members.changed.count() == 0 {
            tracing::info!(relays = ?live, "dividing the stores");
            *lock(&members.live) = Arc::new(live);
            members.changed.raise();
        }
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

    /// Withdraws this relay's records, so that the others take its stores at once.
    pub async fn leave(&self, shared: &Shared) {
        for store in &self.current {
            // After a failure the record expires instead.
            shared
                .visit_now(store, Duration::ZERO, TIMEOUT_MIN)
                .await
                .ok();
        }
    }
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
