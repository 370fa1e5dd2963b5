//! Whether the server is a replica, and what a failover to one of its replicas can lose.
//!
//! On a read-only server or a running replica, every session is read-only, even with `SUPER`.
//! `status`, `doctor` and the dashboard work there, but cannot see the relays' heartbeats. On
//! MySQL, a replica without `read_only` is recognized only if the login or the procedures' creator
//! has `PROCESS`.
//!
//! The server on which relays last opened the store may itself replicate, as in a ring. Any other
//! such server needs `STOP REPLICA` until a relay has started there.

use outbox_core::store_rules::finding;
use outbox_core::{Finding, Severity, StoreError};
use sqlx::{Executor, MySqlConnection};

use super::location::Location;
use super::pool::Db;
use super::process_list::{SESSIONS, Session};
use super::server::Variables;
use crate::error::{failed, is_outage};
use crate::sql::row::Columns;
use crate::sql::{Sql, sql};

/// Returns the threads that replicate to the server and from it, as the procedures' definer sees
/// them.
const THREADS: Sql = Sql::fixed("call outbox_replication()");

/// Returns whether `server` replicates a store that was not opened on it.
///
/// The store's own primary may replicate too: from its peer in a ring, or for other databases.
pub(crate) async fn is_replica(
    connection: &mut MySqlConnection,
    server: &str,
    variables: &Variables,
) -> Result<bool, StoreError> {
    // In a group, the primary has such threads too, and the others are read-only.
    if variables.is_on("group_replication_group_name") || variables.is_on("wsrep_on") {
        return Ok(false);
    }
    let home = sql!("select coalesce(home, '') from outbox_store");
    let home = optional::<String>(connection, home).await?;
    if home.is_some_and(|json| Location::is_on(&json, server)) {
        return Ok(false);
    }
    // MariaDB shows the first to every login. MySQL shows threads only to one that has PROCESS.
    let counter = sql!("show global status like 'Slaves_running'");
    if let Some((_, running)) = optional::<(String, bool)>(connection, counter).await? {
        return Ok(running);
    }
    let sessions: Vec<Session> = available(connection, SESSIONS).await?;
    Ok(sessions.iter().any(Session::is_replication_applier)
        || optional(connection, THREADS).await? == Some(true))
}

/// Counts the clients that read the binary log, as this login or the procedures' definer sees them.
pub(crate) async fn readers(db: &mut Db) -> Result<u64, StoreError> {
    let sessions: Vec<Session> = db.all(SESSIONS).await?;
    let seen = sessions.iter().filter(|one| one.is_binary_log_reader());
    // The procedure of a store from before schema 7 can fail, as `process_list` describes.
    let (_, defined): (u64, u64) = db.one(THREADS).await.unwrap_or_default();
    Ok(defined.max(seen.count() as u64))
}

async fn optional<T: Columns>(
    connection: &mut MySqlConnection,
    query: Sql,
) -> Result<Option<T>, StoreError> {
    Ok(available(connection, query).await?.into_iter().next())
}

/// Returns no rows also if the schema or a privilege is missing.
async fn available<T: Columns>(
    connection: &mut MySqlConnection,
    query: Sql,
) -> Result<Vec<T>, StoreError> {
    match connection.fetch_all(query.into_query()).await {
        Ok(rows) => rows.iter().map(T::read).collect(),
        Err(error) if is_outage(&error) => Err(failed("set up the connection", error)),
        Err(_) => Ok(Vec::new()),
    }
}

/// Reports whether a failover can lose transactions whose messages were delivered. `replicas` is
/// what [`readers`] returned.
pub(crate) async fn failover_risk(
    db: &mut Db,
    variables: &Variables,
    replicas: u64,
) -> Result<Finding, StoreError> {
    let status = sql!(
        "show global status where variable_name in ('Slaves_connected', \
         'Rpl_semi_sync_master_status', 'Rpl_semi_sync_source_status')"
    );
    let status = Variables::of(db.all(status).await?);
    let replicas = replicas.max(status.get("slaves_connected").parse().unwrap_or(0));
    Ok(judge(variables, &status, replicas))
}

fn judge(variables: &Variables, status: &Variables, replicas: u64) -> Finding {
    const CHECK: &str = "standbys";
    const RISK: &str = "a failover can lose transactions whose messages were delivered";
    let warning = |cause: &str, hint: String| {
        let text = format!("{cause}: {RISK}");
        finding(CHECK, &text, Some((Severity::Warning, hint)))
    };
    if variables.is_on("group_replication_group_name") {
        return finding(CHECK, "a majority of the group holds each commit", None);
    }
    let mut prefixes = ["rpl_semi_sync_source", "rpl_semi_sync_master"].into_iter();
    let Some(prefix) = prefixes.find(|prefix| variables.is_on(&format!("{prefix}_enabled"))) else {
        if replicas == 0 {
            return finding(CHECK, "no replica is known to follow this server", None);
        }
        return warning(
            &format!("{replicas} client(s) read the binary log asynchronously"),
            "if one of them can be promoted, enable semisynchronous replication with the wait \
             point AFTER_SYNC"
                .to_owned(),
        );
    };
    if !status.is_on(&format!("{prefix}_status")) {
        let hint = format!("restore replication, and raise {prefix}_timeout");
        warning("semisynchronous replication has timed out", hint)
    } else if variables.get(&format!("{prefix}_wait_point")) != "AFTER_SYNC" {
        let hint = format!("set {prefix}_wait_point = AFTER_SYNC");
        warning("a commit is visible before a replica has it", hint)
    } else {
        let timeout = variables.get(&format!("{prefix}_timeout"));
        let text = format!(
            "replication is semisynchronous. It turns asynchronous if no replica responds within \
             {timeout} ms"
        );
        finding(CHECK, &text, None)
    }
}
