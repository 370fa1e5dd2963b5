//! `outbox destination`: who serves the store's destinations, and decisions about them.

use std::time::Duration;

use outbox_core::{Admin, Removal, Served};
use serde::Serialize;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::ask;
use crate::args::{Consent, Destination};
use crate::exit::{Exit, Problem};
use crate::output::{Output, table, thousands};
use crate::signals;
use crate::time::short;

/// How long a relay has to finish what is in flight and to hand a destination back.
const HAND_BACK_MAX: Duration = Duration::from_secs(15);

/// Pause between two looks at it.
const LOOK_PERIOD: Duration = Duration::from_millis(200);

#[derive(Debug, Serialize)]
struct Listed {
    destinations: Vec<Served>,
}

#[derive(Debug, Serialize)]
struct Done<'a> {
    destination: &'a str,
    done: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    removal: Option<Removal>,
}

/// Runs one of the sub-commands.
pub async fn run(args: &Destination, admin: &dyn Admin, output: Output) -> Result<Exit, Problem> {
    match args {
        Destination::List => {
            let destinations = admin.destinations().await?;
            output.emit(&Listed { destinations }, human_list)?;
        }
        Destination::Pause { name } => {
            admin.pause(name, true).await?;
            let text =
                "paused: its relay stops within a second, and retention keeps everything for it";
            done(name, "paused", text, output)?;
        }
        Destination::Resume { name } => {
            admin.pause(name, false).await?;
            done(name, "resumed", "goes on where it stands", output)?;
        }
        Destination::Remove { name, consent } => remove(name, consent, admin, output).await?,
        Destination::Rename { old, new } => rename(old, new, admin, output).await?,
    }
    Ok(Exit::Ok)
}

fn done(name: &str, done: &'static str, text: &str, output: Output) -> Result<(), Problem> {
    let done = Done {
        destination: name,
        done,
        removal: None,
    };
    output.emit(&done, |d| format!("{}: {text}", d.destination))
}

async fn remove(
    name: &str,
    consent: &Consent,
    admin: &dyn Admin,
    output: Output,
) -> Result<(), Problem> {
    let removal = admin.removal(name).await?;
    let lost = format!(
        "{} messages that were not sent yet, {} that wait for another attempt or their time, {} dead ones",
        thousands(removal.pending),
        thousands(removal.waiting),
        thousands(removal.dead)
    );
    let mut done = Done {
        destination: name,
        done: "nothing",
        removal: Some(removal),
    };
    if consent.dry_run {
        return output.emit(&done, |_| format!("{name} would give up {lost}"));
    }
    if !consent.yes {
        let question = format!("Remove destination {name:?}, and give up {lost}?");
        ask::confirm(&format!("remove destination {name:?}"), &question, output)?;
    }
    admin.remove(name).await?;
    done.done = "removed";
    output.emit(&done, |_| {
        format!(
            "{name}: removed. A relay that still has it in its file declares it anew when it starts"
        )
    })
}

/// What was sent and not settled would be sent again under the new name: so its relay hands it back first.
async fn rename(old: &str, new: &str, admin: &dyn Admin, output: Output) -> Result<(), Problem> {
    let stop = signals::shutdown(output)?;
    let before = find(old, admin).await?;
    let was_paused = before.as_ref().is_some_and(|d| d.paused);
    let pauses = !was_paused && before.is_some_and(|d| d.led_by.is_some());
    let renamed = hand_over(old, new, pauses, admin, &stop).await;
    if pauses {
        let name = if renamed.is_ok() { new } else { old };
        resume(name, admin, renamed.as_ref().err()).await?;
    }
    renamed?;
    let paused = match was_paused {
        true => format!(". It is still paused: `outbox destination resume {new}`"),
        false => String::new(),
    };
    let text = format!(
        "is called {new} now: call it so in the relay's file, and start the relay again{paused}"
    );
    done(old, "renamed", &text, output)
}

/// Renames the destination once no relay leads it any more. Whoever calls this lets it go on, however it ends.
async fn hand_over(
    old: &str,
    new: &str,
    pauses: bool,
    admin: &dyn Admin,
    stop: &CancellationToken,
) -> Result<(), Problem> {
    if pauses {
        admin.pause(old, true).await?;
    }
    wait_until_idle(old, admin, stop).await?;
    Ok(admin.rename(old, new).await?)
}

/// Lets a destination go on that was paused to be renamed; `renaming` is why it was not.
async fn resume(name: &str, admin: &dyn Admin, renaming: Option<&Problem>) -> Result<(), Problem> {
    let Err(error) = admin.pause(name, false).await else {
        return Ok(());
    };
    let before = renaming.map_or_else(String::new, |problem| format!("{}. Then: ", problem.text));
    let text = format!(
        "{before}resume destination {name:?}, which was paused to be renamed: {error}. Nothing is sent to it. Cure: \
         `outbox destination list` says what it is called now, `outbox destination resume` lets it go on"
    );
    Err(Problem::new(Problem::from(error).exit, text))
}

async fn find(name: &str, admin: &dyn Admin) -> Result<Option<Served>, Problem> {
    let all = admin.destinations().await?;
    Ok(all.into_iter().find(|d| d.name == name))
}

/// Returns after a while in any case: the store refuses then, and says who leads it.
async fn wait_until_idle(
    name: &str,
    admin: &dyn Admin,
    stop: &CancellationToken,
) -> Result<(), Problem> {
    let end = Instant::now() + HAND_BACK_MAX;
    while Instant::now() < end && find(name, admin).await?.is_some_and(|d| d.led_by.is_some()) {
        tokio::select! {
            () = stop.cancelled() => return Err(signals::interrupted()),
            () = tokio::time::sleep(LOOK_PERIOD) => {}
        }
    }
    Ok(())
}

fn human_list(listed: &Listed) -> String {
    if listed.destinations.is_empty() {
        return "none: `outbox relay` declares those of its configuration".to_owned();
    }
    let mut table = table(["DESTINATION", "SERVED BY", "TOPICS"]);
    for d in &listed.destinations {
        let idle = short(d.idle_seconds.unwrap_or_default());
        let served = match (&d.led_by, d.paused) {
            (Some(relay), false) => relay.clone(),
            (Some(relay), true) => format!("{relay}, until it has stopped"),
            (None, true) => format!("(paused for {idle})"),
            (None, false) => format!("(nobody for {idle})"),
        };
        table.add_row([d.name.clone(), served, d.patterns.join(" ")]);
    }
    table.to_string()
}
