//! The server's count of inserted rows in each database. One connection reads those of all
//! databases, so an idle one needs no connection of its own.
//!
//! Every enqueue, migration and operator's command inserts a row. So does a timer that is new or is
//! set to an earlier time. A backend adds its rows to the count within 10 s of becoming idle, or
//! when it exits. A database with an open transaction has no count here, because that backend may
//! still hold rows of an earlier one.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use sqlx::postgres::PgRow;
use sqlx::postgres::types::Oid;
use sqlx::{Executor, Row};
use tokio::time::Instant;

use super::BEGIN;
use super::endpoint::Endpoint;

/// How long the counts of a server are reused. It adds to the time until a change is noticed.
const REUSE: Duration = Duration::from_secs(4);

/// The columns of a count, for a query on `pg_database d`.
pub(super) const COLUMNS: &str = "date_part('epoch', pg_postmaster_start_time())::text, d.oid, \
     pg_stat_get_db_tuples_inserted(d.oid)";

const QUIET: &str = "current_setting('track_counts') = 'on' and d.datallowconn and d.oid not in ( \
     select a.datid from pg_stat_activity a join pg_locks l on l.pid = a.pid \
     where l.locktype = 'virtualxid' and a.datid is not null and a.pid <> pg_backend_pid())";

/// The last counts of one server, by database.
type Sample = tokio::sync::Mutex<Option<(Instant, HashMap<Oid, i64>)>>;

/// By the server's start time. A pooler or a failover can change what an address leads to.
static SERVERS: Mutex<BTreeMap<String, Weak<Sample>>> = Mutex::new(BTreeMap::new());

/// The count of one database.
#[derive(Clone, Debug)]
pub(super) struct Counter {
    started: String,
    database: Oid,
    pub(super) inserted: i64,
    sample: Arc<Sample>,
}

impl Counter {
    /// Reads [`COLUMNS`], which begin at the column `at`.
    pub(super) fn of(row: &PgRow, at: usize) -> sqlx::Result<Self> {
        let started: String = row.try_get(at)?;
        let mut servers = SERVERS.lock().unwrap_or_else(PoisonError::into_inner);
        let sample = servers.get(&started).and_then(Weak::upgrade);
        let sample = sample.unwrap_or_else(|| {
            let sample = Arc::default();
            servers.retain(|_, sample| sample.strong_count() > 0);
            servers.insert(started.clone(), Arc::downgrade(&sample));
            sample
        });
        Ok(Self {
            started,
            database: row.try_get(at + 1)?,
            inserted: row.try_get(at + 2)?,
            sample,
        })
    }

    /// Returns whether the server still has this count. Any doubt or failure gives `false`.
    pub(super) async fn is_current(&self, endpoint: &Endpoint) -> bool {
        let mut sample = self.sample.lock().await;
        if sample.as_ref().is_none_or(|(at, _)| at.elapsed() >= REUSE) {
            let began = Instant::now();
            // The visit that follows a failure reports its cause.
            let Some(counts) = self.read_all(endpoint).await else {
                return false;
            };
            *sample = Some((began, counts));
        }
        let counts = sample.as_ref().map(|(_, counts)| counts);
        counts.and_then(|counts| counts.get(&self.database)) == Some(&self.inserted)
    }

    async fn read_all(&self, endpoint: &Endpoint) -> Option<HashMap<Oid, i64>> {
        let mut short = endpoint.open().await.ok()?;
        let sql = format!("{BEGIN}; select {COLUMNS} from pg_database d where {QUIET}; commit");
        let rows = short.connection.fetch_all(sqlx::AssertSqlSafe(sql)).await;
        // After a failure it is dropped in its transaction, which a pooler does not reuse either.
        let rows = rows.ok()?;
        endpoint.close(short).await;
        let count = |row: &PgRow| {
            let is_same_server = row.try_get::<&str, _>(0).ok()? == self.started;
            is_same_server.then_some((row.try_get(1).ok()?, row.try_get(2).ok()?))
        };
        rows.iter().map(count).collect()
    }
}
