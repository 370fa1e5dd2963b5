//! Checks the server and the store for known problems.
//!
//! Each check has a stable name and returns at least one finding. An `Ok` finding shows what was
//! checked, and any other has a hint that can be pasted. `docs/operations/doctor.md` lists the
//! checks, and a test keeps that list complete.
//!
//! Some views hide other users' sessions from a login without `pg_read_all_stats`. A check may then
//! miss a problem, but reports no false one.

mod data;
mod destinations;
mod environment;
mod message_table;
mod privileges;
mod server;
mod standbys;
mod tampering;
mod unsent;

use outbox_core::store_rules::timers_finding;
use outbox_core::{Finding, Severity, StoreError};

use super::status;
use crate::schema::admin_db::Desk;
use crate::schema::role::{READER, Takes};
use crate::schema::version;

/// If one of these checks fails, the data cannot be checked.
const STOPPERS: [&str; 2] = ["schema", "recovery"];

/// Runs every check. Without a usable schema only those of the server run.
pub(crate) async fn doctor(desk: &Desk<'_>) -> Result<Vec<Finding>, StoreError> {
    let mut tx = desk.begin_anywhere().await?;
    let checked = version::check(desk, &mut tx).await;
    if checked.is_err() {
        // A denied statement has aborted the transaction.
        drop(tx);
        tx = desk.begin_anywhere().await?;
    }
    let schema = schema(checked.takes(READER, desk.pool))?;
    let mut findings = vec![schema];
    findings.extend(server::server(desk, &mut tx).await?);
    // Without the schema there is no data to check, and a standby cannot report its identity.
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
    findings.extend(privileges::rights(desk, &mut tx).await?);
    findings.extend(environment::environment(desk, &mut tx).await?);
    findings.push(message_table::sequence(desk, &mut tx).await?);
    findings.extend(message_table::partitions(desk, &mut tx).await?);
    findings.extend(unsent::unsent(desk, &mut tx).await?);
    findings.push(message_table::default_partition(desk, &mut tx).await?);
    findings.push(data::horizon(desk, &mut tx).await?);
    findings.push(data::dead_tuples(desk, &mut tx).await?);
    findings.push(data::gaps(desk, &mut tx).await?);
    findings.extend(crate::enqueue::capture::findings(desk, &mut tx).await?);
    findings.push(data::keys(desk, &mut tx).await?);
    findings.push(data::unrouted(desk, &mut tx).await?);
    findings.push(timers_finding(
        &crate::admin::timers::summary(desk, &mut tx).await?,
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

/// Returns the finding of a check that passed.
fn ok(check: &str, text: impl Into<String>) -> Finding {
    Finding {
        severity: Severity::Ok,
        check: check.to_owned(),
        text: text.into(),
        cure: String::new(),
    }
}

/// Returns the finding of a check that found a problem.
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

/// Formats a duration for a finding's text.
fn duration(seconds: f64) -> String {
    match seconds {
        s if s < 120.0 => format!("{s:.0} s"),
        s if s < 7_200.0 => format!("{:.0} min", s / 60.0),
        s => format!("{:.1} h", s / 3_600.0),
    }
}
