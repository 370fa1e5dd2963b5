//! Changes declarations beside running relays, and deals with the messages that a destination has
//! skipped. `outbox_core::fleet` has the rules.

use std::time::Duration;

use outbox_core::fleet::{
    Amendment, Declared, Fleet, Peer, Proposals, RelayConfig, Roster, Settings, Skipped,
};
use outbox_core::{Admin, Destination, Seq, StoreError, TopicPattern, age};
use serde::Serialize;

use crate::Error;
use crate::difference::Configured;

/// A topic is new if its first message is younger than this. An older topic had other readers, and
/// its history may not be meant for this destination.
const NEW_TOPIC_AGE: Duration = Duration::from_secs(3_600);

/// How often a command plans again after another process has changed the declaration.
const ATTEMPTS: usize = 5;

/// The result of [`apply`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Applied {
    /// The destination.
    pub destination: String,
    /// The relay whose settings it has now.
    pub relay: String,
    /// How those differed.
    pub changes: Vec<String>,
    /// Whether the store was changed.
    pub applied: bool,
}

/// The result of [`catch_up`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct CaughtUp {
    /// The destination.
    pub destination: String,
    /// The patterns whose messages it had skipped.
    pub topics: Vec<String>,
    /// The number of those messages.
    pub messages: u64,
    /// Whether they were queued.
    pub queued: bool,
    /// Whether they are no longer reported, and will not be sent.
    pub discarded: bool,
}

/// Whose settings [`apply`] declares, and how.
#[derive(Clone, Copy, Debug, Default)]
pub struct Choice<'a> {
    /// A running relay. It can be left out if all that differ have the same settings.
    pub relay: Option<&'a str>,
    /// Only adds its address, as another one of the declared broker.
    pub is_same_broker: bool,
    /// Changes nothing.
    pub is_dry_run: bool,
}

/// What [`catch_up`] does with skipped messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Skips {
    /// Counts them.
    Count,
    /// Queues them.
    Send,
    /// Stops reporting them.
    Discard,
}

/// Declares `destinations` as a starting relay would, for a process that does not stay. Returns the
/// changes that running relays keep from applying. `store` is the name that messages carry.
///
/// # Errors
/// As [`Admin::declare`].
pub async fn declare(
    admin: &dyn Admin,
    destinations: &[Configured],
    store: Option<&str>,
) -> Result<Vec<String>, Error> {
    let Some(fleet) = admin.fleet() else {
        let all: Vec<_> = destinations
            .iter()
            .map(|one| one.destination.clone())
            .collect();
        admin.declare(&all).await?;
        return Ok(Vec::new());
    };
    let named = |one: &Configured| (one.destination.name.clone(), one.settings(store));
    let own = RelayConfig {
        destinations: destinations.iter().map(named).collect(),
        ..RelayConfig::default()
    };
    let (mut proposals, mut roster) = (Proposals::default(), fleet.roster().await?);
    for _ in 0..ATTEMPTS {
        let mut amendments = proposals.plan(&own, &roster, Duration::MAX);
        if amendments.is_empty() {
            break;
        }
        for amendment in &mut amendments {
            let catches_up = own.destinations[&amendment.destination.name].catches_up;
            reach_back(fleet, amendment, catches_up).await?;
        }
        fleet.amend(&amendments).await?;
        roster = fleet.roster().await?;
    }
    let waiting = own.destinations.iter().filter_map(|(name, settings)| {
        let changes = match roster.declared(name) {
            Some(declared) => declared.differences(settings, None).join("; "),
            None => "it is created again".to_owned(),
        };
        (!changes.is_empty()).then(|| format!("{name:?}: {changes}"))
    });
    Ok(waiting.collect())
}

/// Declares the settings that a running relay has for `name`, whatever other relays are running.
///
/// # Errors
/// If no running relay differs from the declaration, or several do in different ways.
pub async fn apply(admin: &dyn Admin, name: &str, choice: Choice<'_>) -> Result<Applied, Error> {
    let fleet = port(admin)?;
    for _ in 0..ATTEMPTS {
        let roster = fleet.roster().await?;
        if !roster
            .relays
            .iter()
            .any(|peer| peer.config.as_ref().is_some_and(|c| c.has(name)))
        {
            check_exists(&roster, name)?;
        }
        let (peer, settings, changes) = choose(&roster, name, choice.relay)?;
        let declared = roster.declared(name);
        if choice.relay.is_none() && !choice.is_same_broker && !choice.is_dry_run {
            check_keeps_topics(declared, peer, settings)?;
        }
        let mut amendment = match choice.is_same_broker {
            true => alias(&roster, declared, settings)?,
            false => {
                let retention = peer.config.as_ref().and_then(|config| config.retention);
                Amendment::replacing(declared, settings, retention, roster.now)
            }
        };
        if !choice.is_dry_run {
            reach_back(fleet, &mut amendment, settings.catches_up).await?;
            if fleet.amend(&[amendment]).await?.is_none() {
                continue;
            }
        }
        return Ok(Applied {
            destination: name.to_owned(),
            relay: peer.name.clone(),
            changes,
            applied: !choice.is_dry_run,
        });
    }
    Err(keeps_changing(name))
}

fn choose<'a>(
    roster: &'a Roster,
    name: &str,
    relay: Option<&str>,
) -> Result<(&'a Peer, &'a Settings, Vec<String>), Error> {
    let differing = roster.relays.iter().filter_map(|peer| {
        let config = peer.config.as_ref()?;
        let settings = config.destinations.get(name)?;
        let Some(declared) = roster.declared(name) else {
            return Some((peer, settings, vec!["it is created".to_owned()]));
        };
        // A replica from before an added topic differs too, but asks for nothing.
        let is_meant = match relay {
            Some(_) => true,
            None => settings.proposal.is_some() || !declared.admits(Some(config)),
        };
        let changes = declared.differences(settings, config.retention);
        (is_meant && !changes.is_empty()).then_some((peer, settings, changes))
    });
    let mut all: Vec<_> = differing.collect();
    all.retain(|(peer, ..)| relay.is_none_or(|relay| relay == peer.name));
    if all.iter().any(|(.., changes)| *changes != all[0].2) {
        let names: Vec<_> = all.iter().map(|(peer, ..)| peer.name.as_str()).collect();
        let problem = format!(
            "the relays {} want different settings for destination {name:?}",
            names.join(", ")
        );
        return Err(rejected(
            problem,
            "compare them in `outbox status`, and pass one with --relay",
        ));
    }
    all.into_iter().next().ok_or_else(|| {
        let which = relay.map_or("no running relay".to_owned(), |r| {
            format!("no running relay named {r:?}")
        });
        let problem = format!("{which} has other settings for destination {name:?} than the store");
        rejected(
            problem,
            "start a relay with the settings that you want, and check `outbox status`",
        )
    })
}

/// An old replica that has restarted during a deploy proposes to remove the new topics.
fn check_keeps_topics(
    declared: Option<&Declared>,
    peer: &Peer,
    settings: &Settings,
) -> Result<(), Error> {
    let mut topics = declared.iter().flat_map(|d| &d.destination.patterns);
    let Some(topic) = topics.find(|topic| !settings.destination.patterns.contains(topic)) else {
        return Ok(());
    };
    let (relay, topic) = (&peer.name, topic.as_str());
    let problem = format!("the settings of relay {relay} would remove the topic {topic:?}");
    let hint = format!("if they are not outdated, pass --relay {relay}");
    Err(rejected(problem, &hint))
}

fn check_exists(roster: &Roster, name: &str) -> Result<(), StoreError> {
    let names = roster.destinations.iter();
    let names: Vec<_> = names.map(|d| d.destination.name.clone()).collect();
    outbox_core::store_rules::check_exists(name, &names)
}

fn alias(
    roster: &Roster,
    declared: Option<&Declared>,
    settings: &Settings,
) -> Result<Amendment, Error> {
    let fits = |d: &&Declared| {
        (d.terms.as_ref()).is_some_and(|t| t.differs_only_in_address(&settings.shape))
    };
    let Some(declared) = declared.filter(fits) else {
        let problem =
            "that relay does not differ from the declaration in its broker's address alone";
        return Err(rejected(
            problem.to_owned(),
            "`outbox status` shows how it differs",
        ));
    };
    let mut amendment = Amendment::of(declared, roster.now);
    amendment.terms.aliases.push(settings.shape.address.clone());
    Ok(amendment)
}

/// Deals with the messages that `name` skipped because they were enqueued before it had their
/// topic. Once they are queued its routes cover them, so a second call finds none.
///
/// # Errors
/// If the destination does not exist.
pub async fn catch_up(admin: &dyn Admin, name: &str, action: Skips) -> Result<CaughtUp, Error> {
    let fleet = port(admin)?;
    for _ in 0..ATTEMPTS {
        let roster = fleet.roster().await?;
        check_exists(&roster, name)?;
        let mut done = CaughtUp {
            destination: name.to_owned(),
            topics: Vec::new(),
            messages: 0,
            queued: action == Skips::Send,
            discarded: action == Skips::Discard,
        };
        let Some(declared) = roster.declared(name).filter(|d| !d.skipped().is_empty()) else {
            return Ok(done);
        };
        let mut amendment = Amendment::of(declared, roster.now);
        for skipped in std::mem::take(&mut amendment.terms.skipped) {
            let found = search(fleet, name, &skipped.pattern, Some(skipped.through)).await?;
            done.messages += found.count;
            done.topics
                .extend((found.count > 0).then(|| skipped.pattern.to_string()));
            if action == Skips::Send {
                amendment.catch_up.push((skipped.pattern, found.from));
            }
        }
        if action == Skips::Count {
            return Ok(done);
        }
        if let Some(queued) = fleet.amend(&[amendment]).await? {
            done.messages = if done.queued { queued } else { done.messages };
            if done.discarded {
                forget_unrouted(admin, declared.skipped()).await?;
            }
            return Ok(done);
        }
    }
    Err(keeps_changing(name))
}

/// The same messages are also reported as unrouted, if no other destination had their topic.
async fn forget_unrouted(admin: &dyn Admin, skipped: &[Skipped]) -> Result<(), StoreError> {
    for found in admin.status().await?.unrouted {
        if skipped.iter().any(|one| one.pattern.matches(&found.topic)) {
            admin.forget_unrouted(&found.topic).await?;
        }
    }
    Ok(())
}

/// Returns the declarations that a relay with `own` must compare with, to notice a rename. A
/// destination that another live relay delivers elsewhere belongs to another service.
pub fn abandoned(roster: &Roster, own: &RelayConfig) -> Vec<Destination> {
    let is_foreign = |declared: &&Declared| {
        let name = &declared.destination.name;
        !own.has(name)
            && roster.others(own).any(|peer| peer.has(name))
            && (own.destinations.values()).all(|one| !declared.mismatches(one).is_empty())
    };
    let all = roster
        .destinations
        .iter()
        .filter(|declared| !is_foreign(declared));
    all.map(|declared| declared.destination.clone()).collect()
}

/// If `catches_up`, makes each new topic that `amendment` adds begin at its first message.
///
/// # Errors
/// If the store cannot be read.
pub async fn reach_back(
    fleet: &dyn Fleet,
    amendment: &mut Amendment,
    catches_up: bool,
) -> Result<(), StoreError> {
    let added: Vec<_> = amendment.added().filter(|_| catches_up).cloned().collect();
    for pattern in added {
        let found = search(fleet, &amendment.destination.name, &pattern, None).await?;
        if found
            .since
            .is_none_or(|since| age(since, amendment.at) < NEW_TOPIC_AGE)
        {
            amendment.catch_up.push((pattern, found.from));
        }
    }
    Ok(())
}

/// Counts what `declared` has skipped. Returns the amendment that records it, if there is news.
/// Unless `is_forced`, it counts each topic at most twice: at once, and when no open transaction
/// can add to it.
///
/// # Errors
/// If the store cannot be read.
pub async fn count_skipped(
    fleet: &dyn Fleet,
    (declared, roster): (&Declared, &Roster),
    is_forced: bool,
) -> Result<Option<Amendment>, StoreError> {
    let name = &declared.destination.name;
    let unchanged = Amendment::of(declared, roster.now);
    let mut amendment = unchanged.clone();
    for skipped in &mut amendment.terms.skipped {
        if skipped.is_final && !is_forced {
            continue;
        }
        skipped.is_final = fleet.passed(name).await? >= skipped.through;
        if skipped.is_final || skipped.count.is_none() || is_forced {
            let from = Skipped::search_from(skipped.through);
            let found = fleet.uncovered(name, &skipped.pattern, from).await?;
            skipped.count = Some(found.map_or(0, |found| found.count));
        }
    }
    (amendment.terms.skipped).retain(|one| !(one.is_final && one.count == Some(0)));
    Ok((amendment != unchanged).then_some(amendment))
}

/// Corrects the counts of skipped messages, after some were sent in another way.
pub(crate) async fn recount(admin: &dyn Admin) -> Result<(), StoreError> {
    let Some(fleet) = admin.fleet() else {
        return Ok(());
    };
    let roster = fleet.roster().await?;
    for declared in &roster.destinations {
        if let Some(amendment) = count_skipped(fleet, (declared, &roster), true).await? {
            fleet.amend(&[amendment]).await?;
        }
    }
    Ok(())
}

/// The messages of a pattern that a destination does not cover.
struct Found {
    count: u64,
    since: Option<chrono::DateTime<chrono::Utc>>,
    /// A route from here covers them, and all that commit after the search.
    from: Seq,
}

/// Searches the seqs before `through`, or before the destination's cursor, and all later ones.
async fn search(
    fleet: &dyn Fleet,
    name: &str,
    pattern: &TopicPattern,
    through: Option<Seq>,
) -> Result<Found, StoreError> {
    let passed = fleet.passed(name).await?;
    let from = Skipped::search_from(through.unwrap_or(passed));
    let found = fleet.uncovered(name, pattern, from).await?;
    Ok(Found {
        count: found.map_or(0, |found| found.count),
        since: found.map(|found| found.since),
        from: found.map_or(Seq::MAX, |found| found.first).min(passed + 1),
    })
}

fn port(admin: &dyn Admin) -> Result<&dyn Fleet, Error> {
    admin.fleet().ok_or_else(|| {
        let problem = "it does not keep its relays' configurations, as PostgreSQL and MySQL do";
        let hint = "here a relay's settings apply when it starts. For messages without a \
                    destination, see `outbox unrouted`";
        rejected(problem.to_owned(), hint)
    })
}

fn keeps_changing(name: &str) -> Error {
    let problem = format!("other processes keep changing destination {name:?}");
    rejected(problem, "try again")
}

fn rejected(problem: String, hint: &str) -> Error {
    let cure = hint.to_owned();
    StoreError::Refused { problem, cure }.into()
}
