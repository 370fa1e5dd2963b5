//! What a command that knows only destinations, or only dead letters, reports about the rest.
//!
//! These are additions to its text. They never make it fail, and `--json` skips them.

use outbox_core::{ConsumerOverview, Counting, Order, Selection};
use outbox_operations::failures::{Site, rerun};

use super::Start;
use super::encoder::has_subscribers;
use super::scope::{Scope, Target};
use super::text::messages;
use crate::output::{Output, line, thousands};

pub fn warn_of_order(reordered: u64, output: Output) {
    if reordered > 0 {
        output.note(&format!(
            "Warning: this can change the order of a key. {} will come after any later ones that \
             have passed meanwhile",
            messages(reordered)
        ));
    }
}

/// Returns `2 retrying, 1 dead: ERROR` for a consumer that has failures.
fn failures_of(consumer: &ConsumerOverview) -> Option<String> {
    let counts = counts([consumer.retrying, consumer.postponed, consumer.dead])?;
    Some(match &consumer.error {
        Some(error) => format!("{counts}: {}", line(error)),
        None => counts,
    })
}

fn counts(counts: [u64; 3]) -> Option<String> {
    let states = counts.into_iter().zip(["retrying", "postponed", "dead"]);
    let states = states.filter(|(count, _)| *count > 0);
    let states =
        Vec::from_iter(states.map(|(count, state)| format!("{} {state}", thousands(count))));
    (!states.is_empty()).then(|| states.join(", "))
}

async fn scope(start: Start<'_>, with_others: bool) -> Option<Scope<'_>> {
    match start.output.json {
        true => None,
        false => Box::pin(Scope::open(start, with_others)).await.ok(),
    }
}

/// Returns the consumers that `destination` may feed, or all.
fn consumers<'a>(scope: &'a Scope<'_>, destination: Option<&str>) -> Vec<Target<'a>> {
    let all = || scope.destinations.iter();
    let named = all().find(|d| Some(&*d.name) == destination);
    let mut targets = scope.targets();
    targets.retain(|one| {
        let feeds = |name: &str| scope.fed_by(name) == Some(one.name);
        let subscribes = !all().any(|d| feeds(&d.name));
        one.inbox.is_some()
            && named.is_none_or(|d| feeds(&d.name) || (subscribes && has_subscribers(&d.broker)))
    });
    targets
}

fn note(target: Target<'_>, failures: &str, scope: &Scope<'_>) -> String {
    let (place, list) = (
        target.site.place(),
        scope.command("failures", target.name, ""),
    );
    format!("{place} has {failures}\n  Hint: {list} shows the errors and their repair\n")
}

fn of_consumers(scope: &Scope<'_>, destination: Option<&str>) -> String {
    let notes = consumers(scope, destination).into_iter().filter_map(|one| {
        let failures = failures_of(one.inbox?.consumers.get(one.name)?)?;
        Some(note(one, &failures, scope))
    });
    notes.collect()
}

/// Describes the failures of the consumers after `destination`, or of all. Empty if they have none.
pub(in crate::commands) async fn at_consumers(
    start: Start<'_>,
    destination: Option<&str>,
) -> String {
    let scope = scope(start, start.all.is_none()).await;
    scope.map_or_else(String::new, |scope| of_consumers(&scope, destination))
}

/// Describes the failures in the inboxes that several stores share.
pub(in crate::commands) async fn in_shared_inboxes(
    settings: &crate::config::Settings,
    output: Output,
) -> String {
    at_consumers(Start::bare(settings, output), None).await
}

/// Describes the failures of all consumers and destinations. Empty if they have none.
pub(in crate::commands) async fn anywhere(start: Start<'_>) -> String {
    let Some(scope) = scope(start, start.all.is_none()).await else {
        return String::new();
    };
    let (mut text, targets) = (of_consumers(&scope, None), scope.targets());
    if let Some(first) = targets.first()
        && let Site::Destination(admin, _) = first.site
        && let Ok(reading) =
            (first.read(async { Ok(admin.reading(Counting::Bounded).await?) })).await
    {
        text.extend(targets.iter().filter_map(|one| {
            let tally = reading.tally(one.name).filter(|_| one.inbox.is_none())?;
            Some(note(
                *one,
                &counts([tally.retrying, 0, tally.dead])?,
                &scope,
            ))
        }));
    }
    text
}

/// Adds such a description to a listing, which then does not claim that there are none.
pub fn with_others(listing: String, others: &str, none: &str) -> String {
    match (listing.as_str(), others) {
        (_, "") => listing,
        ("none", _) => format!("{none}, but:\n{others}"),
        _ => format!("{}\n\n{others}", listing.trim_end()),
    }
}

/// Warns of the consumers that will skip resent messages. Returns whether no receiver gets any.
pub(in crate::commands) async fn warn_of_duplicates(
    start: Start<'_>,
    destination: &str,
    selection: &Selection,
) -> bool {
    let Some((scope, admin)) = scope(start, true).await.zip(start.admin) else {
        return false;
    };
    let (consumers, mut ids) = (consumers(&scope, Some(destination)), Vec::new());
    if !consumers.is_empty() {
        ids = rerun::sample(admin, selection).await.unwrap_or_default();
    }
    let (ids, mut skipped) = (&ids, 0);
    for consumer in consumers {
        let Site::Consumer(inbox, name) = consumer.site else {
            continue;
        };
        let counts = consumer.read(async {
            let queued = inbox.queued_among(name, ids).await.unwrap_or_default();
            Ok((inbox.applied_among(name, ids).await?.len(), queued.len()))
        });
        let (applied, queued) = counts.await.unwrap_or_default();
        skipped += applied + queued;
        let (rerun, retry) = match selection {
            Selection::Ids(_) => (" ID…", " ID…"),
            _ => (" --since TIME", " --all"),
        };
        let rerun = scope.command("rerun", name, rerun) + " runs its handler again";
        let retry = scope.command("retry", name, retry) + " ends a backoff there";
        for (count, how, hint) in [(applied, "applied", rerun), (queued, "queued", retry)] {
            if count > 0 {
                start.output.note(&format!(
                    "Warning: consumer {name:?} has already {how} {} of the {} checked, and will \
                     skip them as duplicates. Hint: {hint}",
                    thousands(count as u64),
                    messages(ids.len() as u64),
                ));
            }
        }
    }
    skipped >= ids.len().max(1) && scope.fed_by(destination).is_some()
}

/// Warns of the consumers that will skip resent messages, and of the order at other receivers.
pub(in crate::commands) async fn warn_of_resend(
    start: Start<'_>,
    destination: &str,
    selection: &Selection,
) {
    if let Some(admin) = start.admin.filter(|_| !start.output.json)
        && !warn_of_duplicates(start, destination, selection).await
        && let Ok(all) = admin.declared().await
        && all
            .iter()
            .any(|d| d.name == destination && d.order == Order::Key)
    {
        start.output.note(
            "Warning: a resend can change the order of a key. It comes after the later messages \
             that were already sent",
        );
    }
}
