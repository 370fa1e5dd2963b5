//! What this relay has seen of the others, on its own clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use outbox_core::{Board, LeaseRow};

use crate::limits;

/// Decides which relays are alive. A relay is dead when its heartbeat has not changed for the TTL
/// on *this* observer's clock. Timestamps of other machines are never compared.
#[derive(Debug, Default)]
pub(crate) struct Observer {
    /// Each relay's heartbeat, and the newest epoch of its leases. A relay that leaves and returns
    /// repeats its heartbeats, but no epoch.
    beats: BTreeMap<String, Seen<(i64, i64)>>,
    /// The epoch of each free lease, and since when it has been free.
    free: BTreeMap<String, Seen<i64>>,
    unwanted: BTreeSet<String>,
    /// The epoch of each lease that another relay holds, and since when it has held it.
    elsewhere: BTreeMap<String, Seen<i64>>,
    live: BTreeSet<String>,
    /// The owners of leases that have deleted their heartbeats, and since when.
    leaving: BTreeMap<String, Duration>,
}

/// A value, and when it was first seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Seen<T> {
    value: T,
    since: Duration,
}

impl Observer {
    /// Applies a board that was read at `now`.
    pub(crate) fn see(&mut self, board: &Board, me: &str, now: Duration, ttl: Duration) {
        self.see_beats(board, now);
        let live: BTreeSet<String> = self
            .beats
            .iter()
            .filter(|(instance, seen)| *instance == me || now.saturating_sub(seen.since) < ttl)
            .map(|(instance, _)| instance.clone())
            .chain([me.to_owned()])
            .collect();
        if live != self.live {
            // A new relay may claim the destinations that the others left.
            self.unwanted.clear();
            self.free.clear();
            self.live = live;
        }
        self.see_free(&board.leases, now, ttl);
        self.see_elsewhere(&board.leases, me, now);
        self.see_leaving(board, now);
    }

    /// Returns the relays that have announced their stop within `time`, and still hold leases.
    pub(crate) fn leaving(&self, now: Duration, time: Duration) -> BTreeSet<String> {
        let recent = self
            .leaving
            .iter()
            .filter(|(_, since)| now.saturating_sub(**since) < time);
        recent.map(|(name, _)| name.clone()).collect()
    }

    /// Returns for how long no live relay has held the lease of `destination`.
    pub(crate) fn free_for(&self, destination: &str, now: Duration) -> Duration {
        let seen = self.free.get(destination);
        seen.map_or(Duration::ZERO, |seen| now.saturating_sub(seen.since))
    }

    /// Returns the live relays.
    pub(crate) fn live(&self) -> &BTreeSet<String> {
        &self.live
    }

    /// Returns the destinations that stayed free from one heartbeat to the next. The relay that
    /// should have taken them has just left, or has no broker for them. Shares do not apply to
    /// them.
    pub(crate) fn unwanted(&self) -> &BTreeSet<String> {
        &self.unwanted
    }

    /// Returns whether another relay has held the lease for longer than it would if the destination
    /// needed an operator. Every relay that has tried such a destination alerts on it.
    pub(crate) fn runs_elsewhere(&self, lease: &LeaseRow, now: Duration) -> bool {
        let seen = self.elsewhere.get(&lease.destination);
        seen.is_some_and(|seen| now.saturating_sub(seen.since) >= limits::STOPPED_RETRY)
    }

    fn see_beats(&mut self, board: &Board, now: Duration) {
        let beats = board.instances.iter();
        let mut current: BTreeMap<_, _> =
            beats.map(|b| (b.instance.clone(), (b.beat, 0))).collect();
        for lease in &board.leases {
            if let Some(owner) = lease.owner.clone() {
                // If an owner's heartbeat row was deleted, its TTL counts from when that was first
                // seen.
                let (_, epoch) = current.entry(owner).or_insert((i64::MIN, 0));
                *epoch = lease.epoch.max(*epoch);
            }
        }
        self.beats
            .retain(|instance, _| current.contains_key(instance));
        for (instance, (beat, epoch)) in current {
            // Losing a lease is no sign of life.
            let before = self.beats.get(&instance).map_or(0, |seen| seen.value.1);
            renew(&mut self.beats, instance, (beat, epoch.max(before)), now);
        }
    }

    fn see_leaving(&mut self, board: &Board, now: Duration) {
        let owners: BTreeSet<_> = board.leases.iter().flat_map(|lease| &lease.owner).collect();
        self.leaving.retain(|name, _| owners.contains(name));
        for owner in owners {
            if board.instances.iter().all(|beat| beat.instance != *owner) {
                self.leaving.entry(owner.clone()).or_insert(now);
            }
        }
    }

    fn see_free(&mut self, leases: &[LeaseRow], now: Duration, ttl: Duration) {
        let is_free = |l: &LeaseRow| !l.owner.as_ref().is_some_and(|o| self.live.contains(o));
        let free: BTreeMap<_, _> = leases
            .iter()
            .filter(|l| !l.paused && is_free(l))
            .map(|l| (l.destination.clone(), l.epoch))
            .collect();
        self.free
            .retain(|destination, _| free.contains_key(destination));
        for (destination, epoch) in free {
            let since = renew(&mut self.free, destination.clone(), epoch, now);
            // Every relay has sent a heartbeat since, and could have claimed it.
            if now.saturating_sub(since) >= ttl / limits::UNWANTED_DIVISOR {
                self.unwanted.insert(destination);
            }
        }
    }

    fn see_elsewhere(&mut self, leases: &[LeaseRow], me: &str, now: Duration) {
        let is_other = |owner: &String| owner != me && self.live.contains(owner);
        let held: BTreeMap<_, _> = leases
            .iter()
            .filter(|l| l.owner.as_ref().is_some_and(is_other))
            .map(|l| (l.destination.clone(), l.epoch))
            .collect();
        self.elsewhere
            .retain(|destination, _| held.contains_key(destination));
        for (destination, epoch) in held {
            renew(&mut self.elsewhere, destination, epoch, now);
        }
    }
}

/// Since when `name` has had `value`.
fn renew<T: Copy + PartialEq>(
    seen: &mut BTreeMap<String, Seen<T>>,
    name: String,
    value: T,
    now: Duration,
) -> Duration {
    let entry = seen.entry(name).or_insert(Seen { value, since: now });
    if entry.value != value {
        *entry = Seen { value, since: now };
    }
    entry.since
}

#[cfg(test)]
mod tests {
    use super::*;
    use outbox_core::Beat;

    const TTL: Duration = Duration::from_secs(5);

    fn board(beats: &[(&str, i64)], leases: &[(&str, Option<&str>)]) -> Board {
        Board {
            instances: beats
                .iter()
                .map(|&(instance, beat)| Beat {
                    instance: instance.to_owned(),
                    beat,
                })
                .collect(),
            leases: leases
                .iter()
                .map(|&(destination, owner)| LeaseRow {
                    destination: destination.to_owned(),
                    owner: owner.map(str::to_owned),
                    epoch: 1,
                    paused: false,
                    control_version: 0,
                })
                .collect(),
            now: None,
        }
    }

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_relay_is_dead_when_its_beat_stands_still_for_the_ttl() {
        let mut observer = Observer::default();
        observer.see(&board(&[("a", 1), ("b", 1)], &[]), "a", at(100), TTL);
        assert!(
            observer.live().contains("b"),
            "a newcomer gives everybody a TTL"
        );
        observer.see(&board(&[("a", 2), ("b", 1)], &[]), "a", at(104), TTL);
        assert!(observer.live().contains("b"));
        observer.see(&board(&[("a", 3), ("b", 1)], &[]), "a", at(105), TTL);
        assert!(!observer.live().contains("b"));
        observer.see(&board(&[("a", 4), ("b", 2)], &[]), "a", at(106), TTL);
        assert!(observer.live().contains("b"), "it came back");
    }

    #[test]
    fn a_new_epoch_shows_life_and_a_lost_lease_does_not() {
        let mut observer = Observer::default();
        let mut seen = board(&[("b", 1)], &[("d", Some("b")), ("e", Some("b"))]);
        observer.see(&seen, "a", at(0), TTL);
        seen.leases[0].epoch = 2;
        observer.see(&seen, "a", at(5), TTL);
        assert!(observer.live().contains("b"));
        seen.leases[0].owner = Some("c".to_owned());
        observer.see(&seen, "a", at(10), TTL);
        assert!(!observer.live().contains("b"));
    }

    #[test]
    fn an_owner_without_a_beat_is_given_a_ttl_too() {
        let mut observer = Observer::default();
        let seen = board(&[("a", 1)], &[("d", Some("gone"))]);
        observer.see(&seen, "a", at(1), TTL);
        assert!(observer.live().contains("gone"));
        observer.see(&seen, "a", at(7), TTL);
        assert!(!observer.live().contains("gone"));
    }

    #[test]
    fn a_lease_that_lies_free_between_beats_is_unwanted_until_somebody_new_comes() {
        let mut observer = Observer::default();
        observer.see(&board(&[("a", 1)], &[("d", None)]), "a", at(1), TTL);
        assert!(observer.unwanted().is_empty());
        observer.see(&board(&[("a", 2)], &[("d", None)]), "a", at(3), TTL);
        assert!(observer.unwanted().contains("d"));
        observer.see(
            &board(&[("a", 3), ("b", 1)], &[("d", None)]),
            "a",
            at(4),
            TTL,
        );
        assert!(observer.unwanted().is_empty());
    }

    #[test]
    fn a_destination_runs_elsewhere_once_another_relay_has_kept_its_lease() {
        let mut observer = Observer::default();
        let mut runs = |second: u64, owner: Option<&str>, epoch: i64| {
            let beat = second as i64;
            let mut seen = board(&[("a", beat), ("b", beat)], &[("d", owner)]);
            seen.leases[0].epoch = epoch;
            observer.see(&seen, "a", at(second), TTL);
            observer.runs_elsewhere(&seen.leases[0], at(second))
        };
        let wait = limits::STOPPED_RETRY.as_secs();
        assert!(!runs(1, Some("b"), 1));
        assert!(!runs(wait, Some("b"), 2), "given back and taken again");
        assert!(!runs(2 * wait - 1, Some("b"), 2));
        assert!(runs(2 * wait, Some("b"), 2));
        assert!(!runs(3 * wait, Some("a"), 3));
    }
}
