//! When a relay changes a declaration.
//!
//! A relay that starts alone declares what it likes. Beside others it only adds, and the rest of
//! its settings is a *proposal*. That applies once no live relay relies on what it replaces.

use std::collections::BTreeMap;
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};

use super::{Amendment, Declared, Peer, Proposal, RelayConfig, Roster, Settings, Shape};
use crate::delivery::Start;
use crate::health::age;

/// A proposal expires this long after its relay's start, so that a forgotten laptop does not win
/// when the real relays restart. Each new replica of a slow deploy proposes again.
const EXPIRES_AFTER: Duration = Duration::from_secs(600);

/// The wait of a proposal that under half as many relays share as it replaces. It is more likely a
/// stray's than a deploy's, and the others may only be restarting.
const MINORITY_WAIT: Duration = Duration::from_secs(60);

/// Addresses count as one broker if their relays start within this time of an upgrade.
const UPGRADE_TIME: TimeDelta = TimeDelta::minutes(10);

const REMOVED: &str = "an operator has removed it, and it would send every retained message again";
const FOREIGN: &str = "it shares no topic with the declaration, so it may be another service's, \
                       which needs a destination name of its own";
const EXPIRED: &str = "relays with the declared settings were still running after 10 minutes";
const CONTESTED: &str = "as many relays want other settings";
const UNREACHABLE: &str =
    "the broker that it would move to has failed its check, and must pass it first";
const DENIED: &str = "its login may not declare destinations";

/// What one relay still wants of one store. The default is a relay that has just started.
#[derive(Debug, Default)]
pub struct Proposals {
    /// A destination without an entry is [`State::Starting`].
    states: BTreeMap<String, State>,
    is_denied: bool,
    /// Set for one of many stores, which can be restored or created again under a running relay.
    /// The relay then declares again what no live relay has changed.
    pub repairs: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum State {
    /// It has not compared the destination since its start or reload.
    #[default]
    Starting,
    Waiting(Wait),
    /// It needs an operator, for this reason.
    Stuck(&'static str),
    /// The declaration has its settings.
    Applied,
    /// It had until this time, and no known relay relies on the change. Either the store was
    /// restored, or this relay has yet to meet the one that made the change.
    Unexplained(DateTime<Utc>),
    /// It had, and has changed since. A running relay never changes it back.
    Outdated,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Wait {
    began: DateTime<Utc>,
    /// The last sign of a relay that relies on the declaration. `None` after an outage.
    relied_on_at: Option<DateTime<Utc>>,
    /// The most such relays at one time.
    replaces: usize,
    is_contested: bool,
    /// It is due, and the new broker has failed its check.
    is_unreachable: bool,
}

impl Proposals {
    /// Returns what the relay is to write now. Call it again with a roster from after the write,
    /// until it returns nothing. A proposal waits for `lease_ttl` after the last relay that it
    /// replaces, because that one may only be restarting.
    pub fn plan(
        &mut self,
        own: &RelayConfig,
        roster: &Roster,
        lease_ttl: Duration,
    ) -> Vec<Amendment> {
        let mut amendments = Vec::new();
        for (name, settings) in &own.destinations {
            let others = roster.others(own).filter(|peer| peer.has(name));
            let case = Case {
                own,
                settings,
                roster,
                others: others.collect(),
                repairs: self.repairs,
                may_write: !self.is_denied,
            };
            let state = self.states.entry(name.clone()).or_default();
            amendments.extend(match roster.declared(name) {
                Some(declared) => case.change(declared, state, lease_ttl),
                None => case.create(state),
            });
        }
        amendments
    }

    /// Records that the store could not be read. Other relays may have been silent for that reason.
    pub fn interrupt(&mut self) {
        for state in self.states.values_mut() {
            if let State::Waiting(wait) = state {
                wait.relied_on_at = None;
            }
        }
    }

    /// Records that the proposal for `destination` is due, but was not written, because its broker
    /// has failed its check. It is planned again.
    pub fn postpone(&mut self, destination: &str) {
        if let Some(State::Waiting(wait)) = self.states.get_mut(destination) {
            wait.is_unreachable = true;
        }
    }

    /// Records that this relay's login may not write declarations. Nothing more is planned.
    pub fn deny(&mut self) {
        self.is_denied = true;
    }

    /// Returns whether [`Proposals::deny`] was called.
    pub fn is_denied(&self) -> bool {
        self.is_denied
    }

    /// Returns whether a proposal or a repair can still apply by itself.
    pub fn is_waiting(&self) -> bool {
        use State::{Starting, Unexplained, Waiting};
        (self.states.values()).any(|state| matches!(state, Waiting(_) | Starting | Unexplained(_)))
    }

    /// Returns the proposal for `destination`, if there is one.
    pub fn of(&self, destination: &str) -> Option<Proposal> {
        let (is_open, obstacle) = match *self.states.get(destination)? {
            State::Waiting(wait) if wait.is_unreachable => (true, Some(UNREACHABLE)),
            State::Waiting(wait) => (true, wait.is_contested.then_some(CONTESTED)),
            State::Stuck(reason) => (false, Some(reason)),
            _ => return None,
        };
        let obstacle = obstacle.map(str::to_owned);
        Some(Proposal { is_open, obstacle })
    }
}

/// One destination of one relay.
struct Case<'a> {
    own: &'a RelayConfig,
    settings: &'a Settings,
    roster: &'a Roster,
    /// The other live relays that have it, or may have it.
    others: Vec<&'a Peer>,
    repairs: bool,
    may_write: bool,
}

impl Case<'_> {
    fn create(&self, state: &mut State) -> Option<Amendment> {
        if matches!(state, State::Stuck(_)) {
            return None;
        }
        let destination = &self.settings.destination;
        // The relays that lack it may be the new ones, and this one from before its removal.
        let is_lacking =
            |peer: &Peer| !(peer.config.as_ref()).is_some_and(|c| c.has(&destination.name));
        let returns = self.roster.removed.contains(&destination.name)
            && destination.start == Start::Beginning
            && self.roster.others(self.own).any(is_lacking);
        *state = match *state {
            state if state != State::Starting && !self.repairs => State::Outdated,
            _ if returns => State::Stuck(REMOVED),
            _ if !self.may_write => State::Stuck(DENIED),
            _ => return Some(self.replace(None)),
        };
        None
    }

    fn change(&self, declared: &Declared, state: &mut State, ttl: Duration) -> Option<Amendment> {
        let differs = !(declared.differences(self.settings, self.own.retention)).is_empty();
        if differs && *state == State::Applied {
            *state = State::Unexplained(self.roster.now);
        }
        if differs && let State::Unexplained(since) = *state {
            if !self.repairs || self.relying(declared).next().is_some() {
                *state = State::Outdated;
            } else if age(since, self.roster.now) >= ttl {
                *state = State::Starting;
            }
        }
        if self.may_write {
            let amendment = match *state {
                State::Starting if differs && self.is_alone() => Some(self.replace(Some(declared))),
                State::Starting | State::Unexplained(_) => {
                    self.record(declared).or_else(|| self.add(declared))
                }
                _ => self.record(declared),
            };
            if amendment.is_some() {
                return amendment;
            }
        }
        *state = match *state {
            _ if !differs => State::Applied,
            State::Starting | State::Waiting(_) if !self.may_write => State::Stuck(DENIED),
            State::Starting if !declared.shares_a_topic(self.settings) => State::Stuck(FOREIGN),
            State::Starting => State::Waiting(Wait {
                began: self.roster.now,
                relied_on_at: None,
                replaces: 0,
                is_contested: false,
                is_unreachable: false,
            }),
            State::Waiting(wait)
                if age(wait.began, self.roster.now) >= EXPIRES_AFTER && !wait.is_unreachable =>
            {
                State::Stuck(EXPIRED)
            }
            state => state,
        };
        let State::Waiting(wait) = state else {
            return None;
        };
        (self.is_due(declared, wait, ttl)).then(|| self.replace(Some(declared)))
    }

    /// Returns whether all other relays with this destination have just started with equal
    /// settings, as after a deploy that stops every old relay first.
    fn is_alone(&self) -> bool {
        self.others.iter().all(|peer| {
            self.settings_of(peer).is_some_and(|theirs| {
                (&theirs.shape, &theirs.proposal) == (&self.settings.shape, &None)
                    && theirs
                        .destination
                        .changes(&self.settings.destination)
                        .is_empty()
            }) && peer.config.as_ref().map(|config| config.retention) == Some(self.own.retention)
        })
    }

    fn replace(&self, declared: Option<&Declared>) -> Amendment {
        let now = self.roster.now;
        let mut amendment = Amendment::replacing(declared, self.settings, self.own.retention, now);
        if declared.is_some_and(|declared| declared.terms.is_none() && declared.was_led) {
            amendment.terms.upgrade_until = Some(now + UPGRADE_TIME);
        }
        amendment
    }

    /// Records what the declaration does not say yet, or says of no live relay any more. That takes
    /// nothing from any relay.
    fn record(&self, declared: &Declared) -> Option<Amendment> {
        let Some(terms) = &declared.terms else {
            return self.record_shape(declared);
        };
        if !declared.mismatches(self.settings).is_empty() {
            return None;
        }
        let mut amendment = Amendment::of(declared, self.roster.now);
        let keeps_more = |peer: &&Peer| {
            let both = |config: &RelayConfig| config.retention.zip(self.own.retention);
            (peer.config.as_ref())
                .is_none_or(|c| both(c).is_some_and(|(a, own)| own.longest(a) != own))
        };
        if terms.retention.is_none() && !self.others.iter().any(keeps_more) {
            amendment.terms.retention = self.own.retention;
        }
        // Operators are shown the URL with its login and its tuning.
        let shown = &declared.destination.broker;
        let has_shown = |p: &&Peer| {
            self.settings_of(p)
                .is_none_or(|s| s.destination.broker == *shown)
        };
        if !self.others.iter().any(has_shown) {
            (amendment.destination.broker).clone_from(&self.settings.destination.broker);
        }
        (amendment != Amendment::of(declared, self.roster.now)).then_some(amendment)
    }

    /// Gives terms to a declaration that has none. A relay that already leads it decides them.
    fn record_shape(&self, declared: &Declared) -> Option<Amendment> {
        let known = self.others.iter().filter_map(|peer| self.settings_of(peer));
        let leading = known
            .into_iter()
            .find(|theirs| declared.mismatches(theirs).is_empty());
        let is_upgrade = self.has_older_peer() || (declared.was_led && leading.is_none());
        let parts = |broker: &str| Shape::of(broker).parts;
        let is_elsewhere =
            parts(&self.settings.destination.broker) == parts(&declared.destination.broker);
        let fits = declared.mismatches(self.settings).is_empty() || (is_upgrade && is_elsewhere);
        (fits && declared.shares_a_topic(self.settings)).then(|| {
            let mut amendment = Amendment::of(declared, self.roster.now);
            amendment.terms.shape = leading.unwrap_or(self.settings).shape.clone();
            amendment.terms.upgrade_until = is_upgrade.then(|| self.roster.now + UPGRADE_TIME);
            amendment
        })
    }

    /// Adds what a starting relay may add beside others: its address during an upgrade, and topics.
    fn add(&self, declared: &Declared) -> Option<Amendment> {
        let (now, shape) = (self.roster.now, &self.settings.shape);
        let terms = declared.terms.as_ref()?;
        let mut amendment = Amendment::of(declared, now);
        if let Some(until) = terms.upgrade_until {
            let is_extended = self.has_older_peer() && until < now + UPGRADE_TIME * 9 / 10;
            if is_extended {
                amendment.terms.upgrade_until = Some(now + UPGRADE_TIME);
            }
            if (is_extended || now < until) && terms.differs_only_in_address(shape) {
                amendment.terms.aliases.push(shape.address.clone());
            }
        }
        if declared.mismatches(self.settings).is_empty() {
            let patterns = &mut amendment.destination.patterns;
            for pattern in &self.settings.destination.patterns {
                if !patterns.contains(pattern)
                    && patterns.len() < crate::message::limits::PATTERNS_MAX
                {
                    patterns.push(pattern.clone());
                }
            }
        }
        let adds = amendment != Amendment::of(declared, now);
        (adds && declared.shares_a_topic(self.settings)).then_some(amendment)
    }

    fn is_due(&self, declared: &Declared, wait: &mut Wait, lease_ttl: Duration) -> bool {
        let now = self.roster.now;
        let signs: Vec<_> = self
            .relying(declared)
            .map(|p| p.beat_at.unwrap_or(now))
            .collect();
        wait.replaces = wait.replaces.max(signs.len());
        let last_sign = signs.iter().copied().max();
        let relied_on_at = wait.relied_on_at.max(last_sign).unwrap_or(now);
        wait.relied_on_at = Some(relied_on_at);
        let (supporters, is_contested) = self.count_votes(declared);
        wait.is_contested = signs.is_empty() && is_contested;
        wait.is_unreachable &= signs.is_empty();
        let time = match supporters * 2 < wait.replaces {
            true => MINORITY_WAIT.max(lease_ttl),
            false => lease_ttl,
        };
        signs.is_empty() && !is_contested && age(relied_on_at, now) >= time
    }

    /// Returns how many relays have this one's shape, and whether another shape has as many. Of
    /// equally many, only an open proposal counts.
    fn count_votes(&self, declared: &Declared) -> (usize, bool) {
        let ballot = |settings: &Settings| {
            Amendment::replacing(Some(declared), settings, None, self.roster.now)
                .terms
                .shape
        };
        let mut votes = BTreeMap::<Shape, (usize, bool)>::new();
        let known = self.others.iter().filter_map(|peer| self.settings_of(peer));
        for theirs in known.filter(|theirs| declared.shares_a_topic(theirs)) {
            let (count, is_open) = votes.entry(ballot(theirs)).or_default();
            *count += 1;
            *is_open |= theirs.proposal.as_ref().is_some_and(|p| p.is_open);
        }
        let supporters = 1 + votes.remove(&ballot(self.settings)).unwrap_or_default().0;
        let moves = !declared.mismatches(self.settings).is_empty();
        (
            supporters,
            moves && votes.values().any(|vote| *vote > (supporters, false)),
        )
    }

    fn relying(&self, declared: &Declared) -> impl Iterator<Item = &&Peer> {
        let (settings, retention) = (self.settings, self.own.retention);
        let all = self.others.iter();
        all.filter(move |peer| declared.is_relied_on(peer.config.as_ref(), settings, retention))
    }

    fn has_older_peer(&self) -> bool {
        self.others.iter().any(|peer| peer.config.is_none())
    }

    fn settings_of<'p>(&self, peer: &'p Peer) -> Option<&'p Settings> {
        let config = peer.config.as_ref()?;
        config.destinations.get(&self.settings.destination.name)
    }
}
