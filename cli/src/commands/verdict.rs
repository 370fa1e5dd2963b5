//! Gathers the input of the verdict from a store and a configuration.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use outbox_core::capture::among_other_stores;
use outbox_core::store_rules::finding;
use outbox_core::{Admin, Counting, Finding, Severity};
use outbox_operations::locks::{blocked_finding, unless_blocked};
use outbox_operations::verdict::{
    Check, ObservedInbox, State, Verdict, judge, observe_reading, unread,
};
use outbox_operations::{Brokers, Error, disk, doctor};
use outbox_relay::Consumers;

use super::configured::configuration;
use super::default_destination;
use super::watching::{Watched, inboxes};
use crate::config::Settings;
use crate::config::value::is_about_secret;
use crate::output::line;

/// How long an inbox may take to respond.
pub const INBOX_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the slow checks of the store, the brokers and this configuration.
pub async fn examine(
    admin: &dyn Admin,
    settings: &Settings,
    brokers: &dyn Brokers,
) -> Result<Vec<Finding>, Error> {
    let mut configured = configuration(settings);
    if settings.lacks("destination") {
        (configured.destinations, configured.from_file) = (Vec::new(), false);
    }
    let mut findings = doctor::examine(admin, &configured, brokers).await?.findings;
    // Single runs leave no record of their visits, so only the configuration shows other stores.
    for found in findings
        .iter_mut()
        .filter(|_| settings.store_name.is_some())
    {
        if let Some(warning) = among_other_stores(found) {
            *found = warning;
        }
    }
    if let Some((_, error)) = &settings.unread {
        let text = format!("configured brokers or inboxes were not checked: {error}");
        let (check, hint) = match is_about_secret(error) {
            true => (
                "secrets",
                "run this command with the relay's environment and secrets",
            ),
            false => (
                "configuration",
                "correct that, and confirm it with `outbox config check`",
            ),
        };
        let bad = Some((Severity::Warning, hint.to_owned()));
        findings.push(finding(check, &text, bad));
    }
    if !settings.lacks("destination") && !findings.iter().any(is_blocked) {
        findings.extend(default_destination::finding(settings, admin).await);
    }
    Ok(findings)
}

/// Returns whether `found` reports a lock that further reads of the store may wait for too.
pub fn is_blocked(found: &Finding) -> bool {
    found.check == "locks" && found.severity == Severity::Error
}

/// Forecasts the disk use under this configuration.
pub async fn forecast(admin: &dyn Admin, settings: &Settings) -> Option<Finding> {
    let maintenance = &settings.maintenance;
    let max_bytes = maintenance.max_size.map(|size| size.0);
    let forecast = disk::forecast(admin, maintenance.retention.0, max_bytes);
    unless_blocked(admin, forecast)
        .await
        .unwrap_or_else(|error| blocked_finding(&error))
}

/// The forecast costs the most, and can fail only against a limit.
pub async fn size_limit(admin: &dyn Admin, settings: &Settings) -> Option<Finding> {
    settings.maintenance.max_size?;
    forecast(admin, settings).await
}

/// Returns the findings, or one that says why there are none.
pub fn or_unknown(examined: Result<Vec<Finding>, impl ToString>) -> Vec<Finding> {
    let hint = "check the store's server and login";
    examined.unwrap_or_else(|error| vec![unread("store", &error.to_string(), hint)])
}

/// Reads the state of the consumers in `inboxes`.
pub async fn observe_inboxes(inboxes: &[Arc<Watched>]) -> Vec<ObservedInbox> {
    join_all(inboxes.iter().map(|inbox| inbox.observe(INBOX_TIMEOUT))).await
}

/// Returns the verdict, reading the store's status again.
pub async fn verdict(
    admin: &dyn Admin,
    inboxes: impl Future<Output = Vec<ObservedInbox>>,
    examined: &[Finding],
) -> Verdict {
    let reading = unless_blocked(admin, async { Ok(admin.reading(Counting::Bounded).await?) });
    let (reading, inboxes) = tokio::join!(reading, inboxes);
    let reading = reading.flatten().map_err(|error| error.to_string());
    judge(&observe_reading(admin, reading, inboxes).await, examined)
}

/// Returns a check as one line, and its hint as another.
pub fn lines(check: &Check) -> String {
    let Finding {
        check: name,
        text,
        cure,
        ..
    } = &check.finding;
    let hint = match cure.as_str() {
        "" => String::new(),
        hint => format!("\n         hint: {hint}"),
    };
    let text = text.strip_prefix("unknown: ").unwrap_or(text);
    format!("{:7}  {name}: {}{hint}\n", word(check.state), line(text))
}

/// Returns the word for a state. Only the worst ones are in capitals.
pub fn word(state: State) -> &'static str {
    match state {
        State::Ok => "ok",
        State::Warning => "warning",
        State::Error => "ERROR",
        _ => "UNKNOWN",
    }
}

/// Returns the inboxes whose addresses this command could read.
pub fn known_inboxes(settings: &Settings) -> Vec<Arc<Watched>> {
    inboxes(settings).into_iter().map(|(one, _)| one).collect()
}
