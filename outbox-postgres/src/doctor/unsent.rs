//! What a clean-up can do to unsent messages, and what it has done.

use outbox_core::store_rules::protection_finding;
use outbox_core::{Finding, Severity, StoreError};
use sqlx::{PgConnection, Row};

use super::{bad, ok};
use crate::admin::Desk;
use crate::error::OrStoreError;
use crate::sql::DOCTOR_UNSENT;

const CONTEXT: &str = "examine the partitions";

pub(super) async fn unsent(
    desk: &Desk<'_>,
    tx: &mut PgConnection,
) -> Result<[Finding; 3], StoreError> {
    let row = desk.query(DOCTOR_UNSENT).fetch_one(tx).await;
    let row = row.or_store(CONTEXT)?;
    let missing: Vec<String> = row.try_get(1).or_store(CONTEXT)?;
    Ok([
        protection_finding(row.try_get(0).or_store(CONTEXT)?),
        partitions_missing(desk, &missing),
        inbox_index(desk, row.try_get(2).or_store(CONTEXT)?),
    ])
}

fn partitions_missing(desk: &Desk<'_>, missing: &[String]) -> Finding {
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
        desk.quoted()
    );
    bad(Severity::Error, check, text, hint)
}

/// The migration leaves out the index of a large inbox. Pruning works without it, so the check passes.
fn inbox_index(desk: &Desk<'_>, is_valid: Option<bool>) -> Finding {
    let schema = desk.quoted();
    let text = match is_valid {
        Some(true) => "the inbox is indexed for pruning".to_owned(),
        Some(false) => format!(
            "the inbox's index for pruning is incomplete. Unless it is being built, run `reindex \
             index concurrently {schema}.inbox_accepted_idx`"
        ),
        None => format!(
            "pruning reads the whole inbox. To avoid that, run `create index concurrently \
             inbox_accepted_idx on {schema}.inbox (consumer, accepted_at)`"
        ),
    };
    ok("inbox_index", text)
}
