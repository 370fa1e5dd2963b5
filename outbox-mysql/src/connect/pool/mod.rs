//! A bounded pool whose connections follow a failover.
//!
//! sqlx's pool pings a connection that comes back, without a timeout. A silent server would keep
//! its slots forever.
//!
//! A connection is replaced after 20 s, and the one for heartbeats after 50 s. So a relay follows a
//! name that has moved within 30 s, or within 60 s if it leads nothing.

mod db;
pub(crate) mod setup;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use outbox_core::StoreError;
use sqlx::{Connection, Executor, MySqlConnection};
use tokio::sync::Semaphore;

use super::Connector;
use super::process_list::{SESSIONS, Session};
use super::server::SETTINGS;
use crate::error::outage;
use crate::limits::{
    CONNECT_TIMEOUT, CONNECTION_LIFETIME, REPLICA_CONNECTION_LIFETIME, WATCH_INTERVAL,
};
use crate::sql::row::Columns;
use crate::sql::sql;

pub(crate) use db::Db;

/// A connection's purpose. The first three have one connection each, so nothing else can delay
/// them.
#[derive(Clone, Copy)]
pub(crate) enum Lane {
    Heartbeat,
    Sequencer,
    Watch,
    General,
}

pub(crate) struct Pool {
    pub(crate) connector: Connector,
    lanes: [Arc<Semaphore>; 4],
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    idle: Vec<PooledConnection>,
    /// Connections of an earlier generation are not used again.
    generation: u64,
    /// The server and the address of the newest connection.
    server: String,
    address: String,
}

/// An open connection.
struct PooledConnection {
    connection: MySqlConnection,
    found: Arc<setup::SessionInfo>,
    generation: u64,
    since: Instant,
}

impl PooledConnection {
    /// Ending TLS waits for the server, which may be silent. An error means that the connection is
    /// closed already.
    async fn close(self) {
        let _ = tokio::time::timeout(WATCH_INTERVAL, self.connection.close()).await;
    }
}

fn general_slots(connector: &Connector) -> u32 {
    connector.settings.connections_max.max(4) - 3
}

impl Pool {
    pub(crate) fn new(connector: Connector) -> Arc<Self> {
        let general = general_slots(&connector) as usize;
        Arc::new(Self {
            connector,
            lanes: [1, 1, 1, general].map(|slots| Arc::new(Semaphore::new(slots))),
            state: Mutex::default(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the address by which the server was last reached.
    pub(crate) fn address_text(&self) -> String {
        self.state().address.clone()
    }

    /// Borrows a connection. `context` completes "failed to …" in its errors. A caller must not
    /// hold another connection of the same lane.
    pub(crate) async fn get(
        self: &Arc<Self>,
        lane: Lane,
        context: &'static str,
    ) -> Result<Db, StoreError> {
        let slot = self.lanes[lane as usize].clone().acquire_owned().await;
        let slot = slot.map_err(|_| outage("the store was closed"))?;
        self.close_stale().await;
        let idle = self.state().idle.pop();
        let open = match idle {
            Some(open) => open,
            None => self.open().await?,
        };
        Ok(Db::new(self.clone(), open, Some(slot), context))
    }

    /// Opens a connection that belongs to no lane, and does not return to the pool.
    pub(crate) async fn extra(self: &Arc<Self>, context: &'static str) -> Result<Db, StoreError> {
        Ok(Db::new(self.clone(), self.open().await?, None, context).private())
    }

    /// Like [`Pool::get`], for a caller whose own statements do not read the server's [`SETTINGS`].
    pub(crate) async fn get_current(
        self: &Arc<Self>,
        context: &'static str,
    ) -> Result<Db, StoreError> {
        let mut db = self.get(Lane::General, context).await?;
        let settings: String = db.one(sql!("select {SETTINGS}", SETTINGS)).await?;
        if db.check_settings(&settings).is_ok() {
            return Ok(db);
        }
        drop(db);
        self.get(Lane::General, context).await
    }

    /// Replaces every connection, because the server has failed or changed.
    pub(crate) fn retire_all(&self) {
        self.state().generation += 1;
    }

    /// Waits until the calls that are running have returned their connections, and rejects later
    /// ones. The heartbeats keep theirs.
    pub(crate) async fn drain(&self) {
        // A caller that has a general connection may still need the sequencer's.
        let general = general_slots(&self.connector);
        for (lane, slots) in [(Lane::General, general), (Lane::Sequencer, 1)] {
            let lane = &self.lanes[lane as usize];
            let _all = lane.acquire_many(slots).await;
            lane.close();
        }
    }

    /// Closes the idle connections, and lends no more.
    pub(crate) async fn close(&self) {
        self.lanes.iter().for_each(|lane| lane.close());
        self.retire_all();
        self.close_stale().await;
    }

    async fn close_stale(&self) {
        let stale: Vec<PooledConnection> = {
            let mut state = self.state();
            let generation = state.generation;
            let is_stale = |open: &mut PooledConnection| {
                let lifetime = match open.found.variables.is_replica {
                    true => REPLICA_CONNECTION_LIFETIME,
                    false => CONNECTION_LIFETIME,
                };
                open.generation != generation || open.since.elapsed() > lifetime
            };
            state.idle.extract_if(.., is_stale).collect()
        };
        for open in stale {
            open.close().await;
        }
    }

    async fn open(&self) -> Result<PooledConnection, StoreError> {
        let (mut connection, address) = self.connector.connect().await?;
        let prepared = tokio::time::timeout(CONNECT_TIMEOUT, setup::prepare(&mut connection)).await;
        let found = prepared.map_err(|_| outage("the server did not respond"))??;
        let mut state = self.state();
        if state.server != found.server {
            state.generation += 1;
            state.server.clone_from(&found.server);
        }
        state.address = address;
        Ok(PooledConnection {
            connection,
            found: Arc::new(found),
            generation: state.generation,
            since: Instant::now(),
        })
    }

    /// Returns when the statement on connection `id` can no longer finish. A statement may take any
    /// time, as long as a new connection finds it running on the same server. The server does not
    /// show it before all its `bytes` have arrived.
    async fn watch(&self, id: u64, server: &str, bytes: usize) -> String {
        let misses_max = 3 + bytes / crate::limits::UPLOAD_BYTES_PER_WATCH;
        let mut misses = 0;
        loop {
            tokio::time::sleep(WATCH_INTERVAL).await;
            let Ok(_slot) = self.lanes[Lane::Watch as usize].acquire().await else {
                continue;
            };
            match self.probe(id).await {
                Some((now, _)) if now != server => {
                    return "the address leads to another server".to_owned();
                }
                Some((_, true)) => misses = 0,
                // The result may still be on its way, so one miss proves nothing.
                _ => misses += 1,
            }
            if misses == misses_max {
                return "the server did not respond".to_owned();
            }
        }
    }

    /// Returns the server at the store's address, and whether it runs a statement for `id`.
    async fn probe(&self, id: u64) -> Option<(String, bool)> {
        let probe = async {
            let mut open = self.open().await.ok()?;
            let rows = open
                .connection
                .fetch_all(SESSIONS.into_query())
                .await
                .ok()?;
            let _ = open.connection.close().await;
            let mut sessions = rows.iter().filter_map(|row| Session::read(row).ok());
            let is_running = sessions.any(|session| session.id == id && !session.is_idle());
            Some((open.found.server.clone(), is_running))
        };
        tokio::time::timeout(WATCH_INTERVAL, probe).await.ok()?
    }
}
