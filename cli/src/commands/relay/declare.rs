//! Declares a relay's destinations in a store, unless that would do harm.

use outbox_core::{Admin, Destination};
use outbox_operations::difference::{self, Difference};

use crate::brokers;
use crate::commands::configured::configuration;
use crate::config::Settings;
use crate::config::value::Span;
use crate::exit::{Exit, Problem};

/// Rejects a size limit that this login could never enforce.
pub async fn check_max_size(settings: &Settings, admin: &dyn Admin) -> Result<(), Problem> {
    let maintenance = &settings.maintenance;
    if maintenance.max_size.is_none() {
        return Ok(());
    }
    let minimum = admin.disk_use().await?.unwrap_or_default().retention_min;
    if minimum.is_zero() || minimum < maintenance.retention.0 {
        return Ok(());
    }
    let text = format!(
        "start the relay: maintenance.max_size would have no effect, because the store keeps \
         messages for at least {}, and this login may not shorten that. Hint: as an operator, \
         run `update {}.keeping set retention = '1 hour'` with the shortest retention that you \
         accept",
        Span(minimum),
        settings.store.schema
    );
    Err(Problem::new(Exit::Config, text))
}

/// Declares the destinations in the store. `instance` is this relay's name.
pub async fn declare(
    settings: &Settings,
    admin: &dyn Admin,
    instance: &str,
) -> Result<(), Problem> {
    let differences = difference::find(admin, &configuration(settings)).await?;
    let before = admin.declared().await?;
    let running = match differences.is_empty() {
        true => Vec::new(),
        false => other_relays(admin, instance).await?,
    };
    refuse_new_name(settings, &before)?;
    admin.declare(&destinations(settings)).await?;
    if let Err(refused) = brokers::note_logs(&settings.destinations, admin).await {
        // A relay that does not run must not decide for those that do.
        admin.declare(&before).await?;
        return Err(refused);
    }
    warn_of_others(differences, &running);
    Ok(())
}

/// Returns the destinations as a store knows them.
pub fn destinations(settings: &Settings) -> Vec<Destination> {
    let all = settings.destinations.iter();
    all.map(|d| d.destination.clone()).collect()
}

pub fn log_destinations(settings: &Settings) {
    for destination in settings.destinations.iter().map(|d| &d.destination) {
        tracing::info!(
            destination = destination.name,
            broker = destination.broker,
            topics = ?destination.patterns.iter().map(|p| p.as_str()).collect::<Vec<_>>(),
            "delivering"
        );
    }
}

/// Returns the names of the live relays, except `instance`.
async fn other_relays(admin: &dyn Admin, instance: &str) -> Result<Vec<String>, Problem> {
    let relays = admin.status().await?.relays.into_iter();
    let others = relays.filter(|r| r.alive && r.instance != instance);
    Ok(others.map(|r| r.instance).collect())
}

/// It would send everything that is retained once more.
pub fn refuse_new_name(settings: &Settings, stored: &[Destination]) -> Result<(), Problem> {
    let configuration = configuration(settings);
    let Some((old, new)) = difference::renamed(&configuration, stored) else {
        return Ok(());
    };
    let text = format!(
        "start destination {new:?}: it is new, and {old:?}, which has the same topics, is no \
         longer in the configuration. Hint: if it was renamed, restore the name {old:?} or run \
         `outbox destination rename {old} {new}` to keep its cursor. Otherwise set `start = \
         \"beginning\"` to send all retained messages, or `start = \"end\"` to send only new ones"
    );
    Err(Problem::new(Exit::Refused, text))
}

/// Says what this relay has changed under others that run. It may be the first one with a new file, or one
/// that was forgotten with an old one: only a person can tell.
fn warn_of_others(differences: Vec<Difference>, running: &[String]) {
    for Difference {
        destination,
        changes,
        ..
    } in differences
    {
        let changes = changes.join("; ");
        match running.is_empty() {
            true => tracing::info!(destination, changes, "the configuration has changed"),
            false => tracing::warn!(
                destination,
                changes,
                running = running.join(", "),
                "this relay's configuration differs from that of the running relays, and now \
                 applies to them too. Hint: if it is outdated, correct it and restart this relay"
            ),
        }
    }
}
