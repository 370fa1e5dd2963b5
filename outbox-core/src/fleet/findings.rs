//! What `outbox status` and `outbox doctor` report about a store's relays and their settings.

use std::collections::BTreeMap;

use chrono::{SecondsFormat, TimeDelta};

use super::{Declared, Proposal, Roster};
use crate::health::finding::finding;
use crate::health::{Finding, Severity};

/// A rollback is reported for this long. Nothing in the store shows when it has been repaired.
const ROLLBACK_SHOWN: TimeDelta = TimeDelta::hours(1);

/// The most relays that a finding names.
const NAMES_MAX: usize = 3;

/// Returns each problem, with the name of its destination.
pub fn findings(roster: &Roster) -> Vec<(String, Finding)> {
    let mut all = Vec::new();
    for declared in &roster.destinations {
        let found = settings(roster, declared).into_iter();
        let found = found
            .chain(skipped(declared))
            .chain(rollback(roster, declared));
        all.extend(found.map(|one| (declared.destination.name.clone(), one)));
    }
    all
}

/// The relays that differ from a declaration in the same way.
#[derive(Default)]
struct Group<'a> {
    names: Vec<&'a str>,
    /// The proposal that is nearest to applying.
    proposal: Option<&'a Proposal>,
}

fn settings(roster: &Roster, declared: &Declared) -> Vec<Finding> {
    let name = &declared.destination.name;
    let mut groups = BTreeMap::<(bool, String), Group<'_>>::new();
    for peer in &roster.relays {
        let Some(config) = &peer.config else { continue };
        let Some(own) = config.destinations.get(name) else {
            continue;
        };
        let stands_by = !declared.mismatches(own).is_empty();
        let differences = declared.differences(own, config.retention);
        let mut topics = own.destination.patterns.iter();
        let lacks_a_topic = topics.any(|one| !declared.destination.patterns.contains(one));
        if stands_by || lacks_a_topic || (own.proposal.is_some() && !differences.is_empty()) {
            let group = groups
                .entry((stands_by, differences.join("; ")))
                .or_default();
            group.names.push(&peer.name);
            let both = group.proposal.into_iter().chain(&own.proposal);
            group.proposal = both.max_by_key(|proposal| proposal.is_open);
        }
    }
    let is_switching = |group: &Group<'_>| group.proposal.is_some_and(|p| p.obstacle.is_none());
    let is_stalled = !groups.values().any(is_switching)
        && !(roster.relays.iter()).any(|peer| declared.admits(peer.config.as_ref()));
    let report = |((stands_by, differences), group): ((bool, String), Group<'_>)| {
        let (relays, first) = (names(&group.names), group.names[0]);
        let mut text = match stands_by {
            true => format!("{relays} cannot lead destination {name:?}: {differences}"),
            false => format!("{relays} would change destination {name:?}: {differences}"),
        };
        let apply = format!("`outbox destination apply {name} --relay {first}`");
        let hint = match group.proposal.map(|proposal| &proposal.obstacle) {
            Some(None) => format!(
                "this is normal during a deploy. If these settings are outdated, stop those \
                 relays. If they are new, they apply when the others have stopped, or with {apply}"
            ),
            obstacle => {
                if let Some(Some(obstacle)) = obstacle {
                    text += &format!(". That does not apply by itself, because {obstacle}");
                }
                format!("if these settings are wrong, correct them. If they are right, run {apply}")
            }
        };
        let severity = match is_stalled {
            true => Severity::Error,
            false => Severity::Warning,
        };
        if is_stalled {
            text += ". No running relay matches the declaration, so nothing is delivered";
        }
        finding("settings", &text, Some((severity, hint)))
    };
    groups.into_iter().map(report).collect()
}

fn names(all: &[&str]) -> String {
    match all {
        [one] => format!("relay {one}"),
        _ if all.len() <= NAMES_MAX => format!("relays {}", all.join(", ")),
        _ => format!(
            "relays {} and {} more",
            all[..NAMES_MAX].join(", "),
            all.len() - NAMES_MAX
        ),
    }
}

fn skipped(declared: &Declared) -> Option<Finding> {
    let name = &declared.destination.name;
    let topics = declared.skipped().iter().filter_map(|one| {
        let count = one.count.filter(|count| *count > 0)?;
        let messages = crate::health::Count::new(count, true).of("message");
        Some(format!("{messages} of {:?}", one.pattern.as_str()))
    });
    let topics: Vec<_> = topics.collect();
    let text = format!(
        "destination {name:?} skipped {}, enqueued before it had the topic",
        topics.join(" and ")
    );
    let hint = format!(
        "send them with `outbox destination catch-up {name}`, or dismiss this with `outbox \
         destination catch-up {name} --discard`"
    );
    (!topics.is_empty()).then(|| finding("skipped", &text, Some((Severity::Warning, hint))))
}

fn rollback(roster: &Roster, declared: &Declared) -> Option<Finding> {
    let (name, former) = (
        &declared.destination.name,
        declared.terms.as_ref()?.former.as_ref()?,
    );
    let is_shown = former.is_rollback
        && former.through > former.after
        && roster.now - former.at < ROLLBACK_SHOWN;
    let text = format!(
        "destination {name:?} returned to its earlier broker at {}. Its messages from seq {} to {} \
         were sent to {}, as were earlier ones that committed late, were retried or had a topic \
         that was added then",
        former.at.to_rfc3339_opts(SecondsFormat::Secs, true),
        former.after + 1,
        former.through,
        former.broker
    );
    let hint = format!(
        "let the consumers finish reading there, or send the messages here too with `outbox resend \
         -d {name} --since TIME`, from the start of the deploy. This warning ends after an hour"
    );
    is_shown.then(|| finding("rollback", &text, Some((Severity::Warning, hint))))
}
