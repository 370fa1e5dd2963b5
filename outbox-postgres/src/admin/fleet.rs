//! The declarations of a store, and the configurations of its relays.

use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::fleet::{Amendment, Declared, Fleet, RelayConfig, Roster, Uncovered};
use outbox_core::{RelayReport, RelayStatus, Seq, StoreError, TopicPattern, age};
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use sqlx::types::Json;
use sqlx::{Postgres, Row};

use super::declare;
use crate::connect::pool::Lane;
use crate::error::OrStoreError;
use crate::handle::PostgresStore;
use crate::read::lease::check_instance;
use crate::schema::role::{DECLARER, NeedsRole, READER, RELAY};
use crate::sql::{FLEET_ANNOUNCE, FLEET_JOIN, FLEET_PASSED, FLEET_ROSTER, FLEET_UNCOVERED};

const READ: &str = "read the destinations and the relays";
const PUBLISH: &str = "publish the relay's configuration";
const SEARCH: &str = "search for skipped messages";

/// A declaration, its control version, its lease's epoch, and whether that has an owner.
type DestinationColumns = (String, i64, i64, bool);

/// A relay's name, its configuration, its last heartbeat in microseconds, and its lease TTL.
type RelayColumns = (String, Option<String>, Option<i64>, Option<String>);

#[async_trait]
#[outbox_macros::outline]
impl Fleet for PostgresStore {
    async fn roster(&self) -> Result<Roster, StoreError> {
        let db = self.admin_db();
        let rows = db.fetch(db.query(FLEET_ROSTER), READ).await;
        roster(&rows.needs_role(READER, self.pool())?).or_store(READ)
    }

    async fn relays_roster(&self) -> Result<Roster, StoreError> {
        let rows = beside_heartbeat(self, self.query(FLEET_ROSTER), READ).await?;
        roster(&rows).or_store(READ)
    }

    async fn join(
        &self,
        instance: &str,
        config: &RelayConfig,
        silence: Duration,
    ) -> Result<Option<Duration>, StoreError> {
        check_instance(instance)?;
        let join = self.query(FLEET_JOIN).bind(instance.to_owned());
        let join = join.bind(config.encode()).bind(config.prefix());
        let rows = beside_heartbeat(self, join.bind(silence.as_secs_f64()), PUBLISH).await?;
        let seconds = only(&rows).and_then(|row| row.try_get::<Option<f64>, _>(0));
        let seconds = seconds.or_store(PUBLISH)?;
        Ok(seconds.map(|seconds| Duration::try_from_secs_f64(seconds).unwrap_or_default()))
    }

    async fn announce(&self, instance: &str, config: &RelayConfig) -> Result<(), StoreError> {
        let announce = self.query(FLEET_ANNOUNCE).bind(instance.to_owned());
        let announce = announce.bind(config.encode()).bind(config.prefix());
        beside_heartbeat(self, announce, PUBLISH).await.map(drop)
    }

    async fn amend(&self, amendments: &[Amendment]) -> Result<Option<u64>, StoreError> {
        let amended = declare::amend(&self.admin_db(), amendments).await;
        amended.needs_role(DECLARER, self.pool())
    }

    async fn passed(&self, destination: &str) -> Result<Seq, StoreError> {
        let db = self.admin_db();
        let rows = db
            .fetch(db.query(FLEET_PASSED).bind(destination), SEARCH)
            .await?;
        only(&rows).and_then(|row| row.try_get(0)).or_store(SEARCH)
    }

    async fn uncovered(
        &self,
        destination: &str,
        pattern: &TopicPattern,
        from: Seq,
    ) -> Result<Option<Uncovered>, StoreError> {
        let db = self.admin_db();
        let query = db.query(FLEET_UNCOVERED).bind(destination);
        let rows = db
            .fetch(query.bind(pattern.to_like()).bind(from), SEARCH)
            .await?;
        let read = |row: &PgRow| {
            let count = row.try_get::<i64, _>(0)?.unsigned_abs();
            let first = row.try_get::<Option<Seq>, _>(1)?.zip(row.try_get(2)?);
            Ok(first.map(|(first, since)| Uncovered {
                count,
                first,
                since,
            }))
        };
        only(&rows).and_then(read).or_store(SEARCH)
    }
}

/// Runs a relay's statement on the connection of its heartbeats.
async fn beside_heartbeat(
    store: &PostgresStore,
    query: Query<'static, Postgres, PgArguments>,
    doing: &str,
) -> Result<Vec<PgRow>, StoreError> {
    let mut loan = store.pool().borrow(Lane::Heartbeat).await?;
    let rows = loan.watch().run(query.fetch_all(&mut *loan)).await;
    let rows = rows.flatten().or_store(doing);
    loan.finish(rows.needs_role(RELAY, store.pool())).await
}

fn only(rows: &[PgRow]) -> sqlx::Result<&PgRow> {
    rows.first().ok_or(sqlx::Error::RowNotFound)
}

fn roster(rows: &[PgRow]) -> sqlx::Result<Roster> {
    let row = only(rows)?;
    let retention: Option<f64> = row.try_get(1)?;
    let Json(destinations): Json<Vec<DestinationColumns>> = row.try_get(3)?;
    let Json(relays): Json<Vec<RelayColumns>> = row.try_get(4)?;
    let declared = |(json, version, epoch, has_owner): DestinationColumns| {
        Declared::parse(&json, version, (epoch, has_owner))
            .map_err(|e| sqlx::Error::Decode(e.into()))
    };
    let mut roster = Roster {
        now: row.try_get(0)?,
        destinations: destinations
            .into_iter()
            .map(declared)
            .collect::<Result<_, _>>()?,
        relays: Vec::new(),
        removed: row.try_get(2)?,
        retention: retention.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()),
    };
    for (name, config, beat_at, lease_ttl) in relays {
        let beat_at = beat_at.and_then(DateTime::from_timestamp_micros);
        if beat_at.is_none_or(|at| is_alive(at, roster.now, lease_ttl.as_deref())) {
            roster.add(name, config.as_deref(), beat_at);
        }
    }
    Ok(roster)
}

fn is_alive(beat_at: DateTime<Utc>, now: DateTime<Utc>, lease_ttl: Option<&str>) -> bool {
    let report = RelayReport {
        lease_ttl_seconds: lease_ttl.and_then(|ttl| ttl.parse().ok()).unwrap_or(0.0),
        ..RelayReport::default()
    };
    RelayStatus::new(String::new(), age(beat_at, now).as_secs_f64(), &report).alive
}
