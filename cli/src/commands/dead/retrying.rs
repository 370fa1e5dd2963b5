//! Retrying messages: `outbox dead retry`, and what the other commands report about them.

use std::pin::Pin;

use outbox_core::{Admin, Counting, DeadLetterFilter};
use outbox_operations::dead::retry::{self, Retried, RetryPlan};
use outbox_operations::dead::{self, Filter, Grouped, Messages};
use uuid::Uuid;

use super::{filter, matching};
use crate::args::{DeadRetry, DeadSelection};
use crate::commands::lifecycle::notes;
use crate::commands::{Opened, hints, letters, resend};
use crate::exit::{Exit, Problem};
use crate::output::thousands;
use crate::store::InboxAddress;

/// A repair command that has not started.
pub type Repair<'a, T> = Pin<Box<dyn Future<Output = Result<T, Problem>> + Send + 'a>>;

/// Reports the failures that a repair at `destination` leaves alone, because they are a consumer's.
pub(super) async fn note_consumers(destination: &str, opened: Opened<'_>) {
    let others = notes::at_consumers(opened.into(), Some(destination)).await;
    if !others.is_empty() {
        opened
            .output
            .note(&format!("Not selected: {}", others.trim_end()));
    }
}

/// Plans to retry `ids`, or without them what `args` select.
pub(super) async fn plan_retry(
    args: &DeadRetry,
    ids: &[Uuid],
    opened: Opened<'_>,
) -> Result<RetryPlan, Problem> {
    let (name, filter) = (&args.destination, filter(&args.filter, None)?);
    let messages = match ids.is_empty() {
        true => args.filter.is_set().then_some(Messages::Matching(filter)),
        false => Some(Messages::Ids(ids.to_vec())),
    };
    match retry::plan(opened.admin, name, messages.as_ref()).await {
        Err(error) if ids.is_empty() => Err(explain(error.into(), name, opened).await),
        planned => Ok(planned?),
    }
}

pub(super) async fn print_result(retried: &Retried, opened: Opened<'_>) -> Result<Exit, Problem> {
    let (name, admin, output) = (&retried.destination, opened.admin, opened.output);
    let when = resend::when(admin).await;
    output.emit(retried, |retried| {
        let messages = thousands(retried.messages);
        let what = match retried.entire_destination {
            true => format!("{name}, with {messages} retrying messages,"),
            false => format!("{messages} messages at {name}"),
        };
        match retried.dry_run {
            true => format!("{what} would be retried now"),
            false if retried.messages == 0 => format!(
                "no message is retrying at {name}. If its relay is backing off, it tries again {when}"
            ),
            false => format!(
                "retry of {what} is requested; its relay applies it {when}, unless the \
                 destination is paused"
            ),
        }
    })?;
    Ok(Exit::Ok)
}

/// Runs `repair`. If that selects in bulk, reports the retrying messages that it leaves out.
pub(super) async fn with_unselected<T>(
    repair: Repair<'_, T>,
    selection: &DeadSelection,
    opened: Opened<'_>,
) -> Result<T, Problem> {
    if !selection.ids.is_empty() {
        return repair.await;
    }
    // Counted first, because the repair makes dead messages retrying.
    let note = match opened.output.json {
        true => None,
        false => unselected(selection, opened.admin).await?,
    };
    let done = match repair.await {
        Ok(done) => done,
        Err(problem) => return Err(explain(problem, &selection.destination, opened).await),
    };
    if let Some(note) = note {
        opened.output.note(&hints::usable(&note, opened.settings));
    }
    Ok(done)
}

/// Describes the retrying messages that match the filter of `selection`, and are not selected.
async fn unselected(
    selection: &DeadSelection,
    admin: &dyn Admin,
) -> Result<Option<String>, Problem> {
    let mut filter = matching(selection)?;
    let (name, was_retrying) = (&selection.destination, filter.is_retrying());
    // The untried messages are in no group, so a group leaves them out whatever their cause will
    // be.
    if was_retrying {
        (filter.group, filter.error) = (None, None);
    }
    (filter.retrying, filter.rejected_only, filter.expired) = (true, false, false);
    let grouped = dead::groups(admin, Some(name), &filter).await?;
    Ok(match (was_retrying, untried(&grouped)) {
        (false, _) => summary(&grouped).map(|summary| {
            format!("Not selected: {summary}. Hint: select them with --state retrying")
        }),
        (true, 0) => None,
        (true, _) if selection.untried => None,
        (true, untried) => Some(format!(
            "Not selected: {} retrying messages only wait for their target, and were not rejected. \
             Hint: `outbox dead retry -d {name}` tries them now, and --state retrying --untried \
             selects them",
            thousands(untried)
        )),
    })
}

/// Adds the retrying messages of `destination`, or else its consumers' dead letters, to an error
/// that says that nothing matched.
async fn explain(mut problem: Problem, destination: &str, opened: Opened<'_>) -> Problem {
    if problem.exit != Exit::NotFound {
        return problem;
    }
    // If they cannot be counted, the first error says more.
    let Ok(grouped) = count(opened.admin, Some(destination)).await else {
        return problem;
    };
    let failure = problem.text.split(". Hint:").next().unwrap_or_default();
    if let Some(summary) = summary(&grouped) {
        let untried = match untried(&grouped) {
            0 => "",
            _ => ". --untried adds those that only wait",
        };
        problem.text = format!(
            "{failure}. {summary}. Hint: select them with --state retrying, or with a --group from \
             `outbox dead groups -d {destination}`{untried}"
        );
    } else if let Some(store) = only_letters(destination, opened).await {
        problem.text = format!(
            "{failure}. The relay has no dead message there, but a consumer has dead letters. \
             Hint: `outbox dead letters{store}` lists them, and `outbox dead redrive --all{store}` \
             has them applied again"
        );
    }
    problem
}

/// If `destination` has no dead message and a consumer has dead letters, returns the flags that
/// select their inbox.
async fn only_letters(destination: &str, opened: Opened<'_>) -> Option<String> {
    let reading = opened.admin.reading(Counting::Bounded).await.ok()?;
    reading.tally(destination).filter(|tally| tally.dead == 0)?;
    let mut all = opened.settings.destinations.iter();
    let configured = all.find(|d| d.destination.name == destination);
    let target = configured.and_then(|d| d.inbox.as_ref());
    let filter = DeadLetterFilter {
        consumer: target.map(|target| target.consumer.clone()),
        limit: 1,
        ..DeadLetterFilter::default()
    };
    let (letters, flags) = match target.filter(|target| !target.is_own) {
        Some(target) => {
            let inbox = InboxAddress::of_target(target)?.open().await.ok()?;
            let flags = letters::selecting(target.database.as_ref()?);
            (inbox.dead_letters(&filter).await, flags)
        }
        None => (opened.inbox?.dead_letters(&filter).await, String::new()),
    };
    (!letters.ok()?.is_empty()).then_some(flags)
}

/// Counts the retrying messages of one destination, or of all.
pub(super) async fn count(
    admin: &dyn Admin,
    destination: Option<&str>,
) -> Result<Grouped, Problem> {
    let mut all = Filter::default();
    all.retrying = true;
    Ok(dead::groups(admin, destination, &all).await?)
}

/// Returns a sentence with the number of these retrying messages, if there are any.
pub(super) fn summary(retrying: &Grouped) -> Option<String> {
    let all = match retrying.messages() {
        0 => return None,
        1 => "1 message is retrying".to_owned(),
        all => format!("{} messages are retrying", thousands(all)),
    };
    Some(match untried(retrying) {
        0 => all,
        untried => format!("{all} ({} only waiting for the target)", thousands(untried)),
    })
}

fn untried(retrying: &Grouped) -> u64 {
    retrying.untried.values().sum()
}
