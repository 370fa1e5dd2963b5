//! The checks of `outbox doctor`.

use outbox_core::store_rules::{
    dead_finding, destinations_finding, finding, protection_finding, timers_finding,
    unrouted_finding,
};
use outbox_core::{Finding, Seq, Severity, StoreError};
use sqlx::SqliteConnection;

use super::maintain::wal_bytes;
use super::operate::served;
use super::{protect, status, timers};
use crate::connect::library;
use crate::error::failed;
use crate::handle::SqliteStore;
use crate::limits::WAL_BYTES_ALARM;
use crate::read::opening::RESTORED;
use crate::read::recovery::SequenceState;
use crate::schema::identity::Identity;
use crate::schema::preconditions;
use crate::schema::row::get;
use crate::schema::version::check_version;

const CONTEXT: &str = "examine the store";

/// Delivery records whose message is gone, among the first and the last 5,000.
const ORPHANS: &str = "SELECT count(*) FROM ( \
         SELECT * FROM (SELECT seq, destination FROM outbox_delivery ORDER BY seq LIMIT 5000) \
         UNION \
         SELECT * FROM (SELECT seq, destination FROM outbox_delivery ORDER BY seq DESC LIMIT 5000)) d \
     WHERE NOT EXISTS (SELECT 1 FROM outbox_message m WHERE m.seq = d.seq)";

/// The worst trigger on a table that delivery needs, its table, and whether it can drop a row.
const TRIGGER: &str = "SELECT name, tbl_name, sql LIKE '%raise%ignore%' \
         OR sql LIKE '%begin%delete%outbox%' OR sql LIKE '%begin%update%outbox%' \
     FROM sqlite_schema WHERE type = 'trigger' AND lower(tbl_name) IN ('outbox_message', \
         'outbox_delivery', 'outbox_parked_key', 'outbox_progress', 'outbox_route') \
       AND name <> 'outbox_keep_unsent' \
     ORDER BY 3 DESC, 1 LIMIT 1";

const ORPHANED_CURSOR: &str = "SELECT destination FROM outbox_progress \
     WHERE destination NOT IN (SELECT name FROM outbox_destination)";

const UNROUTED: &str = "SELECT coalesce(sum(count), 0) FROM outbox_unrouted";

/// Every check, the good ones too.
pub(crate) async fn examine(store: &SqliteStore) -> Result<Vec<Finding>, StoreError> {
    // Read before `tx` takes its snapshot, because running relays keep advancing the witness.
    let highest_read = store.witness().highest()?;
    let mut tx = store.read().await?;
    let schema = match check_version(&mut tx).await {
        Ok(()) => finding("schema", "the schema is at this binary's version", None),
        Err(StoreError::Schema { problem, cure }) => {
            // The other checks need the current schema.
            return Ok(vec![finding(
                "schema",
                &problem,
                Some((Severity::Error, cure)),
            )]);
        }
        Err(e) => return Err(e),
    };
    let reading = status::bounded(&mut tx).await?;
    let mut findings = vec![
        schema,
        sqlite(&library::version(&mut tx).await?),
        file(&Identity::read(store.path(), &mut tx).await?),
        structure(&mut tx).await?,
        records(&mut tx).await?,
        sequence(&mut tx, highest_read).await?,
        wal(wal_bytes(store)),
        orphans(count(&mut tx, ORPHANS).await?),
        protection_finding(protect::is_protected(&mut tx).await?),
        dead_finding(reading.tallies.iter().map(|tally| tally.dead).sum()),
        unrouted_finding(count(&mut tx, UNROUTED).await?),
        timers_finding(&timers::summary(&mut tx).await?),
        destinations_finding(&served(&mut tx).await?),
    ];
    findings.extend(reading.findings());
    Ok(findings)
}

async fn count(tx: &mut SqliteConnection, sql: &'static str) -> Result<u64, StoreError> {
    let row = sqlx::query(sql).fetch_one(tx).await;
    get(&row.map_err(|e| failed(CONTEXT, e))?, 0)
}

fn sqlite(version: &str) -> Finding {
    if library::has_wal_reset_fix(version) {
        let text = format!("SQLite {version} has no known bug that loses committed transactions");
        return finding("sqlite", &text, None);
    }
    let text = format!("SQLite {version} can lose committed transactions at a checkpoint");
    let cure = library::UPGRADE_HINT.to_owned();
    finding("sqlite", &text, Some((Severity::Error, cure)))
}

fn file(identity: &Identity) -> Finding {
    let bad = (!identity.is_same_file()).then(|| {
        let cure = "to make this store the authoritative one, run `outbox adopt`".to_owned();
        (Severity::Error, cure)
    });
    let text = match bad {
        None => format!("store {} has not been copied or moved", identity.store_id),
        Some(_) => format!("{}: a copy must not publish", identity.problem()),
    };
    finding("file", &text, bad)
}

async fn sequence(tx: &mut SqliteConnection, highest_read: Seq) -> Result<Finding, StoreError> {
    let sequence = SequenceState::read(tx).await?;
    let (last, highest) = (sequence.last, highest_read.max(sequence.used));
    let mut text = format!("the sequence is at {last}, and the highest seq in use is {highest}");
    if let Some(seq) = sequence.skipped_after {
        text += &format!("; messages after seq {seq} were committed below a cursor");
    }
    let cure = match sequence.needs_repair() {
        true => Some("run a relay: it advances the sequence and delivers the skipped messages"),
        false => (last < highest).then_some(RESTORED),
    };
    let bad = cure.map(|cure| (Severity::Error, cure.to_owned()));
    Ok(finding("sequence", &text, bad))
}

fn wal(bytes: u64) -> Finding {
    let text = format!("the write-ahead log is {} MiB", bytes / (1024 * 1024));
    let bad = (bytes > WAL_BYTES_ALARM).then(|| {
        let cure = "a process is holding a read transaction open: find it with `fuser` on the -shm \
             file, and end the transaction";
        (Severity::Warning, cure.to_owned())
    });
    finding("wal_size", &text, bad)
}

fn orphans(count: u64) -> Finding {
    let text = format!("delivery records whose message is gone: {count} of those checked");
    let bad = (count > 0).then(|| {
        let cure = "restore the messages from a backup. Otherwise run `outbox adopt`, which \
             deletes these records and frees their keys";
        (Severity::Error, cure.to_owned())
    });
    finding("orphans", &text, bad)
}

async fn structure(tx: &mut SqliteConnection) -> Result<Finding, StoreError> {
    let found = |text: &str, bad| Ok(finding("structure", text, bad));
    if !preconditions::is_intact(tx).await? {
        return found(
            preconditions::REBUILT,
            Some((Severity::Error, preconditions::ADOPT.to_owned())),
        );
    }
    let trigger = sqlx::query_as(TRIGGER).fetch_optional(tx).await;
    let trigger: Option<(String, String, bool)> = trigger.map_err(|e| failed(CONTEXT, e))?;
    let Some((name, table, can_drop)) = trigger else {
        return found("no table is rebuilt or has a foreign trigger", None);
    };
    let (severity, what) = match can_drop {
        true => (Severity::Error, "can change or drop the outbox's rows"),
        false => (Severity::Warning, "is not part of the outbox"),
    };
    let text = format!("trigger {name:?} on {table} {what}");
    found(
        &text,
        Some((severity, format!("run `DROP TRIGGER {name:?}`"))),
    )
}

async fn records(tx: &mut SqliteConnection) -> Result<Finding, StoreError> {
    let error = |text: &str, hint| Ok(finding("records", text, Some((Severity::Error, hint))));
    if let Some(text) = preconditions::deleted_row(tx, None).await? {
        return error(&text, preconditions::ADOPT.to_owned());
    }
    let left = sqlx::query_scalar(ORPHANED_CURSOR).fetch_optional(tx).await;
    let left: Option<String> = left.map_err(|e| failed(CONTEXT, e))?;
    let Some(name) = left else {
        return Ok(finding(
            "records",
            "no row that delivery needs was deleted",
            None,
        ));
    };
    let hint = "restart a relay that has it in its configuration, which resumes at its cursor. If \
         it is no longer needed, delete its row from outbox_progress";
    let text = format!("destination {name:?} was deleted by hand, so it gets no messages");
    error(&text, hint.to_owned())
}
