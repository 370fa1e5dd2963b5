//! Guards the store against the destination that a relay uses when none is configured.
//!
//! That destination covers every topic and writes to a local directory. On a shared store it
//! outlives the relay, holds up retention, and hides topics that no real destination covers.

use outbox_core::{Admin, Destination, Finding, Severity};

use crate::config::{DEFAULT_BROKER, DEFAULT_FILE, DEFAULT_STORE, DestinationSettings, Settings};
use crate::exit::{Exit, Problem};
use crate::store::backend;

const EFFECT: &str = "writes every topic to a directory on the relay's machine, and hides topics \
                      that no other destination covers";

fn is_default(destination: &Destination) -> bool {
    let default = DestinationSettings::default().destination;
    destination.name == default.name
        && destination.patterns == default.patterns
        && destination.broker == default.broker
}

fn is_server(settings: &Settings) -> bool {
    let is_server = |store| backend(store).is_ok_and(|store| store.is_server());
    let mut listed = settings.listed_stores();
    is_server(&settings.store)
        || listed.any(|(_, store)| is_server(store))
        || !settings.discovery.is_empty()
}

fn why_default(settings: &Settings) -> String {
    match &settings.file {
        Some(file) => format!("{} has no [[destination]]", file.display()),
        None => format!("no {DEFAULT_FILE} was found"),
    }
}

/// Rejects a relay that would add the default destination to a store that has others.
pub(super) async fn check(settings: &Settings, admin: &dyn Admin) -> Result<(), Problem> {
    if !settings.has_default_destination {
        return Ok(());
    }
    let stored = admin.declared().await?;
    if stored.is_empty() || stored.iter().any(is_default) {
        return Ok(());
    }
    let names: Vec<_> = stored.iter().map(|d| format!("{:?}", d.name)).collect();
    let text = format!(
        "start the relay: {}, and the store already has the destinations {}. The default \
         destination \"log\" was not added: it {EFFECT}. Hint: pass the relay's file with --config \
         or OUTBOX_CONFIG",
        why_default(settings),
        names.join(", ")
    );
    Err(Problem::new(Exit::Refused, text))
}

/// Logs a warning if a relay uses the default destination on a database server.
pub(super) fn warn(settings: &Settings) {
    if settings.has_default_destination && is_server(settings) {
        tracing::warn!(
            "{}, so the relay uses the default destination \"log\" ({DEFAULT_BROKER}). It {EFFECT}. \
             Hint: configure a [[destination]], then run `outbox destination remove log`",
            why_default(settings)
        );
    }
}

/// Logs a warning if a relay uses the default store although the environment names a database.
pub(super) fn warn_of_default_store(settings: &Settings) {
    if settings.store.url.expose() == DEFAULT_STORE && std::env::var_os("DATABASE_URL").is_some() {
        tracing::warn!(
            "the relay uses the default store {DEFAULT_STORE}, and does not read DATABASE_URL. \
             Hint: pass --store, set OUTBOX_STORE_URL, or run `outbox init`"
        );
    }
}

/// Returns a warning if a shared store has the default destination, or is about to get it.
pub(super) async fn finding(settings: &Settings, admin: &dyn Admin) -> Option<Finding> {
    // Other findings report a store that cannot be read.
    let stored = admin.declared().await.ok()?;
    let mut configured = settings.destinations.iter().map(|d| &d.destination);
    if !settings.has_default_destination && configured.any(is_default) {
        return None;
    }
    let (text, cure) = if stored.iter().any(is_default) && (is_server(settings) || stored.len() > 1)
    {
        (
            format!(
                "the store has the default destination \"log\" ({DEFAULT_BROKER}). It {EFFECT}"
            ),
            "configure a [[destination]] for every relay, then run `outbox destination remove log`",
        )
    } else if stored.is_empty() && settings.has_default_destination && is_server(settings) {
        (
            format!(
                "{}, so a relay that starts here adds the default destination \"log\". It {EFFECT}",
                why_default(settings)
            ),
            "configure a [[destination]], or pass the relay's file with --config",
        )
    } else {
        return None;
    };
    Some(Finding {
        severity: Severity::Warning,
        check: "default_destination".to_owned(),
        text,
        cure: cure.to_owned(),
    })
}
