//! `outbox doctor`: every check of the verdict, with its hint.

use outbox_core::{Admin, Finding, Severity};
use outbox_operations::verdict::{Check, ObservedInbox, State};
use outbox_operations::{Brokers, Error};
use serde::Serialize;

use super::hints;
use super::verdict::{
    examine, forecast, is_blocked, known_inboxes, lines, observe_inboxes, verdict,
};
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::Output;

#[derive(Serialize)]
pub(super) struct Report {
    /// An unknown check counts as a warning here.
    severity: Severity,
    state: State,
    headline: String,
    pub findings: Vec<Check>,
}

impl Report {
    pub fn exit(&self) -> Exit {
        match self.state {
            State::Ok | State::Warning => Exit::Ok,
            _ => Exit::Failed,
        }
    }
}

/// Runs the command: [`Exit::Failed`] if a check fails or cannot be made.
pub async fn run(admin: &dyn Admin, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    let inboxes = known_inboxes(settings);
    let report = report(admin, settings, settings, observe_inboxes(&inboxes)).await?;
    output.emit(&report, |report| {
        report.findings.iter().map(lines).collect::<String>()
    })?;
    Ok(report.exit())
}

/// Checks one store.
pub(super) async fn report(
    admin: &dyn Admin,
    settings: &Settings,
    brokers: &dyn Brokers,
    inboxes: impl Future<Output = Vec<ObservedInbox>>,
) -> Result<Report, Problem> {
    let examined = findings_with(admin, settings, brokers).await?;
    let verdict = hints::in_verdict(verdict(admin, inboxes, &examined).await, settings);
    let severities = verdict.checks.iter().map(|check| check.finding.severity);
    Ok(Report {
        severity: severities.max().unwrap_or(Severity::Ok),
        state: verdict.state,
        headline: verdict.headline,
        findings: verdict.checks,
    })
}

/// Returns the slow checks with the forecast, worst first.
pub async fn findings(admin: &dyn Admin, settings: &Settings) -> Result<Vec<Finding>, Error> {
    findings_with(admin, settings, settings).await
}

async fn findings_with(
    admin: &dyn Admin,
    settings: &Settings,
    brokers: &dyn Brokers,
) -> Result<Vec<Finding>, Error> {
    let mut findings = examine(admin, settings, brokers).await?;
    let is_unusable = |f: &Finding| f.check == "schema" && f.severity == Severity::Error;
    if !findings.iter().any(|f| is_unusable(f) || is_blocked(f)) {
        findings.extend(forecast(admin, settings).await);
    }
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    Ok(findings)
}
