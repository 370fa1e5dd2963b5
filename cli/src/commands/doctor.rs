//! `outbox doctor`: every check of the verdict and of a relay's start.

pub(super) mod start;

use outbox_core::{Admin, Finding, Severity, Store};
use outbox_operations::text::count;
use outbox_operations::verdict::{Check, ObservedInbox, State};
use outbox_operations::{Brokers, Error};
use serde::Serialize;

use super::verdict::{
    examine, forecast, is_blocked, known_inboxes, lines, observe_inboxes, verdict,
};
use super::{conclusion, hints};
use crate::args::Doctor;
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::Output;
use crate::store::{IfMissing, open};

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
pub async fn run(args: &Doctor, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    let (store, inboxes) = (
        open(&settings.store, IfMissing::Fail).await?,
        known_inboxes(settings),
    );
    let (ports, shared) = (
        (&*store.store, &*store.admin),
        start::of_configuration(settings),
    );
    let report = report(ports, settings, settings, observe_inboxes(&inboxes), shared).await?;
    output.emit(&report, |report| human(report, args.all, settings))?;
    Ok(report.exit())
}

/// The worst problem comes last, where a reader's eye is.
fn human(report: &Report, lists_all: bool, settings: &Settings) -> String {
    let all = report.findings.iter().cloned();
    let (passed, problems): (Vec<_>, Vec<_>) = all.partition(|check| check.state == State::Ok);
    let counted = count(passed.len() as u64, "check");
    let passed = match lists_all {
        true => passed.iter().map(lines).collect::<String>() + &format!("{counted} passed.\n"),
        false => format!("{counted} passed. `outbox doctor --all` lists them.\n"),
    };
    conclusion::paragraphs(&[
        hints::usable(&passed, settings),
        conclusion::unwatched(settings),
        problems.iter().rev().map(lines).collect(),
        conclusion::of(&problems),
    ])
}

/// Checks one store. `shared` are the findings of [`start::of_configuration`].
pub(super) async fn report(
    (store, admin): (&dyn Store, &dyn Admin),
    settings: &Settings,
    brokers: &dyn Brokers,
    inboxes: impl Future<Output = Vec<ObservedInbox>>,
    shared: impl Future<Output = Vec<Finding>>,
) -> Result<Report, Problem> {
    let (examined, mut shared) = tokio::join!(findings_with(admin, settings, brokers), shared);
    let mut examined = examined?;
    let is_error = |found: &&Finding| found.severity == Severity::Error;
    let (of_brokers, of_store): (Vec<_>, Vec<_>) =
        (examined.iter().filter(is_error)).partition(|found| found.check == "broker");
    // A broker or a store that has failed its own check would be reported twice.
    let is_known = |found: &Finding| {
        of_brokers
            .iter()
            .any(|f| found.text.ends_with(f.text.trim_start_matches("failed ")))
    };
    shared.retain(|found| !is_known(found));
    if of_store.is_empty() {
        shared.extend(start::of_store(store, admin, settings).await);
    }
    if shared.is_empty()
        && of_store.is_empty()
        && of_brokers.is_empty()
        && !settings.has_default_destination
    {
        let text = "nothing keeps a relay with this configuration from starting";
        shared.push(outbox_core::store_rules::finding("start", text, None));
    }
    examined.extend(shared);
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
