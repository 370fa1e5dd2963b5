//! The checks of `outbox init` and of a starting relay, as findings.
//!
//! What would keep a relay from starting is an error. The rest is a warning.

use futures_util::{StreamExt, stream};
use outbox_core::store_rules::finding;
use outbox_core::{Admin, Finding, Severity, Store};
use outbox_operations::locks::unless_blocked;

use crate::brokers;
use crate::commands::configured::CHECK_TIMEOUT;
use crate::commands::{config_check, default_destination, init, relay, ui};
use crate::config::Settings;
use crate::exit::Problem;
use crate::store::backend;

/// Destinations whose topics are checked at a time.
const AT_ONCE: usize = 16;

/// Checks what all stores of a configuration share.
pub async fn of_configuration(settings: &Settings) -> Vec<Finding> {
    let mut refused = vec![
        relay::check_start(&without_unread_secrets(settings)),
        config_check::check_relay_ports(settings),
        settings.check_placeholders(),
    ];
    refused.extend(settings.ui.listen.map(|_| ui::check(settings)));
    for destination in &settings.destinations {
        refused.push(brokers::check_kind(destination).await);
    }
    let mut findings = Vec::from_iter(refused.into_iter().filter_map(Result::err).map(refusal));
    let schedules = relay::impossible_schedules(settings).into_iter();
    findings.extend(schedules.map(|text| warning("schedule", &text, "correct its days")));
    let checks = (settings.destinations.iter()).map(|one| init::missing_topics(one, CHECK_TIMEOUT));
    let topics: Vec<_> = stream::iter(Vec::from_iter(checks))
        .buffered(AT_ONCE)
        .collect()
        .await;
    let hint = "create the topic or queue at the broker";
    findings.extend(
        topics
            .iter()
            .flatten()
            .map(|text| warning("topics", text, hint)),
    );
    findings
}

/// Checks one store under this configuration.
pub async fn of_store(store: &dyn Store, admin: &dyn Admin, settings: &Settings) -> Vec<Finding> {
    let refused = async {
        store.check().await?;
        // Without destinations of its own, this is an operator's configuration, and not a relay's.
        if settings.has_default_destination {
            return Ok(());
        }
        if settings.prepared.listen.is_some() && !settings.has_many_stores() {
            backend(&settings.store)?.prepared().await?;
        }
        if settings.maintenance.max_size.is_some() {
            outbox_relay::check_size_limit(admin, settings.maintenance.retention.0).await?;
        }
        relay::reject_new_name(settings, &admin.declared().await?)
    };
    let checked = async {
        let mut findings = Vec::from_iter(refused.await.err().map(refusal));
        if settings.file.is_some()
            && findings.is_empty()
            && let Err(problem) = default_destination::check(settings, admin).await
        {
            let (text, hint) = split(&problem.text);
            let text = format!("a relay with this file would fail to {text}");
            findings.push(warning("start", &text, hint));
        }
        findings
    };
    // The check `locks` reports a lock.
    unless_blocked(admin, checked).await.unwrap_or_default()
}

/// `doctor` needs no secret of the alerts, so it leaves out a webhook that it has not read.
fn without_unread_secrets(settings: &Settings) -> Settings {
    let mut settings = settings.clone();
    for hook in [&mut settings.alerts.webhook, &mut settings.alerts.slack] {
        hook.take_if(|url| url.expose().is_empty());
    }
    settings
}

fn refusal(problem: Problem) -> Finding {
    let (text, hint) = split(&problem.text);
    let text = format!("a relay would fail to {text}");
    finding("start", &text, Some((Severity::Error, hint.to_owned())))
}

fn warning(check: &str, text: &str, hint: &str) -> Finding {
    let (text, hint) = text.split_once(". Hint: ").unwrap_or((text, hint));
    finding(check, text, Some((Severity::Warning, hint.to_owned())))
}

fn split(text: &str) -> (&str, &str) {
    let split = text.split_once(". Hint: ");
    (split.or(text.split_once(". Cure: "))).unwrap_or((text, "correct the configuration"))
}
