//! Knows where each message belongs. It uses no code of the relay.

use std::collections::{BTreeMap, BTreeSet};

use super::plan::{Plan, QUIET, Replica, Role, SHOP};
use super::run::{Commit, Record, Trace};
use crate::plan::Millis;

/// A copy that was sent this shortly before a kill or a change of topics may be repeated.
const UNSETTLED: Millis = 1_500;

/// The relays send each alert at most this often.
const NOTICE_INTERVAL: Millis = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// A message reaches a broker, or an alert says why it does not.
    Lost,
    /// That broker is its own service's, and not a canary's or a stray's.
    Misrouted,
    /// The shop's messages move to another broker once for each deploy that changes it.
    Switches,
    /// The first copies of a key's messages are in order.
    Order,
    /// Only a kill or a change of topics repeats a message.
    Repeated,
    /// No message is removed that a running relay of the shop would keep.
    History,
}

/// Returns the first violation of each rule.
pub fn judge(plan: &Plan, trace: &Trace) -> BTreeMap<Rule, String> {
    let ledger = Ledger { plan, trace };
    let found = [
        (Rule::Lost, ledger.lost()),
        (Rule::Misrouted, ledger.misrouted()),
        (Rule::Switches, ledger.switches()),
        (Rule::Order, ledger.order()),
        (Rule::Repeated, ledger.repeated()),
        (Rule::History, ledger.history()),
    ];
    let found = found.into_iter();
    found
        .filter_map(|(rule, text)| Some((rule, text?)))
        .collect()
}

struct Ledger<'a> {
    plan: &'a Plan,
    trace: &'a Trace,
}

impl Ledger<'_> {
    fn lost(&self) -> Option<String> {
        let sent: BTreeSet<_> = self.trace.records.iter().map(|r| r.seq).collect();
        let last = self.plan.deployed.last()?;
        let is_explained = |message: &Commit| {
            let author = &self.plan.replicas[message.replica];
            let is_excluded = match author.role {
                // Its relay never gets to lead.
                Role::Neighbor => author.config.destination == SHOP,
                Role::Canary if !self.is_deployed(&message.topic) => true,
                // The topic was withdrawn before the operator had acted on the alert.
                _ if !self.plan.catches_up => !last.topics.contains(&message.topic),
                // It restarted after the topic was withdrawn, and ended before it could lead.
                _ => !last.topics.contains(&message.topic) && self.was_too_late(message.replica),
            };
            // A notice stands for all unrouted messages since the last one, and names one topic.
            let is_reported = |(at, text): &(Millis, String)| {
                let sums_up = (message.at..message.at + NOTICE_INTERVAL * 2).contains(at)
                    && text.contains("`outbox unrouted list`");
                sums_up || text.contains(&message.topic)
            };
            is_excluded && self.trace.alerts.iter().any(is_reported)
        };
        let mut all = self.trace.messages.iter();
        let lost = all.find(|message| !sent.contains(&message.seq) && !is_explained(message))?;
        Some(format!("{lost:?}"))
    }

    /// Returns whether a replica started after one without some of its topics, and never led.
    fn was_too_late(&self, replica: usize) -> bool {
        let author = &self.plan.replicas[replica];
        let is_successor = |other: &Replica| {
            (other.starts..other.ends).contains(&author.starts)
                && other.role == Role::Deployed
                && other.config.topics.len() < author.config.topics.len()
        };
        self.plan.replicas.iter().any(is_successor)
            && self.trace.records.iter().all(|r| r.replica != replica)
    }

    fn misrouted(&self) -> Option<String> {
        let is_wrong = |record: &&Record| {
            let (author, broker) = (self.author(record), self.broker(record));
            match author.role {
                Role::Neighbor => broker != author.config.broker,
                _ => self.plan.deployed.iter().all(|c| c.broker != broker),
            }
        };
        let wrong = self.trace.records.iter().find(is_wrong)?;
        Some(format!("{wrong:?} went to {}", self.broker(wrong)))
    }

    fn switches(&self) -> Option<String> {
        let records = self.trace.records.iter();
        let of_shop = records.filter(|record| self.author(record).role != Role::Neighbor);
        let mut used: Vec<_> = of_shop.map(|record| self.broker(record)).collect();
        let mut deployed: Vec<_> = self.plan.deployed.iter().map(|c| &*c.broker).collect();
        used.dedup();
        deployed.dedup();
        (used != deployed).then(|| format!("{used:?} instead of {deployed:?}"))
    }

    /// What an operator catches up on comes after the topic's later messages.
    fn order(&self) -> Option<String> {
        let (mut seen, mut last) = (BTreeSet::new(), BTreeMap::new());
        let mut firsts = self.trace.records.iter().filter(|r| seen.insert(r.seq));
        let early = firsts.find(|record| {
            let Commit { topic, key, .. } = self.message(record);
            let is_late =
                record.at >= self.plan.ends + QUIET && self.trace.caught_up.contains(topic);
            last.insert((topic, key, is_late), record.seq) > Some(record.seq)
        });
        Some(format!("{:?}", early?))
    }

    fn repeated(&self) -> Option<String> {
        let is_unsettled = |record: &Record| {
            let sender = &self.plan.replicas[record.replica];
            let kill = sender.is_killed.then_some(&sender.ends);
            let mut events = self.trace.route_changes.iter().chain(kill);
            events.any(|at| at.abs_diff(record.at) <= UNSETTLED)
        };
        let mut copies = BTreeMap::new();
        let repeated = self.trace.records.iter().find(|record| {
            let earlier = copies.insert(record.seq, *record);
            earlier.is_some_and(|earlier| !is_unsettled(earlier))
        });
        Some(format!("{:?}", repeated?))
    }

    fn history(&self) -> Option<String> {
        self.trace.removals.iter().find_map(|(at, retention)| {
            // A start can wait this long to learn whether a killed relay is alive.
            let runs =
                |r: &&Replica| r.role == Role::Deployed && (r.starts + 7_000..r.ends).contains(at);
            let mut running = self.plan.replicas.iter().filter(runs);
            let wronged =
                running.find(|r| r.config.retention_hours * 3_600 > retention.as_secs())?;
            Some(format!("{retention:?} at {at} beside {wronged:?}"))
        })
    }

    fn is_deployed(&self, topic: &String) -> bool {
        self.plan.deployed.iter().any(|c| c.topics.contains(topic))
    }

    fn message(&self, record: &Record) -> &Commit {
        &self.trace.messages[record.seq as usize - 1]
    }

    fn author(&self, record: &Record) -> &Replica {
        &self.plan.replicas[self.message(record).replica]
    }

    fn broker(&self, record: &Record) -> &str {
        &self.plan.replicas[record.replica].config.broker
    }
}
