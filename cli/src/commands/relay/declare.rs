//! What a relay is to declare, guard and watch in one store. The library does the work.

use std::sync::Arc;

use outbox_core::Destination;
use outbox_operations::difference;
use outbox_relay::{RelayError, StoreOptions};

use crate::commands::configured::configuration;
use crate::commands::{hints, watching};
use crate::config::Settings;
use crate::exit::Problem;
use crate::redact::redact;

/// Returns the options for the store of `settings`.
pub fn store_options(settings: &Settings) -> StoreOptions {
    let mut options = StoreOptions::default();
    options.destinations = configuration(settings).destinations;
    options.name.clone_from(&settings.store_name);
    options.is_strict = true;
    // They are checked when they are opened: once for all stores, and also at a reload.
    options.checks_brokers = false;
    options.watches_inbox = Some(!watching::lists_own_inbox(settings));
    // A dashboard records the history itself.
    options.records_history = settings.ui.history && settings.ui.listen.is_none();
    let (name, schema) = (settings.store_name.clone(), settings.store.schema.clone());
    options.adapt_text = Arc::new(move |text| {
        let text = redact(text).replace("`update outbox.", &format!("`update {schema}."));
        match &name {
            Some(name) => hints::with_store(&text, name),
            None => text,
        }
    });
    options.external.clone_from(&settings.external);
    options
}

/// Returns the destinations as a store knows them.
pub fn destinations(settings: &Settings) -> Vec<Destination> {
    let all = settings.destinations.iter();
    all.map(|d| d.destination.clone()).collect()
}

/// The relay has logged those for which it `stands_by`.
pub fn log_destinations(settings: &Settings, stands_by: impl Fn(&str) -> bool) {
    let all = settings.destinations.iter().map(|d| &d.destination);
    for destination in all.filter(|destination| !stands_by(&destination.name)) {
        tracing::info!(
            destination = destination.name,
            broker = destination.broker,
            topics = ?destination.patterns.iter().map(|p| p.as_str()).collect::<Vec<_>>(),
            "delivering"
        );
    }
    for destination in &settings.external {
        tracing::info!(destination, "left to another program");
    }
}

/// Rejects a renamed destination, which would send every retained message again.
pub fn reject_new_name(settings: &Settings, stored: &[Destination]) -> Result<(), Problem> {
    let configuration = configuration(settings);
    let Some((old, new)) = difference::renamed(&configuration, stored) else {
        return Ok(());
    };
    let (old, new) = (old.to_owned(), new.to_owned());
    Err(RelayError::Renamed { old, new }.into())
}
