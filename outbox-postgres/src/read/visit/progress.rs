//! What a visit knows about cursors, gaps, requests and delivery records.
//!
//! Reading them costs more than the rest of a visit, and grows with the delivery records. But only
//! a leader or an operator changes them. A leader's claim updates the lease's row, and an
//! operator's command updates the destination's. While no lease is held and none of these rows has
//! changed, the last result is therefore still true.

use std::collections::HashMap;
use std::time::Duration;

use outbox_core::{Seq, StoreError, Visited};
use sqlx::postgres::PgRow;
use sqlx::{Executor, PgConnection, Row};

use super::{DOING, State};
use crate::error::OrStoreError;
use crate::sql::{self, VISIT_PROGRESS};

/// The progress of every destination.
#[derive(Debug)]
pub(super) struct Progress {
    /// [`State::row_versions`], read before the progress.
    row_versions: Vec<String>,
    destinations: HashMap<String, Position>,
}

#[derive(Debug)]
struct Position {
    cursor: Option<Seq>,
    high_water: Option<Seq>,
    /// A gap, a skipped message, a request, or parked messages whose key is free.
    has_work: bool,
    /// By the server's clock, in seconds since 1970.
    due_at: Option<f64>,
    has_waiting: bool,
    dead: u64,
}

impl Progress {
    pub(super) async fn read(
        connection: &mut PgConnection,
        schema: &str,
        state: &State,
    ) -> Result<Self, StoreError> {
        let rows = connection.fetch_all(sql::text(VISIT_PROGRESS, schema));
        let rows = rows.await.or_store(DOING)?;
        let read = |row: &PgRow| {
            let position = Position {
                cursor: row.try_get(1)?,
                high_water: row.try_get(2)?,
                has_work: row.try_get(3)?,
                due_at: row.try_get(4)?,
                has_waiting: row.try_get(5)?,
                dead: row.try_get::<i64, _>(6)?.unsigned_abs(),
            };
            Ok((row.try_get(0)?, position))
        };
        let destinations: sqlx::Result<_> = rows.iter().map(read).collect();
        Ok(Self {
            row_versions: state.row_versions.clone(),
            destinations: destinations.or_store(DOING)?,
        })
    }

    /// Returns whether reading again would give the same result.
    pub(super) fn is_current(&self, state: &State) -> bool {
        let is_free = |visited: &Visited| visited.owner.is_none();
        self.row_versions == state.row_versions && state.destinations.iter().all(is_free)
    }

    /// Returns the destinations of `state`, each with the work that a leader would find.
    pub(super) fn apply_to(&self, mut state: State) -> Vec<Visited> {
        for visited in &mut state.destinations {
            let Some(position) = self.destinations.get(&visited.destination.name) else {
                // It was renamed or removed during this visit.
                visited.has_work = true;
                continue;
            };
            let until = |at: f64| Duration::try_from_secs_f64(at - state.now).unwrap_or_default();
            visited.due_in = position.due_at.map(until);
            visited.has_waiting = position.has_waiting;
            visited.dead = position.dead;
            // A sequence that went back is work too: a leader repairs it.
            visited.has_work = position.has_work
                || position.cursor != Some(state.last_seq)
                || position.high_water > Some(state.last_seq)
                || visited.due_in == Some(Duration::ZERO);
        }
        state.destinations
    }
}
