//! What this relay knows about its place among the relays of one store: its own configuration, its
//! proposals, and the last roster. It does no I/O; `review` does that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use outbox_core::fleet::{Amendment, Declared, Peer, Proposals, RelayConfig, Roster};
use outbox_core::{AlertKind, Broker};
use tokio::sync::Notify;
use uuid::Uuid;

use crate::alerts::Alerts;
use crate::brokers::set::Brokers;
use crate::logger;

/// The cause of the `stopped` alert for a change that needs an operator.
pub(crate) const SETTINGS: &str = "settings";

/// It outlives the wakes of a store. A store without [`outbox_core::Admin::fleet`] leaves it empty,
/// and the relay then leads whatever it has a broker for.
pub(crate) struct Membership {
    process: Uuid,
    state: Mutex<State>,
    /// Held by a review or a reload, so that a lead never sees half of one.
    pub turn: tokio::sync::Mutex<()>,
    /// Asks for a review.
    pub asked: Notify,
}

#[derive(Default)]
struct State {
    /// Without its proposals, and without what `meeting` adds.
    config: Option<RelayConfig>,
    /// The brokers that `config` describes.
    brokers: Brokers,
    proposals: Proposals,
    roster: Option<Arc<Roster>>,
    meeting: Option<Arc<Meeting>>,
    /// How each destination differed when that was last logged.
    logged: BTreeMap<String, String>,
}

/// What a relay with many stores has learned in its anchors. They show within seconds who is alive,
/// and an ordinary store only within minutes.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Meeting {
    pub anchors: Vec<String>,
    /// The live relays, with their configurations for an anchor.
    pub relays: BTreeMap<String, Option<RelayConfig>>,
    /// One of this relay's brokers is failing.
    pub is_failing: bool,
}

impl Membership {
    pub fn new(process: Uuid) -> Self {
        Self {
            process,
            state: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
            asked: Notify::new(),
        }
    }

    /// Sets this relay's configuration. Unless it is the one that it had, that is a new start.
    pub fn configure(&self, mut config: RelayConfig, brokers: Brokers) {
        config.process = self.process;
        // A relay with many stores computes a new destination's start again for each wake.
        let compared = |config: &RelayConfig| {
            let mut config = config.clone();
            let all = config.destinations.values_mut();
            all.for_each(|one| one.destination.start = Default::default());
            config
        };
        let mut state = self.lock();
        if state.config.as_ref().map(compared) != Some(compared(&config)) {
            state.proposals = Proposals::default();
        }
        (state.config, state.brokers) = (Some(config), brokers);
    }

    /// Makes the relay propose its settings again, as a reload does even with the same file. Returns
    /// what [`Membership::restore`] needs.
    pub fn restart(&self) -> (Option<RelayConfig>, Brokers, Proposals) {
        let mut state = self.lock();
        let proposals = std::mem::take(&mut state.proposals);
        (state.config.clone(), state.brokers.clone(), proposals)
    }

    /// Undoes a reload that has failed.
    pub fn restore(&self, before: (Option<RelayConfig>, Brokers, Proposals)) {
        let state = &mut *self.lock();
        (state.config, state.brokers, state.proposals) = before;
    }

    /// Follows [`crate::BrokerSet::replace`]. The relay does not know where such a broker sends, so
    /// its caller is responsible for the declaration.
    pub fn use_brokers(&self, brokers: Brokers) {
        let state = &mut *self.lock();
        let Some(config) = &mut state.config else {
            return;
        };
        config.destinations.retain(
            |name, _| match (state.brokers.get(name), brokers.get(name)) {
                (Some(old), Some(new)) => Arc::ptr_eq(old, new),
                (old, new) => old.is_none() && new.is_none(),
            },
        );
        let others = brokers
            .keys()
            .filter(|name| !config.destinations.contains_key(*name));
        config.unchecked = others.cloned().collect();
        state.brokers = brokers;
    }

    pub fn meet(&self, meeting: Arc<Meeting>) {
        self.lock().meeting = Some(meeting);
    }

    /// Returns the configuration to publish; `None` before the store was first opened.
    pub fn config(&self) -> Option<RelayConfig> {
        let state = self.lock();
        let mut config = state.config.clone()?;
        for (name, settings) in &mut config.destinations {
            settings.proposal = state.proposals.of(name);
        }
        if let Some(meeting) = &state.meeting {
            config.anchors.clone_from(&meeting.anchors);
            config.is_failing = meeting.is_failing;
        }
        Some(config)
    }

    /// Returns the broker that this relay's settings for `destination` describe.
    pub fn broker(&self, destination: &str) -> Option<Arc<dyn Broker>> {
        self.lock().brokers.get(destination).cloned()
    }

    pub fn roster(&self) -> Option<Arc<Roster>> {
        self.lock().roster.clone()
    }

    /// Keeps `roster`, corrected by the meeting. `store` is the store's name.
    pub fn see(&self, mut roster: Roster, store: Option<&str>) -> Arc<Roster> {
        let mut state = self.lock();
        if let Some((meeting, store)) = state.meeting.as_ref().zip(store) {
            roster.relays.retain_mut(
                |peer| match (meeting.relays.get(&peer.name), &peer.config) {
                    // It visits this store, and has not opened it yet.
                    (Some(config), None) => {
                        peer.config.clone_from(config);
                        peer.config
                            .iter_mut()
                            .for_each(|config| config.set_store(store));
                        true
                    }
                    (None, Some(config)) => {
                        let would_be_met =
                            config.anchors.iter().any(|a| meeting.anchors.contains(a));
                        peer.beat_at.is_some() || !would_be_met
                    }
                    _ => true,
                },
            );
            // Only a store's owner visits it often, and the next owner may not have been here yet.
            for (name, config) in &meeting.relays {
                if roster.relay(name).is_none() {
                    let mut config = config.clone();
                    config.iter_mut().for_each(|config| config.set_store(store));
                    let (name, beat_at) = (name.clone(), None);
                    roster.relays.push(Peer {
                        name,
                        config,
                        beat_at,
                    });
                }
            }
        }
        state.roster.insert(Arc::new(roster)).clone()
    }

    /// Returns what this relay is to write, by the last roster.
    pub fn plan(&self, lease_ttl: Duration) -> Vec<Amendment> {
        let state = &mut *self.lock();
        let Some((config, roster)) = state.config.as_ref().zip(state.roster.as_ref()) else {
            return Vec::new();
        };
        state.proposals.repairs = state.meeting.is_some();
        state.proposals.plan(config, roster, lease_ttl)
    }

    /// Runs `change` on the proposals.
    pub fn proposals<T>(&self, change: impl FnOnce(&mut Proposals) -> T) -> T {
        change(&mut self.lock().proposals)
    }

    /// Returns the destinations whose skipped messages this relay has yet to count.
    pub fn uncounted<'r>(&self, roster: &'r Roster) -> Vec<&'r Declared> {
        let state = self.lock();
        let Some(config) = state
            .config
            .as_ref()
            .filter(|_| !state.proposals.is_denied())
        else {
            return Vec::new();
        };
        let is_own = |declared: &&Declared| {
            let own = config.destinations.get(&declared.destination.name);
            let patterns = own.map_or(&[][..], |own| &own.destination.patterns);
            let mut skipped = declared.skipped().iter();
            skipped.any(|one| !one.is_final && patterns.contains(&one.pattern))
        };
        roster.destinations.iter().filter(is_own).collect()
    }

    /// Returns why this relay must not lead `destination`, by the last roster.
    pub fn mismatch(&self, destination: &str) -> Option<String> {
        let state = self.lock();
        let settings = state.config.as_ref()?.destinations.get(destination)?;
        let mismatches = state
            .roster
            .as_ref()?
            .declared(destination)?
            .mismatches(settings);
        (!mismatches.is_empty()).then(|| mismatches.join("; "))
    }

    pub fn may_lead(&self, destination: &str) -> bool {
        self.mismatch(destination).is_none()
    }

    /// Returns the relays that can lead none of `destinations`, by the last roster.
    pub fn bystanders(&self, destinations: &[String]) -> BTreeSet<String> {
        let Some(roster) = self.roster() else {
            return BTreeSet::new();
        };
        let declared: Vec<_> = destinations
            .iter()
            .filter_map(|d| roster.declared(d))
            .collect();
        let idle = roster.relays.iter().filter(|peer| {
            let is_admitted = declared.iter().any(|d| d.admits(peer.config.as_ref()));
            !is_admitted && !declared.is_empty()
        });
        idle.map(|peer| peer.name.clone()).collect()
    }

    /// Logs each destination whose declaration has begun or ceased to differ from this relay's
    /// settings.
    pub fn log(&self) {
        let state = &mut *self.lock();
        let Some((config, roster)) = state.config.as_ref().zip(state.roster.as_ref()) else {
            return;
        };
        for (destination, settings) in &config.destinations {
            let Some(declared) = roster.declared(destination) else {
                continue;
            };
            let differences = declared.differences(settings, config.retention).join("; ");
            let before = state
                .logged
                .insert(destination.clone(), differences.clone());
            if before.unwrap_or_default() == differences {
                continue;
            }
            let is_open = state.proposals.of(destination).is_some_and(|p| p.is_open);
            let next = match is_open {
                true => "Its settings apply when no relay with the declared ones is left",
                false => "Hint: see `outbox status`",
            };
            match (
                differences.is_empty(),
                declared.mismatches(settings).is_empty(),
            ) {
                (true, _) => tracing::info!(
                    target: logger::DECLARE,
                    destination,
                    "the declaration now has this relay's settings"
                ),
                (_, true) => tracing::warn!(
                    target: logger::DECLARE,
                    destination,
                    differences,
                    "this relay's configuration differs from the declaration, which it follows. {next}"
                ),
                (_, false) => tracing::warn!(
                    target: logger::DECLARE,
                    destination,
                    differences,
                    "this relay's configuration differs from the declaration, so it stands by. {next}"
                ),
            }
        }
    }

    /// Alerts on the proposals that need an operator, and resolves the others' alerts.
    pub fn alert(&self, alerts: &Alerts, instance: &str) {
        let mut stuck = BTreeMap::new();
        let state = self.lock();
        for (config, roster) in state.config.iter().zip(&state.roster) {
            for (name, settings) in &config.destinations {
                let Some(obstacle) = state.proposals.of(name).and_then(|p| p.obstacle) else {
                    continue;
                };
                let change = roster
                    .declared(name)
                    .map_or("it is not declared".to_owned(), |d| {
                        d.differences(settings, config.retention).join("; ")
                    });
                let text = format!(
                    "the settings of relay {instance} for destination {name:?} ({change}) do not \
                     apply, because {obstacle}. Hint: if they are wrong, correct them. To \
                     apply them anyway, run `outbox destination apply {name} --relay {instance}`"
                );
                stuck.insert(name.clone(), text);
            }
        }
        drop(state);
        alerts.resolve_where(|id| {
            let name = id.subject.as_ref().filter(|_| id.cause() == SETTINGS)?;
            let is_own = alerts.about(SETTINGS).is_firing(id.kind, Some(name));
            (is_own && !stuck.contains_key(name))
                .then(|| format!("relay {instance} no longer waits to change destination {name:?}"))
        });
        for (name, text) in stuck {
            (alerts.about(SETTINGS)).fire(AlertKind::Stopped, Some(&name), || text);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // Plain data: a panic elsewhere leaves nothing half-done in it.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
