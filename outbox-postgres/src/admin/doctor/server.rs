//! Checks the server's version, settings and clock.

use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::{Finding, Severity, StoreError};
use sqlx::{PgConnection, Row};

use super::{bad, ok};
use crate::error::OrStoreError;
use crate::schema::admin_db::AdminDb;
use crate::sql::{DOCTOR_SERVER, DOCTOR_VACUUM_OFF};

const CONTEXT: &str = "examine the server";

/// Oldest server that is supported, as `server_version_num`.
const VERSION_MIN: i32 = 150_000;

/// The first version that is not known to work.
const VERSION_END: i32 = 190_000;

/// The largest tolerated skew between the server's clock and this process's. Due times come from
/// both.
const CLOCK_SKEW_MAX: TimeDelta = TimeDelta::seconds(2);

pub(super) async fn server(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
) -> Result<Vec<Finding>, StoreError> {
    let before = Utc::now();
    let row = db
        .query(DOCTOR_SERVER)
        .fetch_one(&mut *tx)
        .await
        .or_store(CONTEXT)?;
    let after = Utc::now();
    let flag = |at: usize| row.try_get::<bool, _>(at).or_store(CONTEXT);
    let switched_off = db.query(DOCTOR_VACUUM_OFF).fetch_optional(tx).await;
    // The schema may be missing; that is another check's finding.
    let switched_off: Option<String> = match switched_off {
        Ok(Some(row)) => row.try_get(0).or_store(CONTEXT)?,
        _ => None,
    };
    let name: String = row.try_get(1).or_store(CONTEXT)?;
    let there: DateTime<Utc> = row.try_get(8).or_store(CONTEXT)?;
    Ok(vec![
        version(row.try_get(0).or_store(CONTEXT)?, &name),
        recovery(flag(2)?),
        durability(flag(3)?, flag(4)?, flag(5)?),
        autovacuum(flag(6)? && flag(7)?, switched_off),
        clock(before, there, after),
    ])
}

fn version(number: i32, name: &str) -> Finding {
    let check = "server_version";
    match number {
        n if n < VERSION_MIN => bad(
            Severity::Error,
            check,
            format!("PostgreSQL {name} is older than 15"),
            "upgrade the server to 15 or later",
        ),
        n if n >= VERSION_END => bad(
            Severity::Warning,
            check,
            format!("PostgreSQL {name} is newer than the versions that outbox was tested with"),
            "check for a newer outbox release",
        ),
        _ => ok(check, format!("PostgreSQL {name}")),
    }
}

fn recovery(recovering: bool) -> Finding {
    match recovering {
        false => ok("recovery", "the server is a primary"),
        true => bad(
            Severity::Error,
            "recovery",
            "the server is a standby: relays cannot run on it, and their state is not known here",
            "point store.url at the primary",
        ),
    }
}

fn durability(fsync: bool, full_pages: bool, synchronous: bool) -> Finding {
    let check = "durability";
    match (fsync && full_pages, synchronous) {
        (false, _) => bad(
            Severity::Error,
            check,
            "fsync or full_page_writes is off: a machine crash can lose all data",
            "set fsync = on and full_page_writes = on in postgresql.conf and reload",
        ),
        (_, false) => bad(
            Severity::Warning,
            check,
            "synchronous_commit is off by default: a crash can roll back committed transactions \
             (their messages are not sent until they are durable)",
            "set synchronous_commit = on for the enqueuing roles",
        ),
        _ => ok(check, "commits are durable"),
    }
}

fn autovacuum(running: bool, switched_off: Option<String>) -> Finding {
    let check = "autovacuum";
    match (running, switched_off) {
        (false, _) => bad(
            Severity::Warning,
            check,
            "autovacuum or track_counts is off: the small tables will bloat",
            "set autovacuum = on and track_counts = on in postgresql.conf and reload",
        ),
        (true, Some(tables)) => bad(
            Severity::Warning,
            check,
            format!("autovacuum is disabled for {tables}"),
            "run `alter table … reset (autovacuum_enabled)` for each of them",
        ),
        (true, None) => ok(check, "autovacuum is on"),
    }
}

/// If the clocks agree, the server's time is between the local times before and after the query.
fn clock(before: DateTime<Utc>, there: DateTime<Utc>, after: DateTime<Utc>) -> Finding {
    let skew = match there {
        t if t < before => before - t,
        t if t > after => t - after,
        _ => TimeDelta::zero(),
    };
    let text = format!(
        "the clocks of the server and this machine differ by at least {} ms",
        skew.num_milliseconds()
    );
    match skew > CLOCK_SKEW_MAX {
        false => ok("clock_skew", text),
        true => bad(
            Severity::Warning,
            "clock_skew",
            text,
            "synchronize both clocks, for example with NTP",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_too_old_is_an_error_and_one_too_new_a_warning() {
        assert_eq!(version(149_999, "14.9").severity, Severity::Error);
        assert_eq!(version(150_000, "15.0").severity, Severity::Ok);
        assert_eq!(version(189_999, "18.9").severity, Severity::Ok);
        assert_eq!(version(190_000, "19.0").severity, Severity::Warning);
    }

    #[test]
    fn clocks_that_differ_by_more_than_two_seconds_are_a_warning_either_way() {
        let before = Utc::now();
        let after = before + TimeDelta::seconds(10);
        let at = |millis| clock(before, before + TimeDelta::milliseconds(millis), after);
        // A slow response is not skew: the server read its clock at some instant in between.
        for well in [-2_000, 0, 5_000, 10_000, 12_000] {
            assert_eq!(at(well).severity, Severity::Ok, "{well} ms");
        }
        for skewed in [-2_001, 12_001] {
            let found = at(skewed);
            assert_eq!(found.severity, Severity::Warning, "{skewed} ms");
            assert!(found.text.contains("2001 ms"), "{found:?}");
            assert!(found.cure.contains("synchronize both clocks"), "{found:?}");
        }
    }

    #[test]
    fn durability_settings_are_rated_by_what_they_can_lose() {
        for (fsync, full_pages, synchronous, severity) in [
            (true, true, true, Severity::Ok),
            (false, true, true, Severity::Error),
            (true, false, true, Severity::Error),
            (true, true, false, Severity::Warning),
        ] {
            let found = durability(fsync, full_pages, synchronous);
            assert_eq!(found.severity, severity, "{found:?}");
        }
    }
}
