//! `outbox failures`

use std::cmp::Reverse;

use futures_util::future::join_all;
use outbox_core::{Counting, LeadState, MessageState};
use outbox_operations::failures::{self, Entry, Group, Site};
use serde::Serialize;

use super::scope::{Scope, Target};
use super::text::{self, due, fields, time};
use crate::args::Failures;
use crate::exit::{Exit, Problem};
use crate::output::{line, table, thousands};

#[derive(Default, Serialize)]
struct Listed {
    /// Each site's largest group comes before any site's second.
    groups: Vec<Group>,
    /// The groups beyond `--limit`.
    other_groups: usize,
    /// With `--group`: its first messages.
    messages: Vec<Entry>,
    /// Some site has more failures than were read.
    estimated: bool,
    /// Why the messages of a destination or a consumer do not move at all.
    stalled: Vec<String>,
    /// Why the list is incomplete.
    errors: Vec<String>,
}

pub async fn run(args: &Failures, scope: &Scope<'_>) -> Result<Exit, Problem> {
    let targets = match &args.name {
        Some(name) => scope.named(name)?,
        None => scope.targets(),
    };
    let read = join_all(targets.iter().map(|target| read(*target, args)));
    let (read, stalled) = tokio::join!(read, stalled(&targets, scope));
    let (mut listed, mut ranked, mut problems) = (Listed::default(), Vec::new(), Vec::new());
    for one in read {
        match one {
            Ok(one) => {
                ranked.extend(one.groups.into_iter().enumerate());
                listed.messages.extend(one.messages);
                listed.estimated |= one.estimated;
            }
            Err(problem) => problems.push(problem),
        }
    }
    ranked.sort_by_key(|(rank, group)| (*rank, Reverse(group.messages)));
    if args.filter.group.is_none() {
        listed.other_groups = ranked.len().saturating_sub(args.limit as usize);
        ranked.truncate(args.limit as usize);
    }
    listed.groups = ranked.into_iter().map(|(_, group)| group).collect();
    listed.stalled = stalled;
    let unread = scope.unread.iter().filter(|_| args.name.is_none());
    let mut problems: Vec<_> = unread.chain(&problems).collect();
    problems.dedup();
    listed.errors = problems.iter().map(|one| one.text.clone()).collect();
    (scope.start.output).emit(&listed, |listed| human(listed, scope))?;
    Ok(problems.first().map_or(Exit::Ok, |problem| problem.exit))
}

async fn read(target: Target<'_>, args: &Failures) -> Result<Listed, Problem> {
    let known = target.inbox.and_then(|at| at.consumers.get(target.name));
    if known.is_some_and(|one| !one.estimated && one.retrying + one.postponed + one.dead == 0) {
        return Ok(Listed::default());
    }
    let (site, limit) = (target.site, args.limit as usize);
    let read = target.read(async {
        let mut failing = failures::read(site, &target.filter(&args.filter)).await?;
        let mut groups = failing.groups();
        let traced = groups.iter().take(limit).filter(|_| known.is_some());
        let ids: Vec<_> = traced.filter_map(|group| group.sample.id).collect();
        if !ids.is_empty() {
            for found in failures::find(site, &ids).await? {
                // Another attempt may have ended since, and a trace belongs to its own error.
                let own = groups.iter_mut().find(|group| group.sample.id == found.id);
                if let Some(group) = own.filter(|_| found.trace.is_some()) {
                    group.sample = found;
                }
            }
        }
        let listed = args.filter.group.as_ref().map_or(0, |_| limit);
        failing.messages.truncate(listed);
        Ok(Listed {
            groups,
            messages: failing.messages,
            estimated: failing.estimated,
            ..Listed::default()
        })
    });
    read.await
}

/// A pause, an outage or a missing destination fails no message, so an empty list would hide it.
async fn stalled(targets: &[Target<'_>], scope: &Scope<'_>) -> Vec<String> {
    let mut destinations = Vec::new();
    if let Some(first) = targets.first()
        && let Site::Destination(admin, _) = first.site
    {
        let reading = first.read(async { Ok(admin.reading(Counting::Bounded).await?) });
        // The listing itself reports a store that cannot be read.
        destinations = reading.await.map_or(Vec::new(), |r| r.status.destinations);
    }
    let why = |target: &Target<'_>| {
        let (place, resume) = (
            target.site.place(),
            scope.command("resume", target.name, ""),
        );
        let paused = format!("{place} is paused. Hint: {resume}");
        if let Some(inbox) = target.inbox {
            let own = inbox.consumers.get(target.name)?;
            let unfed = own.warnings.iter().find(|one| one.cause == "unfed");
            return own
                .paused_at
                .map(|_| paused)
                .or(unfed.map(|one| one.text.clone()));
        }
        let own = destinations.iter().find(|d| d.name == target.name)?;
        match own.lead.as_ref().map(|lead| &lead.state) {
            _ if own.paused => Some(paused),
            Some(LeadState::Outage { text }) => Some(format!("{place} is stalled: {text}")),
            Some(LeadState::Stopped { text }) => Some(format!("{place} failed to {text}")),
            _ => None,
        }
    };
    targets.iter().filter_map(why).collect()
}

fn human(listed: &Listed, scope: &Scope<'_>) -> String {
    let mut parts: Vec<_> = listed.groups.iter().map(|g| group(g, scope)).collect();
    if !listed.messages.is_empty() {
        parts.push(members(listed));
    }
    let mut end = match listed.groups.is_empty() {
        true if !listed.errors.is_empty() => String::new(),
        true => "no retrying, postponed or dead message matches\n".to_owned(),
        false if !listed.messages.is_empty() => {
            "`retry` and `discard` take this --group, or single IDs\n".to_owned()
        }
        false => "With the same --group, `failures` lists the messages, and `discard` abandons \
                  them\n"
            .to_owned(),
    };
    if listed.other_groups > 0 {
        let others = thousands(listed.other_groups as u64);
        end += &format!("more groups: {others}. Hint: pass a name, a filter or --limit\n");
    }
    if scope.start.admin.is_none() && scope.start.all.is_none() {
        end += "No destination was read: this database has no outbox of this version\n";
    }
    if listed.estimated {
        end += "Only the first 10,000 failures of a state were read. A repair covers all\n";
    }
    end.extend(listed.stalled.iter().map(|text| line(text) + "\n"));
    parts.push(end + &text::unread(&listed.errors));
    parts.join("\n")
}

fn group(group: &Group, scope: &Scope<'_>) -> String {
    let (sample, place, state) = (&group.sample, &group.place, group.state);
    let bound = if group.estimated { "at least " } else { "" };
    let most = if group.messages > 1 { "up to " } else { "" };
    let is_tried = group.attempts > 0 || state != MessageState::Postponed;
    let facts = fields([
        ("type", Some(group.event_type.clone())),
        ("topic", Some(group.topic.clone())),
        (
            "attempts",
            is_tried.then(|| format!("{most}{} so far", group.attempts)),
        ),
        ("last failed", group.last_at.map(time)),
        ("next try", group.next_attempt_at.map(due)),
        ("blocks", text::blocks(group.behind)),
        ("example", sample.id.map(|id| id.to_string())),
        ("store", sample.store.clone()),
        ("key", sample.key.clone()),
    ]);
    let retry = scope.command("retry", place.name(), &format!(" --group {}", group.group));
    let (count, error) = (text::messages(group.messages), text::error(sample));
    format!("{place}: {bound}{count} {state}\n{facts}{error}  Hint: after a fix, run {retry}\n")
}

fn members(listed: &Listed) -> String {
    let mut table = table([
        "ID", "STATE", "KEY", "ATTEMPTS", "NEXT TRY", "BLOCKS", "ERROR",
    ]);
    for entry in &listed.messages {
        let cells = [
            entry.id.map(|id| id.to_string()),
            Some(entry.state.to_string()),
            entry.key.clone(),
            Some(entry.attempts.to_string()),
            entry.next_attempt_at.map(due),
            Some(thousands(entry.behind)),
            entry.error.clone(),
        ];
        table.add_row(cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())));
    }
    let all: u64 = listed.groups.iter().map(|group| group.messages).sum();
    match all.saturating_sub(listed.messages.len() as u64) {
        0 => format!("{table}\n"),
        more => format!("{table}\n{} more. Hint: raise --limit\n", thousands(more)),
    }
}
