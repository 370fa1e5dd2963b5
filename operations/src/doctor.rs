//! Checks the store, the configuration and the brokers for known problems.

use futures_util::{FutureExt, StreamExt, stream};
use outbox_core::{Admin, Destination, Finding, Severity};
use serde::Serialize;

use crate::difference::{self, Configuration};
use crate::locks::{blocked_finding, unless_blocked};
use crate::{Brokers, Error};

/// Brokers that are checked at a time. One by one, each that is unavailable would add its timeout.
const BROKERS_AT_ONCE: usize = 32;

/// The result of [`examine`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Examined {
    /// The worst of the findings.
    pub severity: Severity,
    /// Every finding, worst first.
    pub findings: Vec<Finding>,
}

/// Checks the store, the configuration against the store, and each configured broker. Pass
/// the findings to [`judge`](crate::verdict::judge), which adds the consumers.
pub async fn examine(
    admin: &dyn Admin,
    configured: &Configuration,
    brokers: &dyn Brokers,
) -> Result<Examined, Error> {
    let of_store = async {
        let mut findings = admin.doctor().await?;
        if configured.from_file {
            findings.extend(configuration(admin, configured).await);
        }
        Ok::<_, Error>((findings, known(admin, configured).await))
    };
    let (mut findings, known) = match unless_blocked(admin, of_store).await.flatten() {
        Ok(read) => read,
        // No broker is checked, because a queue may wait for the same lock.
        Err(error) => (
            vec![blocked_finding(&error).ok_or(error)?],
            Some(Vec::new()),
        ),
    };
    let destinations = configured.destinations.iter().map(|one| &one.destination);
    let checks: Vec<_> = destinations
        .filter(|d| known.as_ref().is_none_or(|names| names.contains(&d.name)))
        .map(|destination| broker(destination, brokers).boxed())
        .collect();
    let checks = stream::iter(checks).buffered(BROKERS_AT_ONCE);
    findings.extend(checks.collect::<Vec<_>>().await);
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    let severity = findings
        .first()
        .map_or(Severity::Ok, |worst| worst.severity);
    Ok(Examined { severity, findings })
}

/// Reports whether a relay with this configuration would change the stored destinations. An
/// unreadable store already has its own finding.
async fn configuration(admin: &dyn Admin, configured: &Configuration) -> Option<Finding> {
    let differences = difference::find(admin, configured).await.ok()?;
    let texts: Vec<String> = differences.iter().map(ToString::to_string).collect();
    let stored = admin.declared().await.ok()?;
    let names = configured.destinations.iter().map(|d| &d.destination.name);
    let missing = names.filter(|name| stored.iter().all(|known| known.name != **name));
    let missing: Vec<_> = missing.map(|name| format!("{name:?}")).collect();
    let (severity, text, cure) = match texts.is_empty() {
        true if configured.from_file && !missing.is_empty() => {
            let missing = missing.join(", ");
            let text = format!(
                "nothing is delivered to {missing} until a relay starts with this configuration"
            );
            (Severity::Ok, text, "")
        }
        true => (
            Severity::Ok,
            "the configuration matches the store".to_owned(),
            "",
        ),
        false => (
            Severity::Warning,
            format!(
                "a relay with this configuration would change {}",
                texts.join(". ")
            ),
            "if this file is current, restart all relays with it; if it is outdated, replace it \
             before a relay starts with it",
        ),
    };
    Some(Finding {
        severity,
        check: "configuration".to_owned(),
        text,
        cure: cure.to_owned(),
    })
}

/// Reports the store's destinations if there is no configuration file, because the defaults do not
/// describe a store that other relays serve.
async fn known(admin: &dyn Admin, configured: &Configuration) -> Option<Vec<String>> {
    if configured.from_file {
        return None;
    }
    // An unreadable store already has its own finding.
    let declared = admin.declared().await.ok()?;
    let names: Vec<String> = declared.into_iter().map(|d| d.name).collect();
    (!names.is_empty()).then_some(names)
}

/// Checks the broker as a relay with this configuration would.
async fn broker(destination: &Destination, brokers: &dyn Brokers) -> Finding {
    let (name, broker) = (&destination.name, &destination.broker);
    let checked = brokers.check(name).await.map_err(|error| error.to_string());
    let (severity, text, cure) = match checked {
        Ok(()) => {
            let text = format!("a relay can publish to {name:?} at {broker}");
            (Severity::Ok, text, String::new())
        }
        Err(problem) => {
            let (text, cure) = with_cure(&problem);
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

/// Splits a broker's error into the problem and its hint. Only the server's own text shows whether
/// it must be started, or an address, a login or a permission must be corrected.
fn with_cure(problem: &str) -> (&str, String) {
    let split = problem.split_once(". Cure: ");
    match split.or_else(|| problem.split_once(". Hint: ")) {
        Some((text, cure)) => (text, cure.to_owned()),
        None => (
            problem,
            "fix the cause that the broker reports; docs/brokers/README.md describes the \
             address, login and permissions for each broker"
                .to_owned(),
        ),
    }
}
