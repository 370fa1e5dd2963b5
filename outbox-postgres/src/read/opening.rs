//! What a session starts from.

use std::time::Duration;

use outbox_core::{BlockedKey, Destination, KeyRef, Lease, Seq, StoreError};
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{PgConnection, Row};

use crate::error::{OrStoreError, corrupt};
use crate::handle::PostgresStore;
use crate::paging::ranges::read_ranges;
use crate::paging::reading::Stored;
use crate::paging::snapshot::Snapshot;
use crate::paging::unsettled::LateScan;
use crate::schema::recovery;
use crate::sql::{OPEN_KEYS, OPEN_LEASE};

/// A destination with its lease and progress, as `open_lease.sql` returns them.
pub(super) struct LeaseState {
    owner: Option<String>,
    epoch: i64,
    pub(super) route_version: i64,
    pub(super) control_version: i64,
    pub(super) destination: Destination,
    pub(super) publisher: String,
    pub(super) counted: Seq,
    pub(super) last_seq: Seq,
    pub(super) cursor: Seq,
    pub(super) reading: Stored,
    pub(super) gaps_age: Duration,
    pub(super) high_water: Seq,
    pub(super) waiting: u64,
    /// A pattern of the configuration has no open route.
    pub(super) lacks_route: bool,
}

impl LeaseState {
    pub(super) async fn read(
        store: &PostgresStore,
        connection: &mut PgConnection,
        lease: &Lease,
    ) -> Result<Self, StoreError> {
        let doing = "open the session";
        let row = store
            .query(OPEN_LEASE)
            .bind(&lease.destination)
            .fetch_optional(connection)
            .await
            .or_store(doing)?;
        let Some(row) = row else {
            return Err(StoreError::NotFound {
                what: "destination",
                name: lease.destination.clone(),
                hint: String::new(),
            });
        };
        let mut state =
            Self::from_row(&row)
                .or_store(doing)?
                .ok_or_else(|| StoreError::Refused {
                    problem: format!("destination {:?} has no cursor", lease.destination),
                    cure: "run `outbox adopt`: it restarts from the oldest retained message"
                        .to_owned(),
                })?;
        state.reading = read_reading(&row, state.cursor)
            .or_store(doing)?
            .ok_or_else(|| corrupt(doing, "the progress record is malformed"))?;
        Ok(state)
    }

    /// `None` when the destination has no progress.
    fn from_row(row: &PgRow) -> sqlx::Result<Option<Self>> {
        if row.try_get::<Option<Seq>, _>("cursor")?.is_none() {
            return Ok(None);
        }
        let Json(mut destination): Json<Destination> = row.try_get("config")?;
        destination.paused = row.try_get("paused")?;
        Ok(Some(Self {
            owner: row.try_get("owner")?,
            epoch: row.try_get::<Option<i64>, _>("epoch")?.unwrap_or_default(),
            route_version: row
                .try_get::<Option<i64>, _>("route_version")?
                .unwrap_or_default(),
            control_version: row.try_get("control_version")?,
            destination,
            publisher: row.try_get("publisher")?,
            counted: row.try_get("counted")?,
            last_seq: row.try_get("last_seq")?,
            cursor: row.try_get("cursor")?,
            reading: Stored::default(),
            gaps_age: Duration::try_from_secs_f64(row.try_get("gaps_age")?).unwrap_or_default(),
            high_water: row.try_get("high_water")?,
            waiting: row.try_get::<i64, _>("waiting")?.unsigned_abs(),
            lacks_route: row.try_get("lacks_route")?,
        }))
    }

    /// Checks that this relay holds the lease, and that the sequence has not moved backwards.
    pub(super) fn check(&self, lease: &Lease) -> Result<(), StoreError> {
        if self.epoch != lease.epoch || self.owner.as_deref() != Some(&lease.owner) {
            return Err(StoreError::LeaseLost {
                destination: lease.destination.clone(),
                epoch: lease.epoch,
            });
        }
        match self.last_seq >= self.high_water.max(self.cursor) {
            true => Ok(()),
            false => Err(recovery::went_back()),
        }
    }
}

/// Returns `None` if a snapshot or the gaps cannot be parsed.
fn read_reading(row: &PgRow, cursor: Seq) -> sqlx::Result<Option<Stored>> {
    let snapshot: Option<&str> = row.try_get("snapshot")?;
    let snapshot = snapshot.map(str::parse::<Snapshot>).transpose();
    let late_scan: Option<&str> = row.try_get("look")?;
    let late_scan = late_scan.map(str::parse::<Snapshot>).transpose();
    let (Ok(snapshot), Ok(late_scan), Some(gaps)) =
        (snapshot, late_scan, read_ranges(row.try_get("gaps")?))
    else {
        return Ok(None);
    };
    let through: Option<Seq> = row.try_get("look_through")?;
    let late_scan = late_scan.zip(through);
    Ok(Some(Stored {
        cursor,
        snapshot,
        late_scan: late_scan.map(|(snapshot, through)| LateScan { snapshot, through }),
        gaps,
    }))
}

pub(super) async fn read_keys(
    store: &PostgresStore,
    connection: &mut PgConnection,
    lease: &Lease,
) -> Result<Vec<BlockedKey>, StoreError> {
    let rows = store
        .query(OPEN_KEYS)
        .bind(&lease.destination)
        .fetch_all(connection)
        .await
        .or_store("read the blocked keys")?;
    let count = |row: &PgRow, at: usize| u32::try_from(row.get::<i64, _>(at)).unwrap_or(u32::MAX);
    let key = |row: &PgRow| BlockedKey {
        key: KeyRef {
            topic: row.get::<&str, _>(0).into(),
            key: row.get::<&str, _>(1).into(),
        },
        blockers: count(row, 2),
        parked: count(row, 3),
        marker: row.get(4),
    };
    Ok(rows.iter().map(key).collect())
}
