//! `outbox dead`: messages whose delivery has failed.

mod edit;
pub(super) mod planned;
mod retrying;
pub(super) mod show;

use chrono::Utc;
use outbox_core::{Admin, Selection};
use outbox_operations::dead::trial::{self, TrialOptions};
use outbox_operations::dead::{self, Filter, Messages};

use super::lifecycle::notes;
use super::{Opened, ask};
use crate::args::{DeadFilter, DeadMessages, DeadResend, DeadSelection, FailedState};
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::{Output, thousands};
use crate::store::InboxAddress;
use crate::time::between;

/// Runs one of the sub-commands.
pub(super) async fn run(command: &DeadMessages, opened: Opened<'_>) -> Result<Exit, Problem> {
    let (settings, admin, output) = (opened.settings, opened.admin, opened.output);
    let (selection, repair): (_, retrying::Repair<'_, Exit>) = match command {
        DeadMessages::List(args) => return show::list(args, opened).await,
        DeadMessages::Show { id } => return show::message(*id, opened).await,
        DeadMessages::Groups(args) => return show::groups(args, opened).await,
        DeadMessages::Resend(args) if args.trial => (
            &args.selection,
            Box::pin(trial(args, admin, settings, output)),
        ),
        DeadMessages::Edit(args) if args.trial || args.patch.is_none() => {
            (&args.selection, Box::pin(edit::run(args, admin, output)))
        }
        _ => return planned::run(command, opened).await,
    };
    retrying::note_consumers(&selection.destination, opened).await;
    warn(command, &selection.ids, opened).await;
    retrying::with_unselected(repair, selection, opened).await
}

/// Warns of a repair that changes a key's order, or that a consumer will skip. `ids` are the named
/// messages that this store has. The repair itself reports any error.
pub(super) async fn warn(command: &DeadMessages, ids: &[uuid::Uuid], opened: Opened<'_>) {
    let args = match command {
        _ if opened.output.json => return,
        DeadMessages::Resend(args) => &args.selection,
        DeadMessages::Edit(args) => &args.selection,
        DeadMessages::Unblock(_) => {
            let text = "Warning: this changes the order of a key. Its later messages go first";
            return opened.output.note(text);
        }
        _ => return,
    };
    let (name, named) = (&args.destination, Selection::Ids(ids.to_vec()));
    if !ids.is_empty() && notes::warn_of_duplicates(opened.into(), name, &named).await {
        return;
    }
    if let Ok(messages) = messages(args, ids)
        && let Ok(count) = dead::reordered(opened.admin, name, &messages).await
    {
        notes::warn_of_order(count, opened.output);
    }
}

async fn trial(
    args: &DeadResend,
    admin: &dyn Admin,
    settings: &Settings,
    output: Output,
) -> Result<Exit, Problem> {
    let destination = &args.selection.destination;
    let plan = trial::plan(admin, destination, &matching(&args.selection)?).await?;
    let mut options = TrialOptions::default();
    options.timeout = args.patience.0;
    options.rate = args.rate.unwrap_or(options.rate);
    if let Some((url, consumer)) = args.inbox.as_ref().zip(args.consumer.as_ref()) {
        let address = InboxAddress::of_store(url, args.inbox_schema.as_ref(), settings)?;
        options.applied_by = Some((address.open().await?, consumer.clone()));
    }
    let tried = plan.execute(admin, &options, &output.bars()).await?;
    output.emit(&tried, |tried| {
        let (messages, trial) = (thousands(tried.messages), tried.trial);
        format!("resent {messages} messages to {destination}, starting with {trial}")
    })?;
    Ok(Exit::Ok)
}

/// Asks the user, unless the messages were named by id.
fn confirm(
    (verb, asks): (&str, &str),
    count: u64,
    args: &DeadSelection,
    output: Output,
) -> Result<(), Problem> {
    if count == 0 || !args.ids.is_empty() || args.consent.yes {
        return Ok(());
    }
    let what = format!("{} messages at {:?}", thousands(count), args.destination);
    ask::confirm(
        &format!("{verb} {what}"),
        &format!("{asks} {what}?"),
        output,
    )
}

fn messages(args: &DeadSelection, ids: &[uuid::Uuid]) -> Result<Messages, Problem> {
    Ok(match ids.is_empty() {
        true => Messages::Matching(matching(args)?),
        false => Messages::Ids(ids.to_vec()),
    })
}

fn matching(args: &DeadSelection) -> Result<Filter, Problem> {
    let (now, mut filter) = (Utc::now(), filter(&args.filter, args.state)?);
    filter.since = args.since.map(|since| since.resolve(now));
    filter.until = args.until.map(|until| until.resolve(now));
    filter.expired = args.expired;
    filter.rejected_only = !args.untried;
    Ok(filter)
}

fn filter(args: &DeadFilter, state: Option<FailedState>) -> Result<Filter, Problem> {
    let mut filter = Filter::default();
    filter.group = args.group.clone();
    filter.topic = args.topic.clone();
    filter.key = args.key.clone();
    filter.error = args.error.clone();
    filter.failed_between = between(&args.failed_between, Utc::now());
    filter.retrying = state == Some(FailedState::Retrying);
    if state == Some(FailedState::Dead) && filter.is_retrying() {
        let text =
            "select dead messages: --group names a group of retrying ones. Hint: omit --state";
        return Err(Problem::new(Exit::Config, text));
    }
    Ok(filter)
}
