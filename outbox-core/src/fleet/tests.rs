//! The rules that need minutes or an older release. The relay's simulation covers ordinary deploys.

use std::time::Duration;

use chrono::{DateTime, TimeDelta};
use uuid::Uuid;

use super::{Declared, Proposals, RelayConfig, Retention, Roster, Settings, Shape, findings};
use crate::delivery::{Destination, Start};

const TTL: Duration = Duration::from_secs(5);

fn days(count: u64) -> Retention {
    let time = Duration::from_secs(count * 86_400);
    let max_bytes = None;
    Retention { time, max_bytes }
}

fn destination(broker: &str) -> Destination {
    Destination {
        name: "d".to_owned(),
        patterns: vec!["orders".parse().expect("valid")],
        broker: format!("kafka://{broker}"),
        order: Default::default(),
        on_dead: Default::default(),
        retry: Default::default(),
        start: Start::Beginning,
        paused: false,
    }
}

/// A store, and its relays. `None` is one of 1.2.0.
#[derive(Default)]
struct World {
    roster: Roster,
    relays: Vec<(String, Option<(RelayConfig, Proposals)>)>,
}

impl World {
    /// Returns a store in which 1.2.0 delivers to `broker`.
    fn of_an_earlier_release(broker: &str) -> Self {
        let json = serde_json::to_string(&destination(broker)).expect("valid");
        let mut world = Self::default();
        world.roster.destinations = vec![Declared::parse(&json, 1, (1, true)).expect("valid")];
        world.relays.push(("earlier".to_owned(), None));
        world
    }

    fn start(&mut self, name: &str, broker: &str) {
        let destination = destination(broker);
        let settings = Settings {
            shape: Shape::of(&destination.broker),
            destination,
            catches_up: false,
            proposal: None,
        };
        let config = RelayConfig {
            process: Uuid::now_v7(),
            destinations: [("d".to_owned(), settings)].into(),
            retention: Some(days(7)),
            ..RelayConfig::default()
        };
        (self.relays).push((name.to_owned(), Some((config, Proposals::default()))));
        self.pass(1);
    }

    fn stop(&mut self, prefix: &str) {
        self.relays.retain(|(name, _)| !name.starts_with(prefix));
    }

    /// Has each relay review once a second.
    fn pass(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.roster.now += TimeDelta::seconds(1);
            (0..self.relays.len()).for_each(|relay| while self.review(relay) {});
        }
    }

    /// Returns whether the relay has written.
    fn review(&mut self, relay: usize) -> bool {
        let roster = &mut self.roster;
        roster.relays.clear();
        for (name, known) in &self.relays {
            let config = known.as_ref().map(|(config, _)| config.encode());
            roster.add(name.clone(), config.as_deref(), Some(roster.now));
        }
        let Some((config, proposals)) = &mut self.relays[relay].1 else {
            return false;
        };
        let amendment = proposals.plan(config, roster, TTL).pop();
        for settings in config.destinations.values_mut() {
            settings.proposal = proposals.of("d");
        }
        let written = amendment.map(|amendment| Declared {
            terms: Some(amendment.terms_at(0, 0)),
            destination: amendment.destination,
            version: 1,
            was_led: true,
            has_owner: true,
        });
        written.map(|one| roster.destinations = vec![one]).is_some()
    }

    /// Returns the relays that may lead.
    fn admitted(&self) -> Vec<&str> {
        let declared = &self.roster.destinations[0];
        let all = self.relays.iter();
        let admitted = all.filter(|(_, known)| declared.admits(known.as_ref().map(|k| &k.0)));
        admitted.map(|(name, _)| name.as_str()).collect()
    }

    fn obstacle(&self, relay: usize) -> String {
        let (_, proposals) = self.relays[relay].1.as_ref().expect("of this release");
        let proposal = proposals.of("d").expect("a proposal");
        proposal.obstacle.unwrap_or_default()
    }

    fn status(&self) -> String {
        format!("{:?}", findings(&self.roster))
    }
}

#[test]
fn forgotten_relay_does_not_win_when_the_others_stop() {
    let mut world = World::default();
    world.start("real", "a");
    world.start("laptop", "b");
    world.pass(600);
    assert!(world.obstacle(1).contains("10 minutes"));
    world.stop("real");
    world.pass(120);
    assert!(world.admitted().is_empty());
    assert!(world.status().contains("nothing is delivered"));
}

#[test]
fn one_relay_waits_a_minute_before_it_replaces_many() {
    let mut world = World::default();
    (0..3).for_each(|n| world.start(&format!("real-{n}"), "a"));
    world.start("few", "b");
    world.stop("real");
    world.pass(55);
    assert!(world.admitted().is_empty());
    world.pass(10);
    assert_eq!(world.admitted(), ["few"]);
}

#[test]
fn larger_of_two_proposals_applies_and_a_tie_blocks_both() {
    let mut world = World::default();
    world.start("old", "a");
    world.start("laptop", "c");
    world.start("new-1", "b");
    world.stop("old");
    world.pass(20);
    assert!(world.admitted().is_empty());
    assert!(world.obstacle(0).contains("as many relays"));
    world.start("new-2", "b");
    world.pass(10);
    assert_eq!(world.admitted(), ["new-1", "new-2"]);
}

#[test]
fn move_to_a_failing_broker_does_not_expire_while_nothing_else_can_deliver() {
    let mut world = World::default();
    world.start("old", "a");
    world.start("new", "b");
    world.stop("old");
    world.pass(1);
    let (config, proposals) = world.relays[0].1.as_mut().expect("of this release");
    for _ in 0..20 {
        world.roster.now += TimeDelta::minutes(1);
        assert_eq!(proposals.plan(config, &world.roster, TTL).len(), 1);
        proposals.postpone("d");
    }
    assert!(world.obstacle(0).contains("failed its check"));
}

/// Returns one of many stores, whose relay has declared `orders`.
fn one_of_many_stores() -> World {
    let mut world = World::default();
    world.start("old", "a");
    let (_, proposals) = world.relays[0].1.as_mut().expect("of this release");
    proposals.repairs = true;
    world
}

#[test]
fn topic_of_a_relay_that_is_met_late_stays() {
    let mut world = one_of_many_stores();
    let refunds = "refunds".parse().expect("valid");
    world.start("new", "a");
    let mut new = world.relays.pop().expect("it has started");
    let (config, _) = new.1.as_mut().expect("of this release");
    let own = &mut config.destinations.get_mut("d").expect("set").destination;
    own.patterns.push(refunds);
    let both = own.patterns.clone();
    world.roster.destinations[0].destination.patterns = both.clone();
    world.pass(4);
    world.relays.push(new);
    world.pass(60);
    assert_eq!(world.roster.destinations[0].destination.patterns, both);
}

#[test]
fn restored_store_gets_its_topics_at_once_and_loses_others_after_the_ttl() {
    let mut world = one_of_many_stores();
    let patterns = |world: &World| world.roster.destinations[0].destination.patterns.clone();
    let (own, former) = (patterns(&world), ["*".parse().expect("valid")]);
    world.roster.destinations[0].destination.patterns = former.to_vec();
    world.pass(1);
    assert_eq!(patterns(&world), [&former[..], &own].concat());
    world.pass(5);
    assert_eq!(patterns(&world), own);
}

#[test]
fn addresses_in_use_at_the_upgrade_are_one_broker_and_later_ones_are_not() {
    let mut world = World::of_an_earlier_release("zone-a");
    world.start("b", "zone-b");
    world.pass(900);
    world.start("a", "zone-a");
    world.stop("earlier");
    world.start("c", "zone-c");
    world.pass(600);
    world.start("laptop", "localhost");
    world.start("b-again", "zone-b");
    assert_eq!(world.admitted(), ["b", "a", "c", "b-again"]);
}

#[test]
fn relay_of_an_earlier_release_holds_back_a_proposal() {
    let mut world = World::of_an_earlier_release("a");
    world.start("same", "a");
    world.start("other", "a?topic=other");
    world.stop("same");
    world.pass(60);
    assert_eq!(world.admitted(), ["earlier"]);
    world.stop("earlier");
    world.pass(6);
    assert_eq!(world.admitted(), ["other"]);
}

#[test]
fn nothing_is_deleted_beside_a_relay_whose_retention_is_unknown() {
    let mut world = World::of_an_earlier_release("a");
    world.start("new", "a");
    assert_eq!(world.roster.retention_for(days(1)), None);
    world.roster.retention = Some(days(30).time);
    assert_eq!(world.roster.retention_for(days(1)), Some(days(30)));
}

#[test]
fn removed_destination_returns_only_with_a_relay_that_starts_alone() {
    let mut world = World::default();
    world.roster.removed.push("d".to_owned());
    let without = (RelayConfig::default(), Proposals::default());
    world.relays.push(("without".to_owned(), Some(without)));
    world.start("old", "a");
    assert!(world.obstacle(1).contains("removed"));
    world.stop("without");
    world.pass(60);
    assert!(world.roster.destinations.is_empty());
    world.stop("old");
    world.start("alone", "a");
    assert_eq!(world.admitted(), ["alone"]);
}

#[test]
fn shape_ignores_logins_tuning_and_the_order_of_hosts() {
    let plain = Shape::of("kafka://a:9092,b:9092?topic=x");
    let tuned = Shape::of("kafka://user:***@B:9092,a:9092/?compression=zstd&topic=x&ca_file=/ca");
    assert_eq!(plain, tuned);
    let renamed = Shape::of("kafka://a:9092,b:9092?topic=y");
    let differences = renamed.differences(&plain, &[]);
    assert_eq!(differences, ["options.topic is y instead of x"]);
}

#[test]
fn terms_that_cannot_be_read_count_as_missing() {
    let mut json = serde_json::to_value(destination("a")).expect("valid");
    json["terms"] = serde_json::json!({ "upgrade_until": DateTime::UNIX_EPOCH, "shape": 7 });
    let declared = Declared::parse(&json.to_string(), 1, (0, false)).expect("a declaration");
    assert_eq!(declared.terms, None);
}
