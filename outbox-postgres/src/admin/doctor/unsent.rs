//! What a clean-up can do to unsent messages, and what it has done.

use outbox_core::store_rules::protection_finding;
use outbox_core::{Finding, Severity, StoreError};
use sqlx::{PgConnection, Row};

use super::{bad, ok};
use crate::error::OrStoreError;
use crate::schema::admin_db::AdminDb;
use crate::sql::DOCTOR_UNSENT;

const CONTEXT: &str = "examine the partitions";

pub(super) async fn unsent(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
) -> Result<[Finding; 3], StoreError> {
    let row = db.query(DOCTOR_UNSENT).fetch_one(tx).await;
    let row = row.or_store(CONTEXT)?;
    let unguarded: Vec<String> = row.try_get(1).or_store(CONTEXT)?;
    let missing: Vec<String> = row.try_get(2).or_store(CONTEXT)?;
    Ok([
        protection(row.try_get(0).or_store(CONTEXT)?, &unguarded),
        partitions_missing(db, &missing),
        inbox_index(db, row.try_get(3).or_store(CONTEXT)?),
    ])
}

fn protection(is_wanted: bool, unguarded: &[String]) -> Finding {
    if !is_wanted || unguarded.is_empty() {
        return protection_finding(is_wanted);
    }
    let text = format!(
        "the triggers that protect unsent messages are missing or disabled on {}",
        unguarded.join(", ")
    );
    let hint = "run `outbox protect`, or `outbox protect --remove`";
    bad(Severity::Warning, "protection", text, hint)
}

fn partitions_missing(db: &AdminDb<'_>, missing: &[String]) -> Finding {
    let check = "partitions_missing";
    if missing.is_empty() {
        return ok(check, "no partition was removed before it was read");
    }
    let text = format!(
        "partitions were dropped or detached, and may have held unsent messages, which relays \
         skip: {}",
        missing.join(", ")
    );
    let hint = format!(
        "if you have the rows, run `insert into {}.message overriding system value select * from \
         THE_TABLE`, and `outbox resend` for their time. Then run `outbox adopt`, which ends this \
         report",
        db.quoted()
    );
    bad(Severity::Error, check, text, hint)
}

/// The migration leaves out the index of a large inbox. Pruning works without it, so that passes.
fn inbox_index(db: &AdminDb<'_>, is_valid: Option<bool>) -> Finding {
    let (check, schema) = ("inbox_index", db.quoted());
    match is_valid {
        Some(true) => ok(check, "the inbox is indexed for pruning"),
        Some(false) => bad(
            Severity::Warning,
            check,
            "the inbox's index for pruning is incomplete",
            format!(
                "unless it is being built, run `reindex index concurrently {schema}.inbox_accepted_idx`"
            ),
        ),
        None => ok(
            check,
            format!(
                "pruning reads the whole inbox. To avoid that, run `create index concurrently \
                 inbox_accepted_idx on {schema}.inbox (consumer, accepted_at)`"
            ),
        ),
    }
}
