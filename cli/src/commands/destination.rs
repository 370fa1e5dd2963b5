//! `outbox destination`: lists and changes destinations.

use outbox_core::{Admin, Count, Counting, Visitor};
use outbox_operations::destination::{self, Changed, Listed};
use outbox_operations::fleet::{self, Applied, CaughtUp, Choice, Skips};
use outbox_operations::visits;

use super::configured::configuration;
use super::{ask, hints};
use crate::args::{Consent, Destination};
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::{Output, table, thousands};
use crate::signals;
use crate::time::short;

/// Runs one of the sub-commands.
pub async fn run(
    args: &Destination,
    admin: &dyn Admin,
    settings: &Settings,
    output: Output,
) -> Result<Exit, Problem> {
    match args {
        Destination::List => {
            let listed = destination::list(admin).await?;
            let visitor = visits::visitor(admin).await?;
            output.emit(&listed, |listed| human_list(listed, visitor.as_ref()))?;
        }
        Destination::Pause { name, .. } => {
            let text = match is_paused(name, admin).await? {
                true => "already paused. Nothing was changed",
                false => {
                    "paused. Its relay stops sending within a second, and its messages are retained"
                }
            };
            print_result(&destination::pause(admin, name).await?, text, output)?;
        }
        Destination::Resume { name, .. } => {
            let text = match is_paused(name, admin).await? {
                true => "resumed",
                false => "not paused. Nothing was changed. Hint: `outbox resume` covers consumers",
            };
            print_result(&destination::resume(admin, name).await?, text, output)?;
        }
        Destination::Remove { name, consent, .. } => {
            remove(name, consent, admin, settings, output).await?
        }
        Destination::Rename { old, new, .. } => rename(old, new, admin, settings, output).await?,
        Destination::Apply {
            name,
            relay,
            same_broker,
            dry_run,
            ..
        } => {
            let choice = Choice {
                relay: relay.as_deref(),
                is_same_broker: *same_broker,
                is_dry_run: *dry_run,
            };
            let applied = fleet::apply(admin, name, choice).await?;
            output.emit(&applied, |applied| human_applied(applied, *same_broker))?;
        }
        Destination::CatchUp {
            name,
            discard,
            dry_run,
            ..
        } => {
            let action = match (dry_run, discard) {
                (true, _) => Skips::Count,
                (_, true) => Skips::Discard,
                _ => Skips::Send,
            };
            let done = fleet::catch_up(admin, name, action).await?;
            output.emit(&done, |done| human_caught_up(done, action))?;
        }
    }
    Ok(Exit::Ok)
}

fn human_applied(applied: &Applied, is_same_broker: bool) -> String {
    let Applied {
        destination, relay, ..
    } = applied;
    let done = match (applied.applied, is_same_broker) {
        (true, false) => "now has the settings of",
        (true, true) => "now also accepts the address of",
        (false, false) => "would get the settings of",
        (false, true) => "would also accept the address of",
    };
    format!(
        "{destination}: {done} relay {relay}: {}",
        applied.changes.join("; ")
    )
}

fn human_caught_up(done: &CaughtUp, action: Skips) -> String {
    let name = &done.destination;
    let messages = Count::new(done.messages, true).of("skipped message");
    let topics = done.topics.join(", ");
    match action {
        _ if done.messages == 0 => format!("{name}: no skipped messages are left"),
        Skips::Send => format!("{name}: queued {messages} of {topics}"),
        Skips::Discard => format!("{name}: {messages} of {topics} will not be sent"),
        _ => format!("{name}: {messages} of {topics}. Nothing was changed"),
    }
}

async fn is_paused(name: &str, admin: &dyn Admin) -> Result<bool, Problem> {
    let all = admin.destinations().await?;
    Ok(all.iter().any(|d| d.name == name && d.paused))
}

fn print_result(changed: &Changed, text: &str, output: Output) -> Result<(), Problem> {
    output.emit(changed, |d| format!("{}: {text}", d.destination))
}

pub(super) async fn remove(
    name: &str,
    consent: &Consent,
    admin: &dyn Admin,
    settings: &Settings,
    output: Output,
) -> Result<(), Problem> {
    let plan = destination::plan_removal(admin, name).await?;
    let reading = admin.reading(Counting::Exact).await?;
    let figures = reading
        .tally(name)
        .map(|t| [t.waiting, t.scheduled, t.dead]);
    let [waiting, scheduled, dead] = figures.unwrap_or_default().map(thousands);
    let lost = format!("{waiting} waiting, {scheduled} scheduled and {dead} dead messages");
    if consent.dry_run {
        return output.emit(plan.preview(), |_| {
            format!("removing {name} would discard {lost}")
        });
    }
    check_stays_removed(name, admin, settings).await?;
    if !consent.yes {
        let question = format!("Remove destination {name:?} and discard {lost}?");
        ask::confirm(&format!("remove destination {name:?}"), &question, output)?;
    }
    let text = "removed. A relay that still has it in its configuration creates it again if it starts alone";
    print_result(&plan.execute(admin).await?, text, output)
}

/// A relay with several stores leads no destination of an idle one, so the store cannot reject the
/// removal. That relay would declare the destination again at its next visit.
async fn check_stays_removed(
    name: &str,
    admin: &dyn Admin,
    settings: &Settings,
) -> Result<(), Problem> {
    let Some(Visitor { instance, .. }) = visits::visitor(admin).await? else {
        return Ok(());
    };
    let configured = configuration(settings);
    let mut names = configured.destinations.iter().map(|d| &d.destination.name);
    let hint = if !configured.from_file {
        "pass the relay's file with --config, to show that it no longer has the destination"
    } else if names.any(|configured| configured == name) {
        "remove it from the configuration, and restart the relays first. To stop it in this store \
         only, use `outbox destination pause NAME`"
    } else {
        return Ok(());
    };
    let text = format!(
        "remove destination {name:?}: relay {instance} visits this store. It declares each of its \
         destinations again, and then resends every retained message. Hint: {hint}"
    );
    Err(Problem::new(Exit::Refused, text))
}

async fn rename(
    old: &str,
    new: &str,
    admin: &dyn Admin,
    settings: &Settings,
    output: Output,
) -> Result<(), Problem> {
    let renamed = destination::rename(admin, old, new, &signals::shutdown(output)?).await?;
    let paused = match renamed.still_paused {
        true => format!(". It is still paused: run `outbox destination resume {new}`"),
        false => String::new(),
    };
    let text = format!(
        "renamed to {new}. Use that name in the relay's configuration and restart the relay{paused}"
    );
    print_result(&renamed, &hints::usable(&text, settings), output)
}

fn human_list(listed: &Listed, visitor: Option<&Visitor>) -> String {
    if listed.destinations.is_empty() {
        return "none: `outbox relay` creates the configured destinations at startup".to_owned();
    }
    let mut table = table(["DESTINATION", "SERVED BY", "TOPICS"]);
    for d in &listed.destinations {
        let idle = short(d.idle_seconds.unwrap_or_default());
        let served = match (&d.led_by, d.paused) {
            (Some(relay), false) => relay.clone(),
            (Some(relay), true) => format!("{relay} (pausing)"),
            (None, true) => format!("(paused for {idle})"),
            (None, false) => match visitor {
                Some(visitor) => format!("(idle for {idle}; {} visits)", visitor.instance),
                None => format!("(no relay for {idle})"),
            },
        };
        table.add_row([d.name.clone(), served, d.patterns.join(" ")]);
    }
    let all = &listed.destinations;
    let unserved = all
        .iter()
        .filter(|d| d.led_by.is_none() && !d.paused && visitor.is_none());
    let conclusion = match (unserved.count(), all.iter().find(|d| d.paused)) {
        (0, None) => "A relay serves every destination.".to_owned(),
        (0, Some(paused)) => format!(
            "A relay serves every destination that is not paused.\nNext: `outbox resume {}`",
            paused.name
        ),
        (unserved, _) => format!(
            "No relay serves {}.\nNext: `outbox relay`",
            outbox_operations::text::count(unserved as u64, "destination")
        ),
    };
    format!("{table}\n\n{conclusion}")
}
