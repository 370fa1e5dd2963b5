//! The trigger that guards unsent messages, and what a `TRUNCATE`, which fires none, leaves behind.

use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use outbox_core::store_rules::{finding, protection_finding};
use outbox_core::{Finding, Severity, StoreError};

use crate::connect::pool::Db;
use crate::error::{failed, is_denied, is_missing, number, refused};
use crate::handle::MySqlStore;
use crate::schema::version::check_version;
use crate::sql::row::get;
use crate::sql::{Sql, sql};

const CONTEXT: &str = "change the protection of unsent messages";

const CREATE: Sql = Sql::fixed(include_str!("protect.sql"));

const DROP: Sql = Sql::fixed("drop trigger if exists outbox_keep_unsent");

/// How long the table's lock is retried. Writers wait for 1 s in each attempt, and run between two.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(500);

const LOCK_TIMEOUT: u16 = 1205;
const TRIGGER_EXISTS: u16 = 1359;
const NEEDS_SUPER: u16 = 1419;

/// Returns whether it changed anything.
pub(crate) async fn set(store: &MySqlStore, wanted: bool) -> Result<bool, StoreError> {
    let mut db = store.db(CONTEXT).await?.outliving_errors();
    let changed = change(store, &mut db, wanted).await;
    // Its lock timeout may have changed.
    db.close().await;
    changed
}

async fn change(store: &MySqlStore, db: &mut Db, wanted: bool) -> Result<bool, StoreError> {
    check_version(db).await?;
    if db.one::<bool>(sql!("call outbox_protected()")).await? == wanted {
        return Ok(false);
    }
    apply(db, wanted).await?;
    let note = sql!(
        "call outbox_note_decision({action}, 'the store', 0, {actor})",
        action = if wanted { "protect" } else { "unprotect" },
        actor = store.actor
    );
    db.run(note).await.map(|_| true)
}

/// Creates, replaces or drops the trigger. It changes the session's lock timeout.
pub(crate) async fn apply(db: &mut Db, wanted: bool) -> Result<(), StoreError> {
    db.run(sql!("set session lock_wait_timeout = 1")).await?;
    let deadline = Instant::now() + LOCK_WAIT_MAX;
    while let Err(error) = db.try_fetch(if wanted { CREATE } else { DROP }).await {
        match number(&error) {
            Some(LOCK_TIMEOUT) if Instant::now() < deadline => tokio::time::sleep(PAUSE).await,
            // It is orphaned, it has stayed with a renamed table, or another process was faster.
            Some(TRIGGER_EXISTS) if Instant::now() < deadline => db.run(DROP).await.map(drop)?,
            _ => return Err(rejected(error)),
        }
    }
    Ok(())
}

fn rejected(error: sqlx::Error) -> StoreError {
    let hint = match number(&error) {
        Some(LOCK_TIMEOUT) => "end the open transactions that have enqueued, and try again",
        Some(NEEDS_SUPER) => {
            "run `outbox protect` as a login with SUPER, or set log_bin_trust_function_creators = 1"
        }
        _ if is_denied(&error) => "run `outbox protect` as the login that runs `outbox migrate`",
        _ => return failed(CONTEXT, error),
    };
    let cause = error.as_database_error().map(|cause| cause.message());
    refused(cause.unwrap_or_default(), hint)
}

/// Returns the check `protection`. In a protected store, it reports the traces of a `TRUNCATE`.
pub(crate) async fn examine(db: &mut Db) -> Result<Finding, StoreError> {
    const CHECK: &str = "protection";
    let rows = match db.try_fetch(sql!("call outbox_protected()")).await {
        Ok(rows) => rows,
        // The check `procedures` reports a missing one, and roles may be from before this one.
        Err(error) if is_denied(&error) || is_missing(&error) => {
            let text = "this login cannot see whether `outbox protect` was run. Run `outbox \
                 migrate`, which grants the roles their new privileges";
            return Ok(finding(CHECK, text, None));
        }
        Err(error) => return Err(failed("look for the trigger of `outbox protect`", error)),
    };
    if !rows.first().map_or(Ok(false), |row| get(row, 0))? {
        return Ok(protection_finding(false));
    }
    // Retention deletes no message above a cursor. A relay repairs the numbers that start again.
    let traces = sql!(
        "select (select r.last_seq > (select max(cursor_seq) from outbox_progress) \
                        and (select count(*) from outbox_message where n = r.last_n) = 0 \
                   from outbox_run r order by r.seq_block desc, r.first_seq desc limit 1) is true, \
                (select if(action = 'recover', decided_at, null) from outbox_audit \
                  where decided_at > utc_timestamp(6) - interval 1 day and subject = 'the store' \
                    and action in ('recover', 'adopt', 'protect') order by decided_at desc limit 1)"
    );
    let hint = "stop the job that truncates it, and deny that login DROP. Enqueue the lost \
         messages again";
    Ok(
        match db.one::<(bool, Option<DateTime<Utc>>)>(traces).await? {
            (true, _) => {
                let text = "unsent messages are gone from outbox_message, as after a TRUNCATE, which \
                 no trigger can reject";
                finding(CHECK, text, Some((Severity::Error, hint.to_owned())))
            }
            (_, Some(at)) => {
                let text = format!(
                    "outbox_message was truncated or rebuilt before {}. A TRUNCATE loses unsent \
                 messages, and no trigger can reject it",
                    at.format("%Y-%m-%d %H:%M:%S UTC")
                );
                let hint = format!("{hint}. This warning ends after a day, or with `outbox adopt`");
                finding(CHECK, &text, Some((Severity::Warning, hint)))
            }
            _ => {
                let text = "the database rejects a DELETE of unsent messages, but cannot reject a \
                     TRUNCATE. Only an administrator can restore a dump with this trigger or the status \
                     view. Leave them out with --skip-triggers and --ignore-table";
                finding(CHECK, text, None)
            }
        },
    )
}
