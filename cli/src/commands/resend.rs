//! `outbox resend`: sends messages again, whatever their state.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use outbox_core::{Admin, Selection};
use outbox_operations::resend::ResendPlan;
use outbox_operations::{Requested, resend, visits};
use uuid::Uuid;

use super::lifecycle::notes;
use super::{Opened, ask};
use crate::args;
use crate::exit::{Exit, Problem};
use crate::input::ids::{IdColumns, Ids};
use crate::output::{Output, thousands};

/// Most IDs that one `--ids` file may have. They are passed to the store in one statement.
const FILE_IDS_MAX: usize = 100_000;

/// Runs the command. A time range may cover far more messages than expected, so their number is
/// shown first.
pub(super) async fn run(args: &args::Resend, opened: Opened<'_>) -> Result<Exit, Problem> {
    let (destination, admin, output) = (&args.destination, opened.admin, opened.output);
    if args.cancel {
        return cancel(destination, admin, output).await;
    }
    let selection = selection(args, named_ids(&args.ids, &args.file)?, Utc::now());
    let plan = resend::plan(admin, destination, selection.clone()).await?;
    notes::warn_of_resend(opened.into(), destination, &selection).await;
    if args.consent.dry_run {
        return print_result(plan.preview(), admin, output).await;
    }
    if args.since.is_some() && !args.consent.yes {
        confirm(plan.preview().messages, destination, output)?;
    }
    execute(args, &plan, admin, output).await
}

/// Returns `ids`, or the time range of `--since`.
pub(super) fn selection(args: &args::Resend, ids: Vec<Uuid>, now: DateTime<Utc>) -> Selection {
    match args.since {
        None => Selection::Ids(ids),
        Some(since) => Selection::Window {
            since: since.resolve(now),
            until: args.until.map_or(now, |until| until.resolve(now)),
            topic: args.topic.clone(),
            key: args.key.clone(),
        },
    }
}

pub(super) async fn execute(
    args: &args::Resend,
    plan: &ResendPlan,
    admin: &dyn Admin,
    output: Output,
) -> Result<Exit, Problem> {
    let requested = match args.wait {
        true => {
            plan.execute_and_wait(admin, args.rate, &output.bars())
                .await?
        }
        false => plan.execute(admin, args.rate).await?,
    };
    print_result(&requested, admin, output).await
}

/// Returns the IDs on the command line and in the file of `--ids`.
pub(super) fn named_ids(named: &[Uuid], file: &args::IdFile) -> Result<Vec<Uuid>, Problem> {
    let Some(path) = &file.ids_file else {
        return Ok(named.to_vec());
    };
    let columns = IdColumns {
        id: file.id_column.clone(),
        time: None,
    };
    let invalid = |text| Problem::new(Exit::Input, format!("read the IDs in {text}"));
    let mut file = Ids::open_list(path, &columns).map_err(invalid)?;
    let mut ids = BTreeSet::from_iter(named.to_vec());
    loop {
        let page = file.read().map_err(invalid)?;
        if page.is_empty() {
            return Ok(ids.into_iter().collect());
        }
        ids.extend(page.iter().map(|sighting| sighting.id));
        if ids.len() > FILE_IDS_MAX {
            return Err(invalid(format!(
                "{}: more than {FILE_IDS_MAX} IDs, the limit. Hint: split it, or use --since",
                path.display()
            )));
        }
    }
}

/// Asks the user to confirm a resend of `count` messages.
pub(super) fn confirm(count: u64, destination: &str, output: Output) -> Result<(), Problem> {
    let count = thousands(count);
    let doing = format!("resend {count} messages to {destination:?}");
    let question = format!("Resend {count} messages to {destination:?}?");
    ask::confirm(&doing, &question, output)
}

/// Returns when a relay takes up a request.
pub(super) async fn when(admin: &dyn Admin) -> &'static str {
    // The request is made, so an error here must not fail the command.
    match visits::visitor(admin).await {
        Ok(Some(_)) => "by its next visit to this store",
        _ => "immediately",
    }
}

/// Prints a request. Exits with [`Exit::NotFound`] if it named an unknown message.
pub(super) async fn print_result(
    requested: &Requested,
    admin: &dyn Admin,
    output: Output,
) -> Result<Exit, Problem> {
    let when = when(admin).await;
    output.emit(requested, |r| {
        let (action, messages) = (r.action.as_str(), thousands(r.messages));
        let summary = match (r.dry_run, r.done) {
            (true, _) => format!(
                "{action} would affect {messages} messages at {}",
                r.destination
            ),
            (_, true) => format!(
                "{action} of {messages} messages at {} is done",
                r.destination
            ),
            _ => format!(
                "{action} of {messages} messages at {} is requested; its relay applies it \
                 {when}, unless the destination is paused",
                r.destination
            ),
        };
        let unknown = r.unknown.iter().map(|id| format!("\nnot found: {id}"));
        unknown.fold(summary, |summary, line| summary + &line)
    })?;
    Ok(match requested.unknown.is_empty() {
        true => Exit::Ok,
        false => Exit::NotFound,
    })
}

async fn cancel(destination: &str, admin: &dyn Admin, output: Output) -> Result<Exit, Problem> {
    let cancelled = resend::cancel(admin, destination).await?;
    output.emit(&cancelled, |c| {
        if c.cancelled == 0 {
            return format!("{destination}: no resend is queued. Nothing was changed");
        }
        let messages = thousands(c.cancelled);
        format!(
            "{}: cancelled the resend of {messages} messages",
            c.destination
        )
    })?;
    Ok(Exit::Ok)
}
