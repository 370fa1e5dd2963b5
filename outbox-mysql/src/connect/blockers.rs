//! Finds the sessions whose locks block the users of a database.
//!
//! Any login sees that its own sessions wait for a table. The holders are in `performance_schema`,
//! and row locks also need `PROCESS`. A view that this server or login lacks counts as empty.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use outbox_core::Blocker;

use super::pool::{Db, Lane, Pool};
use super::process_list::{SESSIONS_IN_FULL, Session};
use crate::sql::{Sql, sql};

/// The waiter, the holder and the table of: metadata locks, MySQL's row locks, and MariaDB's. A
/// reader blocks others only while a session such as an `ALTER TABLE` waits for it.
const WAITS: [Sql; 3] = [
    Sql::fixed(
        "select distinct wt.processlist_id, ht.processlist_id, w.object_name \
           from (select *, max(lock_type in ('EXCLUSIVE', 'SHARED_NO_READ_WRITE')) \
                           over (partition by object_schema, object_name) as is_exclusive \
                   from performance_schema.metadata_locks where lock_status = 'PENDING') w \
           join performance_schema.metadata_locks h on h.object_type = w.object_type \
            and h.object_schema <=> w.object_schema and h.object_name <=> w.object_name \
           join performance_schema.threads wt on wt.thread_id = w.owner_thread_id \
           join performance_schema.threads ht on ht.thread_id = h.owner_thread_id \
          where h.lock_status = 'GRANTED' and ht.processlist_id <> wt.processlist_id \
            and (h.lock_type <> 'SHARED_READ' or w.is_exclusive) limit 10000",
    ),
    Sql::fixed(
        "select distinct w.trx_mysql_thread_id, h.trx_mysql_thread_id, null \
           from performance_schema.data_lock_waits l \
           join information_schema.innodb_trx w on w.trx_id = l.requesting_engine_transaction_id \
           join information_schema.innodb_trx h on h.trx_id = l.blocking_engine_transaction_id \
          limit 10000",
    ),
    Sql::fixed(
        "select distinct w.trx_mysql_thread_id, h.trx_mysql_thread_id, null \
           from information_schema.innodb_lock_waits l \
           join information_schema.innodb_trx w on w.trx_id = l.requesting_trx_id \
           join information_schema.innodb_trx h on h.trx_id = l.blocking_trx_id limit 10000",
    ),
];

/// While this runs, the pool cannot notice a silent server.
const TIMEOUT: Duration = Duration::from_secs(3);

const BLOCKERS_MAX: usize = 20;
const SUSPECTS_MAX: usize = 10;

/// For each waiting session, the sessions that it waits for, and for which table.
type Waits = BTreeMap<u64, (Vec<u64>, Option<String>)>;

/// Uses the watch's connection. The caller's own call reports an unavailable server.
pub(crate) async fn read(pool: &Arc<Pool>) -> Vec<Blocker> {
    tokio::time::timeout(TIMEOUT, find(pool))
        .await
        .unwrap_or_default()
}

async fn find(pool: &Arc<Pool>) -> Vec<Blocker> {
    let Ok(db) = pool.get(Lane::Watch, "examine the locks").await else {
        return Vec::new();
    };
    let mut db = db.outliving_errors();
    let mut sessions: Vec<Session> = db.all(SESSIONS_IN_FULL).await.unwrap_or_default();
    sessions.sort_by(|a, b| b.seconds.total_cmp(&a.seconds));
    let own = sql!("select database(), substring_index(user(), '@', 1)");
    let (database, user): (String, String) = db.one(own).await.unwrap_or_default();
    let local = sessions.iter().filter(|one| one.database == database);
    let is_slow = |session: &&Session| session.seconds >= 1.0 && !session.statement.is_empty();
    let slow: Vec<_> = local.clone().filter(is_slow).collect();
    if slow.is_empty() {
        return Vec::new();
    }
    let waits = waits(&mut db).await;
    let mut found = BTreeMap::<Option<u64>, Blocker>::new();
    for session in slow {
        let (id, is_for_table) = (session.id, session.waits_for_table());
        let is_read = session.user == user && reads_the_outbox(&session.statement);
        let mut holders: Vec<_> = roots(id, &waits).into_iter().map(Some).collect();
        if holders.is_empty() && is_for_table {
            holders.push(None);
        }
        for holder in holders {
            let blocker = found.entry(holder).or_default();
            blocker.waited_seconds = blocker.waited_seconds.max(session.seconds);
            blocker.blocks_reads |= is_for_table && is_read;
            blocker.table = blocker.table.take().or_else(|| waits.get(&id)?.1.clone());
        }
    }
    let mut all = Vec::new();
    // An unknown holder comes last.
    for (holder, mut blocker) in found.into_iter().rev().take(BLOCKERS_MAX) {
        (blocker.session, blocker.hint) = name_and_hint(holder);
        blocker.details = match holder {
            Some(id) => details(&sessions, id),
            None => suspects(local.clone(), blocker.waited_seconds),
        };
        all.push(blocker);
    }
    all
}

fn reads_the_outbox(statement: &str) -> bool {
    let statement = statement.to_ascii_lowercase();
    let writes = ["insert", "update", "delete", "replace", "alter", "lock"];
    statement.contains("outbox_") && !writes.iter().any(|word| statement.starts_with(word))
}

async fn waits(db: &mut Db) -> Waits {
    let mut waits = Waits::new();
    for query in WAITS {
        let rows: Vec<(u64, u64, Option<String>)> = db.all(query).await.unwrap_or_default();
        for (waiter, holder, table) in rows {
            waits
                .entry(waiter)
                .or_insert((Vec::new(), table))
                .0
                .push(holder);
        }
    }
    waits
}

/// Returns the sessions that `waiter` waits for, directly or not, and that wait for nothing.
fn roots(waiter: u64, waits: &Waits) -> BTreeSet<u64> {
    let (mut reached, mut next) = (BTreeSet::new(), vec![waiter]);
    while let Some(id) = next.pop() {
        let holders = waits.get(&id).into_iter().flat_map(|(holders, _)| holders);
        next.extend(holders.filter(|holder| reached.insert(**holder)));
    }
    reached.retain(|id| !waits.contains_key(id));
    reached
}

fn name_and_hint(holder: Option<u64>) -> (String, String) {
    match holder {
        None => (
            "a session that this login cannot identify".to_owned(),
            "find it with SHOW PROCESSLIST. To have it named, enable performance_schema with the \
             instrument wait/lock/metadata/sql/mdl, and use a login that may read it"
                .to_owned(),
        ),
        Some(0) => (
            "a prepared transaction".to_owned(),
            "find it with XA RECOVER, and commit it or roll it back".to_owned(),
        ),
        Some(id) => (
            format!("session {id}"),
            format!("let that session finish, or end it with `kill {id}`"),
        ),
    }
}

fn details(sessions: &[Session], id: u64) -> String {
    let Some(holder) = sessions.iter().find(|session| session.id == id) else {
        return String::new();
    };
    let activity = if holder.is_idle() { "idle" } else { "active" };
    format!("user {}, {activity} for {} s", holder.user, holder.seconds)
}

/// Lists the sessions that wait for no lock, and have been idle or busy since before the wait.
fn suspects<'a>(sessions: impl Iterator<Item = &'a Session>, waited_seconds: f64) -> String {
    let ids: Vec<String> = sessions
        .filter(|session| session.seconds >= waited_seconds && !session.is_waiting())
        .take(SUSPECTS_MAX)
        .map(|session| session.id.to_string())
        .collect();
    match ids.is_empty() {
        true => String::new(),
        false => format!("possibly {}", ids.join(" or ")),
    }
}
