//! Retrying messages: `outbox dead retry`, and what the other commands report about them.

use std::pin::Pin;

use outbox_core::Admin;
use outbox_operations::dead::{self, Filter, Grouped, Messages, retry};

use super::{filter, matching};
use crate::args::{DeadRetry, DeadSelection};
use crate::commands::{hints, resend};
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::{Output, thousands};

/// A repair command that has not started.
pub(super) type Repair<'a> = Pin<Box<dyn Future<Output = Result<Exit, Problem>> + Send + 'a>>;

pub(super) async fn retry(
    args: &DeadRetry,
    admin: &dyn Admin,
    output: Output,
) -> Result<Exit, Problem> {
    let (name, filter) = (&args.destination, filter(&args.filter, None)?);
    let messages = match args.ids.is_empty() {
        true => args.filter.is_set().then_some(Messages::Matching(filter)),
        false => Some(Messages::Ids(args.ids.clone())),
    };
    let plan = match retry::plan(admin, name, messages.as_ref()).await {
        Ok(plan) => plan,
        Err(error) if args.ids.is_empty() => return Err(explain(error.into(), name, admin).await),
        Err(error) => return Err(error.into()),
    };
    let retried = match args.dry_run {
        true => plan.preview().clone(),
        false => plan.execute(admin).await?,
    };
    let when = resend::when(admin).await;
    output.emit(&retried, |retried| {
        let messages = thousands(retried.messages);
        let what = match retried.entire_destination {
            true => format!("{name}, with {messages} retrying messages,"),
            false => format!("{messages} messages at {name}"),
        };
        match retried.dry_run {
            true => format!("{what} would be retried now"),
            false => format!(
                "retry of {what} is requested; its relay applies it {when}, unless the \
                 destination is paused"
            ),
        }
    })?;
    Ok(Exit::Ok)
}

/// Runs `repair`. If that selects in bulk, reports the retrying messages that it leaves out.
pub(super) async fn with_unselected(
    repair: Repair<'_>,
    selection: &DeadSelection,
    admin: &dyn Admin,
    settings: &Settings,
    output: Output,
) -> Result<Exit, Problem> {
    if !selection.ids.is_empty() {
        return repair.await;
    }
    // Counted first, because the repair makes dead messages retrying.
    let note = match output.json {
        true => None,
        false => unselected(selection, admin).await?,
    };
    let exit = match repair.await {
        Ok(exit) => exit,
        Err(problem) => return Err(explain(problem, &selection.destination, admin).await),
    };
    if let Some(note) = note {
        eprintln!("{}", hints::usable(&note, settings));
    }
    Ok(exit)
}

/// Describes the retrying messages that match the filter of `selection`, and are not selected.
async fn unselected(
    selection: &DeadSelection,
    admin: &dyn Admin,
) -> Result<Option<String>, Problem> {
    let mut filter = matching(selection)?;
    let (name, was_retrying) = (&selection.destination, filter.is_retrying());
    // The untried messages are in no group, so a group leaves them out whatever their cause will be.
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

/// Adds the retrying messages of `destination` to an error that says that nothing matched.
async fn explain(mut problem: Problem, destination: &str, admin: &dyn Admin) -> Problem {
    if problem.exit != Exit::NotFound {
        return problem;
    }
    // If they cannot be counted, the first error says more.
    let Ok(grouped) = count(admin, Some(destination)).await else {
        return problem;
    };
    if let Some(summary) = summary(&grouped) {
        let failure = problem.text.split(". Hint:").next().unwrap_or_default();
        let untried = match untried(&grouped) {
            0 => "",
            _ => ". --untried adds those that only wait",
        };
        problem.text = format!(
            "{failure}. {summary}. Hint: select them with --state retrying, or with a --group from \
             `outbox dead groups -d {destination}`{untried}"
        );
    }
    problem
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
