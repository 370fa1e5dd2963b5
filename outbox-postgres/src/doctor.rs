//! Looks for everything that is known to hurt.
//!
//! Each check has a stable name, answers at least one finding (an `Ok` too, so that one sees what was
//! looked at), and where all is not well a cure that can be pasted. `docs/operations/doctor.md` lists
//! them; a test holds that list and the checks together.
//!
//! Some views hide other users' sessions from a login without `pg_read_all_stats`: then a check
//! may see less, never more.

mod data;
mod destinations;
mod environment;
mod log;
mod rights;
mod server;
mod standbys;
mod tampering;
mod unsent;

use outbox_core::store_rules::timers_finding;
use outbox_core::{Finding, Severity, StoreError};

use crate::admin::{Desk, status, version};
use crate::role::{READER, Takes};

/// Checks whose error leaves nothing to be said about the data.
const STOPPERS: [&str; 2] = ["schema", "recovery"];

/// Runs every check. Without a usable schema only those of the server run.
pub(crate) async fn doctor(desk: &Desk<'_>) -> Result<Vec<Finding>, StoreError> {
    let mut tx = desk.begin_anywhere().await?;
    let checked = version::check(desk, &mut tx).await;
    if checked.is_err() {
        // The server answers nothing more in a transaction where it denied something.
        drop(tx);
        tx = desk.begin_anywhere().await?;
    }
    let schema = schema(checked.takes(READER, desk.pool))?;
    let mut findings = vec![schema];
    findings.extend(server::server(desk, &mut tx).await?);
    // Without the schema there is nothing to look at, and a standby does not say who it is.
    let stops = |f: &Finding| f.severity == Severity::Error && STOPPERS.contains(&&*f.check);
    if findings.iter().any(stops) {
        return Ok(findings);
    }
    if let Some(replaced) = tampering::replaced(desk, &mut tx).await? {
        findings.push(replaced);
        return Ok(findings);
    }
    findings.push(tampering::structure(desk, &mut tx).await?);
    findings.push(standbys::standbys(desk, &mut tx).await?);
    findings.extend(rights::rights(desk, &mut tx).await?);
    findings.extend(environment::environment(desk, &mut tx).await?);
    findings.push(log::sequence(desk, &mut tx).await?);
    findings.extend(log::partitions(desk, &mut tx).await?);
    findings.extend(unsent::unsent(desk, &mut tx).await?);
    findings.push(log::default_partition(desk, &mut tx).await?);
    findings.push(data::horizon(desk, &mut tx).await?);
    findings.push(data::dead_tuples(desk, &mut tx).await?);
    findings.push(data::gaps(desk, &mut tx).await?);
    findings.extend(crate::capture::findings(desk, &mut tx).await?);
    findings.push(data::keys(desk, &mut tx).await?);
    findings.push(data::unrouted(desk, &mut tx).await?);
    findings.push(timers_finding(
        &crate::timers::summary(desk, &mut tx).await?,
    ));
    findings.push(destinations::destinations(desk, &mut tx).await?);
    findings.push(data::progress(desk, &mut tx).await?);
    findings.push(tampering::records(desk, &mut tx).await?);
    findings.extend(status::bounded(desk, &mut tx).await?.findings());
    Ok(findings)
}

fn schema(checked: Result<i64, StoreError>) -> Result<Finding, StoreError> {
    match checked {
        Ok(version) => Ok(ok("schema", format!("the schema is at version {version}"))),
        Err(StoreError::Schema { problem, cure } | StoreError::Refused { problem, cure }) => {
            Ok(bad(Severity::Error, "schema", problem, cure))
        }
        Err(error) => Err(error),
    }
}

/// All is well.
fn ok(check: &str, text: impl Into<String>) -> Finding {
    Finding {
        severity: Severity::Ok,
        check: check.to_owned(),
        text: text.into(),
        cure: String::new(),
    }
}

/// Something is not.
fn bad(
    severity: Severity,
    check: &str,
    text: impl Into<String>,
    cure: impl Into<String>,
) -> Finding {
    Finding {
        severity,
        check: check.to_owned(),
        text: text.into(),
        cure: cure.into(),
    }
}

/// Returns `number` with `noun`, in the plural if needed.
fn count(number: impl TryInto<u64>, noun: &str) -> String {
    match number.try_into().unwrap_or(0) {
        1 => format!("1 {noun}"),
        number => format!("{number} {noun}s"),
    }
}

/// A length of time for a sentence.
fn duration(seconds: f64) -> String {
    match seconds {
        s if s < 120.0 => format!("{s:.0} s"),
        s if s < 7_200.0 => format!("{:.0} min", s / 60.0),
        s => format!("{:.1} h", s / 3_600.0),
    }
}
