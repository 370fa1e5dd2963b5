//! Exports the number of undecided messages, and alerts on those that stay undecided.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{AlertKind, Undecided};

use super::PreparedOptions;
use crate::alerts::Alerts;
use crate::limits::{PREPARED_SURVEY, STORE_CALL_MAX};
use crate::monitoring::health::Health;
use crate::monitoring::telemetry;
use crate::runtime::timeout::bounded_by;

/// Counts periodically. Never ends; dropping it loses nothing.
pub(super) async fn watch(
    options: Arc<PreparedOptions>,
    alerts: Alerts,
    health: Health,
    poll_idle: Duration,
) {
    // The clients that have gauges, because a gauge keeps its value until it is set again.
    let clients = options.clients.iter();
    let mut shown: BTreeMap<String, Undecided> = clients.map(|c| nothing(c.name())).collect();
    loop {
        let look = options.store.undecided();
        match bounded_by(STORE_CALL_MAX, "count undecided messages", look).await {
            Ok(found) => {
                shown = shown.into_keys().map(|name| nothing(&name)).collect();
                shown.extend(found.into_iter().map(|u| (u.client.clone(), u)));
                shown.values().for_each(show);
                match health.is_coordinator() {
                    true => update_alerts(&options, &alerts, &shown),
                    false => alerts.leave_where(|id| id.kind == AlertKind::Undecided),
                }
            }
            Err(error) => tracing::debug!(%error, "failed to count undecided messages"),
        }
        tokio::time::sleep(PREPARED_SURVEY.max(poll_idle)).await;
    }
}

fn nothing(client: &str) -> (String, Undecided) {
    let client = client.to_owned();
    let undecided = Undecided {
        client: client.clone(),
        ..Undecided::default()
    };
    (client, undecided)
}

fn show(undecided: &Undecided) {
    let gauge = |name: &'static str, value: f64| {
        metrics::gauge!(name, "client" => undecided.client.clone()).set(value);
    };
    gauge(telemetry::UNDECIDED, undecided.count as f64);
    gauge(telemetry::UNDECIDED_AGE, undecided.oldest_seconds);
}

fn update_alerts(options: &PreparedOptions, alerts: &Alerts, all: &BTreeMap<String, Undecided>) {
    let problems: BTreeMap<_, _> = (all.iter())
        .filter_map(|(client, undecided)| Some((client, problem(options, undecided)?)))
        .collect();
    alerts.resolve_where(|id| {
        let client = (id.subject.as_ref()).filter(|_| id.kind == AlertKind::Undecided)?;
        match problems.get(client) {
            Some((cause, _)) if *cause == id.cause() => None,
            Some(_) => Some(format!("client {client:?} now has another problem")),
            None => Some(format!(
                "client {client:?} no longer has overdue prepared messages"
            )),
        }
    });
    for (client, (cause, text)) in problems {
        (alerts.about(cause)).fire(AlertKind::Undecided, Some(client.as_str()), || text);
    }
}

/// Returns the cause and the text of a client's alert.
fn problem(options: &PreparedOptions, undecided: &Undecided) -> Option<(&'static str, String)> {
    let Undecided {
        client,
        count,
        overdue,
        oldest_seconds: age,
        last_answer,
    } = undecided;
    let is_known = options.clients.iter().any(|c| c.name() == client);
    match (is_known, count, overdue) {
        (false, 1.., _) => Some((
            "unconfigured",
            format!(
                "{count} prepared message(s) of client {client:?} are undecided, and the relay \
                 cannot check them because the client is no longer configured. Hint: restore the \
                 client's configuration until they are decided"
            ),
        )),
        (true, _, 1..) => Some((
            "overdue",
            format!(
                "{overdue} prepared message(s) of client {client:?} are still undecided, the \
                 oldest for {age:.0} s: the check URL has not reported an outcome ({}). No \
                 messages are lost, and the relay keeps checking. Hint: fix the check URL, or \
                 commit or roll back the messages manually",
                last_answer.as_deref().unwrap_or("no response")
            ),
        )),
        _ => None,
    }
}
