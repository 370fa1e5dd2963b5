//! Declares a relay's destinations in a store, unless that would do harm.

use std::collections::BTreeMap;
use std::sync::Arc;

use outbox_core::{Admin, Broker, Counting, Destination, StoreError};
use outbox_operations::difference::{Configuration, Configured, renamed};

use crate::brokers::set::Brokers;
use crate::error::RelayError;
use crate::logger;

/// Declares `destinations` with the guards of a relay's start. Call it before
/// [`BrokerSet::replace`](crate::BrokerSet::replace). `instance` is that relay's name.
///
/// The change applies at once, also beside relays with other settings. To wait for those, use
/// [`Reloader`](crate::Reloader) instead.
///
/// # Errors
/// [`RelayError::Renamed`], or the store's error. The store rejects a log directory that lacks the
/// messages sent so far. Its earlier destinations are then restored.
pub async fn declare(
    admin: &dyn Admin,
    destinations: &[Configured],
    brokers: &BTreeMap<String, Arc<dyn Broker>>,
    instance: &str,
) -> Result<(), RelayError> {
    declare_beside(admin, (destinations, &[]), brokers, instance).await
}

/// Like [`declare`], beside the `external` destinations of other programs.
pub(super) async fn declare_beside(
    admin: &dyn Admin,
    (destinations, external): (&[Configured], &[String]),
    brokers: &BTreeMap<String, Arc<dyn Broker>>,
    instance: &str,
) -> Result<(), RelayError> {
    let stored = admin.declared().await?;
    reject_new_name(destinations, external, &stored)?;
    let wanted: Vec<_> = destinations.iter().map(|d| d.destination.clone()).collect();
    let changed: Vec<_> = wanted
        .iter()
        .filter_map(|wanted| Some((&wanted.name, changes(wanted, &stored)?)))
        .filter(|(_, changes)| !changes.is_empty())
        .collect();
    let running = match changed.is_empty() {
        true => Vec::new(),
        false => other_relays(admin, instance).await?,
    };
    admin.declare(&wanted).await?;
    if let Err(rejected) = compare_logs(admin, brokers).await {
        // A relay that fails to start must not change the destinations of running ones.
        admin.declare(&stored).await?;
        return Err(rejected.into());
    }
    tracing::info!(target: logger::DECLARE, "declared the destinations");
    for (destination, changes) in changed {
        log_change(destination, &changes.join("; "), &running);
    }
    Ok(())
}

/// Rejects a new destination that looks like one of `stored` under another name.
pub(super) fn reject_new_name(
    destinations: &[Configured],
    external: &[String],
    stored: &[Destination],
) -> Result<(), RelayError> {
    let mut configuration = Configuration::default();
    configuration.destinations = destinations.to_vec();
    configuration.external = external.to_vec();
    let Some((old, new)) = renamed(&configuration, stored) else {
        return Ok(());
    };
    let (old, new) = (old.to_owned(), new.to_owned());
    Err(RelayError::Renamed { old, new })
}

/// Returns whether [`declare`] would add or change a destination.
pub(super) async fn differs(
    admin: &dyn Admin,
    destinations: &[Configured],
) -> Result<bool, StoreError> {
    let stored = admin.declared().await?;
    let mut all = destinations
        .iter()
        .map(|d| changes(&d.destination, &stored));
    Ok(all.any(|changes| changes.is_none_or(|changes| !changes.is_empty())))
}

/// Has the store compare each log directory with the one that its destination was delivered to.
/// A destination that is declared later is compared when its lease is claimed.
pub(super) async fn compare_logs(admin: &dyn Admin, brokers: &Brokers) -> Result<(), StoreError> {
    if brokers.values().all(|broker| broker.local_log().is_none()) {
        return Ok(());
    }
    for Destination { name, .. } in admin.declared().await? {
        if let Some(log) = brokers.get(&name).and_then(|broker| broker.local_log()) {
            admin.note_log(&name, log).await?;
        }
    }
    Ok(())
}

/// Returns `None` for a new destination.
fn changes(wanted: &Destination, stored: &[Destination]) -> Option<Vec<String>> {
    let stored = stored.iter().find(|stored| stored.name == wanted.name)?;
    Some(wanted.changes(stored))
}

/// Returns the names of the live relays, except `instance`.
async fn other_relays(admin: &dyn Admin, instance: &str) -> Result<Vec<String>, StoreError> {
    let relays = admin
        .reading(Counting::Bounded)
        .await?
        .status
        .relays
        .into_iter();
    let others = relays.filter(|r| r.alive && r.instance != instance);
    Ok(others.map(|r| r.instance).collect())
}

/// This relay may be the first with a new configuration, or the last with an old one. Only an
/// operator knows which.
fn log_change(destination: &str, changes: &str, running: &[String]) {
    match running.is_empty() {
        true => tracing::info!(
            target: logger::DECLARE,
            destination,
            changes,
            "the configuration has changed"
        ),
        false => tracing::warn!(
            target: logger::DECLARE,
            destination,
            changes,
            running = running.join(", "),
            "this relay's configuration differs from that of the running relays, and now applies \
             to them too. Hint: if it is outdated, correct it and restart this relay"
        ),
    }
}
