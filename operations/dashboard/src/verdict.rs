//! The verdict of `outbox_operations`, from the results of the background tasks.

use std::convert::Infallible;
use std::time::Duration;

use chrono::{TimeDelta, Utc};
use outbox_core::store_rules::unknown_finding;
use outbox_core::{Finding, LeadState};
use outbox_operations::verdict::{Observed, Verdict, judge};

use crate::app::App;
use crate::cache::Pace;
use crate::error::within;
use crate::hiding::Hiding;

const PACE: Pace = Pace {
    watched: 5,
    idle: 600,
    max: 20,
};

/// Older findings count as unknown. While a page is open, they are renewed every 5 to 20 s.
const FINDINGS_AGE_MAX: TimeDelta = TimeDelta::seconds(150);

/// How long a request waits for new findings before it uses the previous ones.
const FINDINGS_WAIT: Duration = Duration::from_secs(2);

/// Runs the slow checks.
pub(crate) async fn run(app: &App) -> Infallible {
    let examine = || within(120, "store", async { Ok(app.services.doctor().await?) });
    app.findings.run(PACE, examine).await
}

/// Returns the latest slow findings, or one that says why they are unknown. `fresh` renews them.
pub(crate) async fn findings(app: &App, fresh: bool) -> Vec<Finding> {
    let latest = tokio::time::timeout(FINDINGS_WAIT, app.findings.get(fresh)).await;
    let text = match latest.ok().or_else(|| app.findings.last()) {
        Some(Ok(found)) if Utc::now() - found.at <= FINDINGS_AGE_MAX => return found.value.clone(),
        Some(Err(problem)) => format!(
            "the store and the brokers were not checked. {}",
            problem.error
        ),
        _ => "the checks of the store and the brokers have not finished".to_owned(),
    };
    let hint = "run `outbox doctor` if this lasts";
    vec![unknown_finding("store", &text, hint)]
}

/// Judges `observed`, from which [`hide`] has removed what is hidden. The result has no passwords.
pub(crate) fn judged(app: &App, observed: &Observed, findings: &[Finding]) -> Verdict {
    let mut verdict = judge(observed, findings);
    let texts = verdict.checks.iter_mut().map(|check| &mut check.finding);
    let texts = texts.flat_map(|finding| [&mut finding.text, &mut finding.cure]);
    for text in texts.chain([&mut verdict.headline]) {
        *text = app.services.redact(text);
    }
    verdict
}

/// Replaces the errors that can quote a hidden payload.
pub(crate) fn hide(hiding: &Hiding, of_records: &Hiding, observed: &mut Observed) {
    for retrying in observed.retrying.values_mut() {
        retrying.error = hiding.error(&retrying.topic, &retrying.error);
    }
    let troubled = observed.inboxes.iter_mut().flat_map(|i| &mut i.health);
    for reason in troubled.flat_map(|health| &mut health.unavailable_reason) {
        // An inbox does not report the topic of that message.
        *reason = hiding.error("*", reason);
    }
    for consumer in observed.inboxes.iter_mut().flat_map(|i| &mut i.overview) {
        if let Some(error) = &mut consumer.error {
            *error = of_records.error(consumer.error_topic.as_deref().unwrap_or("*"), error);
        }
    }
    let destinations = observed.status.iter_mut();
    for d in destinations.flat_map(|status| &mut status.destinations) {
        // An outage does not record whose response it quotes.
        let Some(topics) = d.patterns.iter().find(|topics| hiding.restricts(topics)) else {
            continue;
        };
        if let Some(LeadState::Outage { text }) = d.lead.as_mut().map(|lead| &mut lead.state) {
            *text = hiding.error(topics, text);
        }
        for alert in observed.alerts.iter_mut().flatten() {
            if alert.subject.as_ref() == Some(&d.name) && matches!(&*alert.kind, "outage" | "dead")
            {
                let (name, text) = (&d.name, hiding.error(topics, &alert.text));
                alert.text = format!("destination {name:?} fails to deliver messages: {text}");
            }
        }
    }
}
