//! Gathers the input of the verdict from a store and a configuration.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use outbox_core::store_rules::finding;
use outbox_core::{Admin, AlertKind, Finding, Severity};
use outbox_operations::verdict::{Check, ObservedInbox, State, Verdict, judge, observe, unread};
use outbox_operations::{Brokers, Error, disk, doctor};
use outbox_relay::{CheckResult, Checks};
use tokio::sync::watch;

use super::configured::configuration;
use super::watching::{Watched, inboxes};
use super::{default_destination, hints};
use crate::config::Settings;
use crate::output::line;
use crate::redact::redact;

/// How long an inbox may take to respond.
pub const INBOX_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks whose problems have an alert of their own, which fires sooner.
const ALERTED_ELSEWHERE: [&str; 7] = [
    "status",
    "relays",
    "waiting",
    "reconciliation",
    "consumers",
    "alerts",
    "maintenance",
];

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
    if let Some((_, error)) = &settings.unread {
        let text = format!("configured brokers or inboxes were not checked: {error}");
        let hint = "run this command with the relay's environment and secrets".to_owned();
        findings.push(finding("secrets", &text, Some((Severity::Warning, hint))));
    }
    if !settings.lacks("destination") {
        findings.extend(default_destination::finding(settings, admin).await);
    }
    Ok(findings)
}

/// Forecasts the disk use under this configuration.
pub async fn forecast(admin: &dyn Admin, settings: &Settings) -> Option<Finding> {
    let maintenance = &settings.maintenance;
    let max_bytes = maintenance.max_size.map(|size| size.0);
    disk::forecast(admin, maintenance.retention.0, max_bytes).await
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
    let status = admin.status().await.map_err(|error| error.to_string());
    judge(&observe(admin, status, inboxes.await).await, examined)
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

/// The verdict as a relay checks it. It leaves out the brokers, which the relay sees when it
/// publishes, and the configuration, which the relay has declared.
pub struct RelayChecks {
    admin: Arc<dyn Admin>,
    settings: watch::Receiver<Settings>,
    inboxes: Vec<Arc<Watched>>,
}

impl RelayChecks {
    /// Returns the checks of a relay that watches `inboxes`.
    pub fn new(
        admin: Arc<dyn Admin>,
        settings: watch::Receiver<Settings>,
        inboxes: Vec<Arc<Watched>>,
    ) -> Self {
        Self {
            admin,
            settings,
            inboxes,
        }
    }
}

#[async_trait]
impl Checks for RelayChecks {
    async fn run(&self) -> BTreeMap<String, CheckResult> {
        let (admin, settings) = (&*self.admin, self.settings.borrow().clone());
        let mut examined = or_unknown(admin.doctor().await);
        examined.extend(size_limit(admin, &settings).await);
        let verdict = verdict(admin, observe_inboxes(&self.inboxes), &examined).await;
        let verdict = hints::in_verdict(verdict, &settings);
        // The store's outage has its own alert.
        let is_down = verdict.problems().any(|c| c.finding.check == "status");
        let worst_last = verdict.checks.iter().rev();
        let results = worst_last.map(|check| (check.finding.check.clone(), result(check, is_down)));
        results.collect()
    }
}

fn result(check: &Check, is_down: bool) -> CheckResult {
    let Finding {
        check: name,
        text,
        cure,
        ..
    } = &check.finding;
    let kind = match (name.as_str(), check.state) {
        (_, State::Ok) => None,
        ("consumers", State::Unknown) if !is_down => Some(AlertKind::Unapplied),
        (name, _) if ALERTED_ELSEWHERE.contains(&name) => None,
        ("dead_letters", _) => Some(AlertKind::Unapplied),
        ("disk", State::Warning) | (_, State::Error) => Some(AlertKind::Stopped),
        (_, State::Unknown) if !is_down => Some(AlertKind::Stopped),
        _ => None,
    };
    let mut result = CheckResult::default();
    result.level = match check.state {
        State::Ok => 0,
        State::Warning => 1,
        State::Error => 3,
        _ => 2,
    };
    result.alert = kind.map(|kind| (kind, redact(&format!("{text}. Hint: {cure}"))));
    result
}

/// Returns the inboxes whose addresses this command could read.
pub fn known_inboxes(settings: &Settings) -> Vec<Arc<Watched>> {
    inboxes(settings).into_iter().map(|(one, _)| one).collect()
}
