//! `outbox doctor`: looks for everything that is known to hurt.

use outbox_core::{Admin, Finding, Severity};
use serde::Serialize;

use super::difference;
use crate::brokers;
use crate::config::{DestinationSettings, Settings};
use crate::exit::{Exit, Problem};
use crate::output::Output;
use crate::store::{IfMissing, open};

#[derive(Debug, Serialize)]
struct Examined {
    /// The worst of the findings.
    severity: Severity,
    findings: Vec<Finding>,
}

/// Runs the command: [`Exit::Failed`] when it found an error.
pub async fn run(settings: &Settings, output: Output) -> Result<Exit, Problem> {
    let store = open(&settings.store, IfMissing::Fail).await?;
    let mut findings = store.admin.doctor().await?;
    if settings.file.is_some() {
        findings.extend(configuration(&*store.admin, settings).await);
    }
    let known = known(&*store.admin, settings).await;
    for destination in &settings.destinations {
        if known
            .as_ref()
            .is_none_or(|names| names.contains(&destination.destination.name))
        {
            findings.push(broker(destination).await);
        }
    }
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    let severity = findings
        .first()
        .map_or(Severity::Ok, |worst| worst.severity);
    output.emit(&Examined { severity, findings }, human)?;
    Ok(if severity == Severity::Error {
        Exit::Failed
    } else {
        Exit::Ok
    })
}

/// Whether a relay that is started here would change what is in force. What keeps the store from being read is among
/// the findings already.
async fn configuration(admin: &dyn Admin, settings: &Settings) -> Option<Finding> {
    let differences = difference::find(settings, admin).await.ok()?;
    let texts: Vec<String> = differences.iter().map(ToString::to_string).collect();
    let (severity, text, cure) = match texts.is_empty() {
        true => (Severity::Ok, "it says the same as the store".to_owned(), ""),
        false => (
            Severity::Warning,
            format!(
                "a relay that starts with it would change {}",
                texts.join(". ")
            ),
            "if this file is the newer one, start all relays with it; if it is the older one, replace it before \
             a relay starts with it",
        ),
    };
    Some(Finding {
        severity,
        check: "configuration".to_owned(),
        text,
        cure: cure.to_owned(),
    })
}

/// The destinations that the store has, when this machine has no configuration of its own for them: the default one
/// says nothing about a store that others serve.
async fn known(admin: &dyn Admin, settings: &Settings) -> Option<Vec<String>> {
    if settings.file.is_some() {
        return None;
    }
    // What keeps the status from being read is among the findings already.
    let status = admin.status().await.ok()?;
    let names: Vec<String> = status.destinations.into_iter().map(|d| d.name).collect();
    (!names.is_empty()).then_some(names)
}

/// Asks the broker as a relay with this configuration would.
async fn broker(destination: &DestinationSettings) -> Finding {
    let (name, broker) = (
        &destination.destination.name,
        &destination.destination.broker,
    );
    let checked = brokers::check(destination).await;
    let (severity, text, cure) = match checked {
        Ok(()) => {
            let text = format!("a relay can publish to {name:?} at {broker}");
            (Severity::Ok, text, String::new())
        }
        Err(problem) => {
            let (text, cure) = with_cure(&problem.text);
            (Severity::Error, format!("failed to {text}"), cure)
        }
    };
    Finding {
        severity,
        check: "broker".to_owned(),
        text,
        cure,
    }
}

/// A broker's problem without its cure, and that. Whether a server has to start, or an address, a login or a right
/// has to be corrected, only the server's own words tell.
fn with_cure(problem: &str) -> (&str, String) {
    match problem.split_once(". Cure: ") {
        Some((text, cure)) => (text, cure.to_owned()),
        None => (
            problem,
            "mend what the broker's own words name; docs/brokers.md has a page for each kind, with its address, \
             login and rights"
                .to_owned(),
        ),
    }
}

fn human(examined: &Examined) -> String {
    let lines = examined.findings.iter().map(|finding| {
        let word = match finding.severity {
            Severity::Ok => "ok     ",
            Severity::Warning => "warning",
            Severity::Error => "ERROR  ",
        };
        let cure = match finding.cure.as_str() {
            "" => String::new(),
            cure => format!("\n         cure: {cure}"),
        };
        format!("{word}  {}: {}{cure}\n", finding.check, finding.text)
    });
    match examined.findings.is_empty() {
        true => "ok: nothing to report".to_owned(),
        false => lines.collect(),
    }
}
