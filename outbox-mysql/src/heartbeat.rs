//! Heartbeats that stay out of the binary log.
//!
//! A relay holds two named locks on one connection. The first shows that it is present. The second
//! has the current slot of the server's clock in its name, and is replaced at each heartbeat, so a
//! frozen relay is noticed like a dead one. Its row in `outbox_relay` is written only:
//!
//! - every [`HEARTBEAT_ROW_INTERVAL`], which bounds the last heartbeat of a relay that is gone
//! - if the locks were lost or cannot show this heartbeat
//! - at every heartbeat while a relay without locks runs, because that one reads only rows

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use outbox_core::{Beat, Board, LeaseRow, StoreError};
use sqlx::mysql::MySqlRow;
use tokio::sync::Mutex;

use crate::connect::pool::{Db, Lane, Pool};
use crate::connect::server::SETTINGS;
use crate::limits::{CONNECTION_LIFETIME, HEARTBEAT_ROW_INTERVAL, RELAY_SILENCE_SECONDS};
use crate::schema::identity;
use crate::sql::row::get;
use crate::sql::{Sql, sql};

const CONTEXT: &str = "send a heartbeat";

const SLOT_MICROS: i64 = 500_000;

/// Slots that are probed, relative to now. The server closes a connection that is idle for 30 s.
/// They ascend, so a probe finds a lock that is being replaced under its old name or its new one.
const PROBED_SLOTS: std::ops::RangeInclusive<i64> = -64..=16;

/// A lock that is lost at this age, in slots, belonged to a frozen relay. Its loss does not count
/// as a heartbeat.
const FROZEN_SLOTS: i64 = 40;

/// Returns the current slot.
fn slot() -> Sql {
    sql!(
        "(timestampdiff(microsecond, '1970-01-01', utc_timestamp(6)) div {SLOT_MICROS})",
        SLOT_MICROS
    )
}

/// Returns the name of the first lock of `instance`. A name has at most 64 characters.
fn lock(instance: &Sql) -> Sql {
    sql!(
        "left(sha2(concat(cast(database() as binary), ' ', {instance}), 256), 40)",
        instance
    )
}

/// A relay's last heartbeat, as other processes see it.
pub(crate) struct LastHeartbeat {
    pub instance: String,
    /// The counter in its row.
    beats: i64,
    written_at: DateTime<Utc>,
    now: DateTime<Utc>,
    is_present: bool,
    slot: Option<i64>,
}

impl LastHeartbeat {
    /// Selects every relay by name, followed by the column `extra`.
    pub(crate) fn query(extra: &'static str) -> Sql {
        sql!(
            "select y.instance, y.beat, y.beat_at, utc_timestamp(6), is_used_lock({lock}) is not null, \
                    if(is_used_lock({lock}) is null, null, \
                       (select max({slot} + j.step) \
                          from json_table({steps}, '$[*]' columns (step int path '$')) j \
                         where is_used_lock(concat({lock}, {slot} + j.step)) is not null)), {extra} \
               from outbox_relay y order by y.instance",
            lock = lock(&sql!("y.instance")),
            slot = slot(),
            steps = Sql::numbers(&Vec::from_iter(PROBED_SLOTS)),
            extra = Sql::fixed(extra)
        )
    }

    /// The position of the extra column.
    pub(crate) const EXTRA: usize = 6;

    pub(crate) fn from_row(row: &MySqlRow) -> Result<Self, StoreError> {
        Ok(Self {
            instance: get(row, 0)?,
            beats: get(row, 1)?,
            written_at: get(row, 2)?,
            now: get(row, 3)?,
            is_present: get(row, 4)?,
            slot: get(row, 5)?,
        })
    }

    /// Returns the time since its last heartbeat, or up to a slot more.
    pub(crate) fn silence(&self) -> Duration {
        let slot_start = self.slot.map(|slot| slot * SLOT_MICROS);
        let locked_at = slot_start.and_then(DateTime::from_timestamp_micros);
        outbox_core::age(self.written_at.max(locked_at.unwrap_or_default()), self.now)
    }

    fn row_age(&self) -> Duration {
        outbox_core::age(self.written_at, self.now)
    }

    /// Returns whether it may be a running relay of a release that has no locks.
    fn is_older(&self) -> bool {
        !self.is_present && self.row_age().as_secs() < u64::from(RELAY_SILENCE_SECONDS)
    }
}

/// Returns whether a relay may be running that knows neither these locks nor `outbox_gap`.
pub(crate) async fn has_older_relay(db: &mut Db) -> Result<bool, StoreError> {
    let relays = db
        .map(LastHeartbeat::query("null"), LastHeartbeat::from_row)
        .await?;
    Ok(relays.iter().any(LastHeartbeat::is_older))
}

/// The heartbeats of this process. It owns the pool's connection for them.
pub(crate) struct Heartbeats {
    pool: Arc<Pool>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The connection that holds the locks, and when it was last used.
    db: Option<(Db, Instant)>,
    /// The slot whose lock each of this process's instances took last.
    own: HashMap<String, i64>,
    /// The slot at which each relay was last seen.
    seen: HashMap<String, i64>,
    /// The last heartbeat wrote its row because of its age. While that row is fresh, the connection
    /// can be replaced without the relay looking dead.
    renews: bool,
}

impl Heartbeats {
    pub(crate) fn new(pool: Arc<Pool>) -> Self {
        Self {
            pool,
            state: Mutex::default(),
        }
    }

    /// Takes the connection out of `state`, so that an error or a cancellation closes it.
    async fn connection(&self, state: &mut State, renews: bool) -> Result<Db, StoreError> {
        match state.db.take() {
            Some((db, used))
                if !renews && db.is_current() && used.elapsed() < CONNECTION_LIFETIME =>
            {
                return Ok(db);
            }
            Some((db, _)) if db.is_current() => db.close().await,
            // Its server may be silent, and a heartbeat cannot wait.
            retired => drop(retired),
        }
        Ok(self.pool.get(Lane::Heartbeat, CONTEXT).await?.private())
    }

    /// Sends the heartbeat of `instance`, and reads all heartbeats and leases.
    pub(crate) async fn beat(&self, instance: &str) -> Result<Board, StoreError> {
        let state = &mut *self.state.lock().await;
        let renews = std::mem::take(&mut state.renews);
        let mut db = self.connection(state, renews).await?;
        db.check_writable()?;
        let locks = sql!(
            "select {SETTINGS}, {slot}, \
                    (is_used_lock({lock}) <=> connection_id() or get_lock({lock}, 0)) is true, \
                    if({slot} = {last}, 0, get_lock(concat({lock}, {slot}), 0)) is true, \
                    if({slot} = {last}, 0, release_lock(concat({lock}, {last}))) is true",
            SETTINGS,
            slot = slot(),
            lock = lock(&sql!("{instance}", instance)),
            last = state.own.remove(instance).unwrap_or(0)
        );
        let (settings, slot, is_present, took, had): (String, i64, bool, bool, bool) =
            db.one(locks).await?;
        db.check_settings(&settings)?;
        state.own.insert(instance.to_owned(), slot);
        let (mut relays, mut leases) = read(&mut db).await?;
        let own = relays.iter().find(|relay| relay.instance == instance);
        let is_due = own.is_some_and(|own| own.row_age() >= HEARTBEAT_ROW_INTERVAL);
        let is_shown = own.is_some() && is_present && took && (had || renews);
        if is_due || !is_shown || relays.iter().any(LastHeartbeat::is_older) {
            let write = sql!(
                "insert into outbox_relay (instance, beat, beat_at) \
                 values ({instance}, 1, utc_timestamp(6)) \
                     on duplicate key update beat = beat + 1, beat_at = utc_timestamp(6)",
                instance
            );
            db.run(write).await?;
            state.renews = db.age() >= CONNECTION_LIFETIME * 2;
            (relays, leases) = read(&mut db).await?;
        }
        identity::refresh(&mut db, self.pool.address_text()).await?;
        state.db = Some((db, Instant::now()));
        Ok(Board {
            now: relays.first().map(|relay| relay.now),
            instances: beats(relays, slot, &mut state.seen),
            leases,
        })
    }

    /// Runs a statement on the heartbeats' connection, which nothing else can delay.
    pub(crate) async fn run(&self, statement: Sql) -> Result<(), StoreError> {
        let state = &mut *self.state.lock().await;
        let mut db = self.connection(state, false).await?;
        db.run(statement).await?;
        state.db = Some((db, Instant::now()));
        Ok(())
    }

    /// Removes a relay that has stopped, and releases its locks.
    pub(crate) async fn leave(&self, instance: &str) -> Result<(), StoreError> {
        let last = self.state.lock().await.own.remove(instance);
        self.run(sql!(
            "delete from outbox_relay where instance = {instance}; \
             do release_lock({lock}), release_lock(concat({lock}, {last}))",
            instance,
            lock = lock(&sql!("{instance}", instance)),
            last = last.unwrap_or(0)
        ))
        .await
    }

    pub(crate) async fn close(&self) {
        if let Some((db, _)) = self.state.lock().await.db.take() {
            db.close().await;
        }
    }
}

async fn read(db: &mut Db) -> Result<(Vec<LastHeartbeat>, Vec<LeaseRow>), StoreError> {
    let queries = sql!(
        "{relays}; select l.destination, l.owner, l.epoch, d.paused, d.control_version \
           from outbox_lease l join outbox_destination d on d.name = l.destination \
          order by l.destination",
        relays = LastHeartbeat::query("null")
    );
    let (mut relays, mut leases) = (Vec::new(), Vec::new());
    db.each(queries, |result, row| {
        if result == 0 {
            relays.push(LastHeartbeat::from_row(row)?);
        } else {
            leases.push(LeaseRow {
                destination: get(row, 0)?,
                owner: get(row, 1)?,
                epoch: get(row, 2)?,
                paused: get(row, 3)?,
                control_version: get(row, 4)?,
            });
        }
        Ok(ControlFlow::Continue(()))
    })
    .await?;
    Ok((relays, leases))
}

/// Returns a number for each relay that changes with each of its heartbeats. A lost lock changes it
/// too, because a heartbeat may have come between the last probe and the loss.
fn beats(relays: Vec<LastHeartbeat>, now: i64, seen: &mut HashMap<String, i64>) -> Vec<Beat> {
    let before = std::mem::take(seen);
    let beats = relays.into_iter().map(|relay| {
        let frozen = before.get(&relay.instance).copied();
        let slot = relay
            .slot
            .or(frozen.filter(|slot| now - slot > FROZEN_SLOTS));
        seen.extend(slot.map(|slot| (relay.instance.clone(), slot)));
        Beat {
            instance: relay.instance,
            beat: relay.beats + slot.unwrap_or(0),
        }
    });
    beats.collect()
}
