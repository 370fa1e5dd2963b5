//! Changes by hand that can lose messages: replaced tables, foreign triggers, deleted rows.

use outbox_core::{Finding, Severity, StoreError};
use sqlx::{PgConnection, Row};

use super::{bad, ok};
use crate::error::OrStoreError;
use crate::schema::admin_db::AdminDb;
use crate::schema::preconditions;
use crate::sql::{DOCTOR_RECORDS, DOCTOR_STRUCTURE};

const CONTEXT: &str = "examine the tables";

/// How many of each destination's first and last delivery records are checked for their message.
const RECORDS_CHECKED: i64 = 500;

/// Each kind of `doctor_structure.sql`, worst first.
const FLAWS: [(&str, Severity, &str); 3] = [
    (
        "unlogged",
        Severity::Error,
        "a crash or a failover empties these unlogged tables",
    ),
    (
        "rewrites",
        Severity::Error,
        "these rules or triggers can change or drop the outbox's rows",
    ),
    (
        "trigger",
        Severity::Warning,
        "these triggers are not part of the outbox",
    ),
];

/// Returns an error if a table was replaced. The other checks would then read the wrong one.
pub(super) async fn replaced(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
) -> Result<Option<Finding>, StoreError> {
    let is_linked = preconditions::is_linked(tx, db.statements).await?;
    let (text, hint) = (preconditions::UNLINKED, preconditions::RELINK);
    Ok((!is_linked).then(|| bad(Severity::Error, "structure", text, hint)))
}

pub(super) async fn structure(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
) -> Result<Finding, StoreError> {
    let rows = db.query(DOCTOR_STRUCTURE).fetch_all(tx).await;
    let rows = rows.or_store(CONTEXT)?;
    for (kind, severity, text) in FLAWS {
        let found = rows.iter().filter(|row| row.get::<&str, _>(0) == kind);
        let (names, undo): (Vec<&str>, Vec<&str>) = found
            .map(|row| (row.get::<&str, _>(1), row.get::<&str, _>(2)))
            .unzip();
        if !names.is_empty() {
            let text = format!("{text}: {}", names.join(", "));
            let hint = format!("run `{}`", undo.join("; "));
            return Ok(bad(severity, "structure", text, hint));
        }
    }
    let text = "no table is replaced or unlogged, or has a foreign rule or trigger";
    Ok(ok("structure", text))
}

pub(super) async fn records(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
) -> Result<Finding, StoreError> {
    let row = db.query(DOCTOR_RECORDS).bind(RECORDS_CHECKED);
    let row = row.fetch_one(tx).await.or_store(CONTEXT)?;
    let name = |at: usize| row.try_get::<Option<&str>, _>(at).or_store(CONTEXT);
    let restore = || "run `outbox adopt`, which restores it. No messages are lost".to_owned();
    let (text, hint) = if let Some(name) = name(0)? {
        (
            format!("delivery records of destination {name:?} refer to messages that are gone"),
            "restore the messages or attach their partition. Otherwise run `outbox adopt`, which \
             deletes these records and frees their keys"
                .to_owned(),
        )
    } else if let Some(name) = name(1)? {
        let text = format!("a route of destination {name:?} was deleted");
        (text, restore())
    } else if let Some(name) = name(2)? {
        (
            format!("destination {name:?} was deleted by hand, so it gets no messages"),
            format!(
                "restart a relay that has it in its configuration, which resumes at its cursor. \
                 If it is no longer needed, delete its rows from {0}.progress_0 and {0}.progress_1",
                db.quoted()
            ),
        )
    } else if let Some(table) = name(3)? {
        (format!("the row of table {table} was deleted"), restore())
    } else {
        return Ok(ok("records", "no row that delivery needs was deleted"));
    };
    Ok(bad(Severity::Error, "records", text, hint))
}
