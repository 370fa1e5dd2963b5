//! Checks for old snapshots, dead tuples, gaps, blocked keys and lost progress.

use std::fmt;

use outbox_core::{Finding, Seq, Severity, StoreError};
use sqlx::{PgConnection, Row};

use super::{bad, count, duration, ok};
use crate::error::OrStoreError;
use crate::schema::admin_db::AdminDb;
use crate::schema::identity::Identity;
use crate::sql::{
    ADMIN_UNROUTED, DOCTOR_DEAD_TUPLES, DOCTOR_GAPS, DOCTOR_HORIZON, DOCTOR_KEYS, DOCTOR_PROGRESS,
    DOCTOR_SKIPPED,
};

const CONTEXT: &str = "examine the data";

/// The age in seconds at which an open transaction is reported.
const TRANSACTION_AGE_MAX: f64 = 600.0;

/// How many transactions a replication slot may lag. A slot has no start time.
const HORIZON_AGE_MAX: i32 = 1_000_000;

/// With this many dead tuples in one table, autovacuum is not keeping up. Its own threshold for a
/// small table is far lower.
const DEAD_TUPLES_MAX: i64 = 100_000;

/// How many of the newest settled messages are checked for having been skipped.
const SKIPPED_DEPTH: i64 = 20_000;

/// How many of each destination's dead messages are checked for blocking a key.
const DEAD_CHECKED: i64 = 10_000;

/// A holder of the xmin horizon, which keeps dead tuples from being vacuumed.
#[derive(Clone, Debug)]
struct Holder {
    /// `session`, `prepared transaction` or `replication slot`.
    kind: String,
    name: String,
    /// Its age in transactions.
    age: i32,
    /// Seconds since it began, or `None` for a slot.
    seconds: Option<f64>,
}

impl Holder {
    fn is_old(&self) -> bool {
        self.seconds
            .map_or(self.age > HORIZON_AGE_MAX, |s| s > TRANSACTION_AGE_MAX)
    }

    fn hint(&self) -> &'static str {
        match self.kind.as_str() {
            "session" => "end the session if it is not needed: select pg_terminate_backend(pid)",
            "prepared transaction" => {
                "run `commit prepared` or `rollback prepared` with the name above"
            }
            _ => "let its standby catch up, or drop the slot with pg_drop_replication_slot(name)",
        }
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.name)?;
        if let Some(seconds) = self.seconds {
            write!(f, " for {}", duration(seconds))?;
        }
        write!(f, ", {} transactions behind", self.age)
    }
}

/// An old snapshot does not stop delivery, but it bloats every table that is updated.
pub(super) async fn horizon(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
) -> Result<Finding, StoreError> {
    let rows = db
        .query(DOCTOR_HORIZON)
        .fetch_all(tx)
        .await
        .or_store(CONTEXT)?;
    let holders: Result<Vec<Holder>, sqlx::Error> = rows
        .iter()
        .map(|row| {
            Ok(Holder {
                kind: row.try_get(0)?,
                name: row.try_get::<Option<String>, _>(1)?.unwrap_or_default(),
                age: row.try_get(2)?,
                seconds: row.try_get(3)?,
            })
        })
        .collect();
    Ok(held(&holders.or_store(CONTEXT)?))
}

fn held(holders: &[Holder]) -> Finding {
    let check = "xmin_held";
    if let Some(old) = holders.iter().find(|holder| holder.is_old()) {
        let text = format!(
            "the xmin horizon is held by {old}: vacuum cannot remove rows that became dead \
                 since then"
        );
        return bad(Severity::Warning, check, text, old.hint());
    }
    let young: Vec<String> = holders.iter().map(Holder::to_string).collect();
    let oldest = match young.is_empty() {
        true => String::new(),
        false => format!("; oldest: {}", young.join("; ")),
    };
    ok(
        check,
        format!(
            "no long-running transaction, prepared transaction or replication slot blocks \
             vacuum{oldest}"
        ),
    )
}

pub(super) async fn dead_tuples(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
) -> Result<Finding, StoreError> {
    let row = db
        .query(DOCTOR_DEAD_TUPLES)
        .fetch_optional(tx)
        .await
        .or_store(CONTEXT)?;
    let Some(row) = row else {
        return Ok(ok("dead_tuples", "no statistics yet"));
    };
    let table: String = row.try_get(0).or_store(CONTEXT)?;
    let dead: i64 = row.try_get(1).or_store(CONTEXT)?;
    let size: String = row.try_get(2).or_store(CONTEXT)?;
    let text = format!("{table} has the most dead rows: about {dead} (table size {size})");
    Ok(match dead {
        dead if dead > DEAD_TUPLES_MAX => bad(
            Severity::Warning,
            "dead_tuples",
            text,
            format!(
                "run `vacuum (verbose) {}.{table}`. If it removes no rows, see the xmin_held check",
                db.quoted()
            ),
        ),
        _ => ok("dead_tuples", text),
    })
}

pub(super) async fn gaps(db: &AdminDb<'_>, tx: &mut PgConnection) -> Result<Finding, StoreError> {
    let row = db
        .query(DOCTOR_GAPS)
        .fetch_one(tx)
        .await
        .or_store(CONTEXT)?;
    let gaps: i64 = row.try_get(0).or_store(CONTEXT)?;
    if gaps == 0 {
        let text = "no transaction has kept a gap open for over a minute";
        return Ok(ok("gaps_stuck", text));
    }
    let seconds: f64 = row.try_get(1).or_store(CONTEXT)?;
    let lowest: Seq = row.try_get(2).or_store(CONTEXT)?;
    let holders: Option<String> = row.try_get(3).or_store(CONTEXT)?;
    Ok(bad(
        Severity::Warning,
        "gaps_stuck",
        format!(
            "a transaction has kept {} open for {} (from seq {lowest}), and its messages wait \
             until it ends. Transactions writing to the message table since then: {}",
            count(gaps, "gap"),
            duration(seconds),
            holders.as_deref().unwrap_or("none"),
        ),
        match row.try_get(4).or_store(CONTEXT)? {
            true => {
                "some of them only wait for a lock, so end the session that the check `locks` names"
            }
            false => "end the oldest of these transactions",
        },
    ))
}

pub(super) async fn keys(db: &AdminDb<'_>, tx: &mut PgConnection) -> Result<Finding, StoreError> {
    let row = db
        .query(DOCTOR_KEYS)
        .bind(DEAD_CHECKED)
        .fetch_one(tx)
        .await
        .or_store(CONTEXT)?;
    let keys: i64 = row.try_get(0).or_store(CONTEXT)?;
    let is_capped: bool = row.try_get(3).or_store(CONTEXT)?;
    if keys == 0 {
        let text = match is_capped {
            true => "no keys are blocked by the oldest dead messages; the others were not read",
            false => "no keys are blocked by dead messages",
        };
        return Ok(ok("keys_blocked", text));
    }
    let seconds: f64 = row.try_get(1).or_store(CONTEXT)?;
    let first: Option<String> = row.try_get(2).or_store(CONTEXT)?;
    Ok(bad(
        Severity::Warning,
        "keys_blocked",
        format!(
            "dead messages block {}{}, the longest for {}; the first is {}",
            if is_capped { "at least " } else { "" },
            count(keys, "key"),
            duration(seconds),
            first.unwrap_or_default(),
        ),
        "run `outbox failures`, then `outbox retry`, `outbox discard` or `outbox dead unblock`",
    ))
}

pub(super) async fn unrouted(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
) -> Result<Finding, StoreError> {
    let rows = db
        .query(ADMIN_UNROUTED)
        .fetch_all(tx)
        .await
        .or_store(CONTEXT)?;
    let counts: Result<Vec<(i64, String)>, _> = rows
        .iter()
        .map(|row| Ok((row.try_get(1)?, row.try_get(0)?)))
        .collect();
    let Some((most, topic)) = counts.or_store(CONTEXT)?.into_iter().max() else {
        return Ok(ok("unrouted", "every message matched a destination"));
    };
    Ok(bad(
        Severity::Warning,
        "unrouted",
        format!(
            "messages of {} matched no destination, including {most} of topic {topic:?}",
            count(rows.len(), "topic")
        ),
        "correct the topic in the code that enqueues it, or add it to a destination. Then run \
         `outbox unrouted resend` or `outbox unrouted forget`",
    ))
}

/// Finds a copy, a sequence that went back, and messages that were committed below a cursor.
pub(super) async fn progress(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
) -> Result<Finding, StoreError> {
    let identity = Identity::read(&mut *tx, db.statements).await?;
    if let Err(problem) = identity.find(db.address) {
        return Ok(bad(
            Severity::Error,
            "progress",
            format!("{problem}. A copy must not publish"),
            "to make this store the authoritative one, run `outbox adopt`",
        ));
    }
    let rows = db
        .query(DOCTOR_PROGRESS)
        .fetch_all(&mut *tx)
        .await
        .or_store(CONTEXT)?;
    for row in &rows {
        let name: String = row.try_get(0).or_store(CONTEXT)?;
        let high_water: Option<Seq> = row.try_get(1).or_store(CONTEXT)?;
        let Some(high_water) = high_water else {
            return Ok(bad(
                Severity::Error,
                "progress",
                format!("the progress of destination {name:?} is lost, so no relay can lead it"),
                "run `outbox adopt`: the destination restarts from the oldest retained message",
            ));
        };
        let last_seq: Seq = row.try_get(2).or_store(CONTEXT)?;
        if high_water > last_seq {
            return Ok(went_back(format!(
                "the sequence is at {last_seq}, but {name:?} has read messages up to {high_water}"
            )));
        }
    }
    let row = db.query(DOCTOR_SKIPPED).bind(SKIPPED_DEPTH).fetch_one(tx);
    let row = row.await.or_store(CONTEXT)?;
    if let Some(first) = row.try_get::<Option<Seq>, _>(1).or_store(CONTEXT)? {
        let skipped: i64 = row.try_get(0).or_store(CONTEXT)?;
        return Ok(went_back(format!(
            "writers committed at least {} below a cursor, where no relay reads, starting at seq \
             {first}",
            count(skipped, "message")
        )));
    }
    Ok(ok(
        "progress",
        format!(
            "the store has not been copied or moved, and has {}",
            count(rows.len(), "destination")
        ),
    ))
}

fn went_back(text: String) -> Finding {
    let cure = "run `outbox adopt`: it advances the sequence and gives skipped messages new seqs";
    bad(Severity::Error, "progress", text, cure)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holder(kind: &str, age: i32, seconds: Option<f64>) -> Holder {
        Holder {
            kind: kind.to_owned(),
            name: "x".to_owned(),
            age,
            seconds,
        }
    }

    #[test]
    fn old_horizon_holder_is_named_with_how_to_end_it() {
        let young = holder("session", 5, Some(599.0));
        for (old, words, cure) in [
            (
                holder("session", 5, Some(601.0)),
                "session x for 10 min",
                "pg_terminate_backend",
            ),
            (
                holder("prepared transaction", 5, Some(7_300.0)),
                "prepared transaction x for 2.0 h",
                "rollback prepared",
            ),
            (
                holder("replication slot", HORIZON_AGE_MAX + 1, None),
                "replication slot x, 1000001 transactions behind",
                "pg_drop_replication_slot",
            ),
        ] {
            let found = held(&[young.clone(), old]);
            assert_eq!(found.severity, Severity::Warning, "{found:?}");
            assert!(found.text.contains(words), "{found:?}");
            assert!(found.cure.contains(cure), "{found:?}");
        }
    }

    #[test]
    fn a_young_transaction_and_a_slot_that_keeps_up_are_well() {
        let well = [
            holder("session", 5, Some(600.0)),
            holder("replication slot", HORIZON_AGE_MAX, None),
        ];
        assert_eq!(held(&well).severity, Severity::Ok);
        assert_eq!(held(&[]).severity, Severity::Ok);
    }
}
