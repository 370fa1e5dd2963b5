//! The tables that every visit reads: the schema's version, the sequence, destinations, leases and
//! the earliest timer.

use std::collections::HashMap;
use std::time::Duration;

use chrono::DateTime;
use futures_util::TryStreamExt;
use outbox_core::fleet::{Declared, Roster};
use outbox_core::{Seq, StoreError, Visited};
use outbox_migrations::{History, in_schema};
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, Either, Executor, PgConnection, Row};

use super::DOING;
use crate::enqueue::timers::due_in;
use crate::error::{OrStoreError, corrupt, store_error};
use crate::schema::{history, version};
use crate::sql::{self, TIMER_NEXT};

const STATE: &str = "select version from {schema}._migrations; \
     select version from {schema}._additive_migrations; \
     select last_value, is_called, date_part('epoch', clock_timestamp()), \
            pg_relation_filenode(tableoid)::text from {schema}.message_seq; \
     select xmin::text, config::text, paused from {schema}.destination; \
     select xmin::text, destination, owner from {schema}.lease";

/// What every visit reads.
pub(super) struct State {
    /// Sorted by name, and without what [`Progress`](super::Progress) adds.
    pub(super) destinations: Vec<Visited>,
    /// The declarations, without their leases and without any relay.
    pub(super) roster: Roster,
    /// The last seq that was taken.
    pub(super) last_seq: Seq,
    /// The server's clock, in seconds since 1970.
    pub(super) now: f64,
    /// The transactions that wrote the rows of the destinations and leases, and the sequence's
    /// file, which a restart replaces.
    pub(super) row_versions: Vec<String>,
    /// The time until the earliest timer is due.
    pub(super) timer_in: Option<Duration>,
}

impl State {
    /// Fails if this binary cannot use the schema.
    pub(super) async fn read(
        connection: &mut PgConnection,
        schema: &str,
    ) -> Result<Self, StoreError> {
        let mut results = Vec::new();
        let timer = sql::text(TIMER_NEXT, schema);
        let sql = format!("{}; {}", in_schema(STATE, schema), timer.as_str());
        let read = fetch_each(connection, sql, &mut results).await;
        let mut history = History::default();
        history.breaking = versions(results.first()).or_store(DOING)?;
        history.additive = versions(results.get(1)).or_store(DOING)?;
        // The version explains a table or a column that is missing.
        match read.map_err(|error| store_error(DOING, error)) {
            Err(StoreError::Schema { .. }) if results.is_empty() => Err(version::missing(schema)),
            read @ (Ok(()) | Err(StoreError::Schema { .. })) => {
                history::check_compatible(schema, &history)?;
                version::check_current(schema, history.version()).and(read)
            }
            Err(error) => Err(error),
        }?;
        match &results[..] {
            [_, _, sequence, destinations, leases, timer] if sequence.len() == 1 => {
                Self::from_rows(&sequence[0], destinations, leases, timer.first()).or_store(DOING)
            }
            _ => Err(corrupt(DOING, "the message sequence is not a sequence")),
        }
    }

    fn from_rows(
        sequence: &PgRow,
        destinations: &[PgRow],
        leases: &[PgRow],
        timer: Option<&PgRow>,
    ) -> sqlx::Result<Self> {
        let owner = |row: &PgRow| Ok((row.try_get(1)?, row.try_get(2)?));
        let owners = leases.iter().map(owner);
        let mut owners: HashMap<String, Option<String>> = owners.collect::<sqlx::Result<_>>()?;
        let now: f64 = sequence.try_get(2)?;
        let (mut visited, mut roster) = (Vec::new(), Roster::default());
        roster.now = DateTime::from_timestamp_micros((now * 1e6) as i64).unwrap_or_default();
        for row in destinations {
            let declared = Declared::parse(row.try_get(1)?, 0, (0, false));
            let declared = declared.map_err(|error| sqlx::Error::Decode(error.into()))?;
            let mut one = Visited::new(declared.destination.clone());
            roster.destinations.push(declared);
            one.paused = row.try_get(2)?;
            one.owner = owners.remove(&one.destination.name).flatten();
            visited.push(one);
        }
        visited.sort_by(|a, b| a.destination.name.cmp(&b.destination.name));
        let row_versions = destinations.iter().chain(leases).map(|row| row.try_get(0));
        let row_versions = row_versions.chain([sequence.try_get(3)]);
        Ok(Self {
            destinations: visited,
            last_seq: match sequence.try_get(1)? {
                true => sequence.try_get(0)?,
                false => 0,
            },
            timer_in: due_in(timer)?,
            now,
            roster,
            row_versions: row_versions.collect::<sqlx::Result<_>>()?,
        })
    }
}

fn versions(rows: Option<&Vec<PgRow>>) -> sqlx::Result<Vec<i64>> {
    let rows = rows.into_iter().flatten();
    rows.map(|row| row.try_get(0)).collect()
}

/// Adds the rows of each statement to `results`, up to the first statement that fails.
async fn fetch_each(
    connection: &mut PgConnection,
    sql: String,
    results: &mut Vec<Vec<PgRow>>,
) -> sqlx::Result<()> {
    let (mut responses, mut rows) = (connection.fetch_many(AssertSqlSafe(sql)), Vec::new());
    while let Some(response) = responses.try_next().await? {
        match response {
            Either::Left(_) => results.push(std::mem::take(&mut rows)),
            Either::Right(row) => rows.push(row),
        }
    }
    Ok(())
}
