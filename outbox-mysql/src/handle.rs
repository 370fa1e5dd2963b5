//! The store's struct, through which the higher layers reach its connections.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use outbox_core::StoreError;
use sqlx::MySqlConnection;
use tokio::sync::Semaphore;

use crate::connect::pool::{Db, Pool, setup};
use crate::heartbeat::Heartbeats;
use crate::schema::routes::Routes;
use crate::sequencer::{Sequencer, integrity};

/// An outbox in a MySQL or MariaDB database. Clones share their connections.
#[derive(Clone)]
pub struct MySqlStore {
    inner: Arc<Inner>,
    /// The dashboard user whom the audit log records beside the login.
    pub(crate) actor: Option<Arc<str>>,
    /// What the audit log records of a repair: its cause and its patch.
    pub(crate) audit_detail: Option<Arc<str>>,
}

struct Inner {
    pool: Arc<Pool>,
    sequencer: Sequencer,
    heartbeats: Heartbeats,
    /// The routes that were read last. Sessions share them.
    routes: Mutex<Arc<Routes>>,
    /// See [`outbox_core::Store::set_name`].
    name: std::sync::OnceLock<String>,
    /// Calls for prepared messages may wait for locks, so they get only half of the connections.
    preparing: Semaphore,
    /// When `outbox_inbox_append_lanes` was last missing or denied.
    older_queue_seen: Mutex<Option<Instant>>,
}

impl fmt::Debug for MySqlStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MySqlStore")
            .field("database", &self.database())
            .finish_non_exhaustive()
    }
}

impl MySqlStore {
    /// `preparing` is the number of concurrent calls for prepared messages.
    pub(crate) fn new(pool: Arc<Pool>, preparing: u32) -> Self {
        let inner = Inner {
            sequencer: Sequencer::new(pool.clone()),
            heartbeats: Heartbeats::new(pool.clone()),
            pool,
            name: std::sync::OnceLock::new(),
            routes: Mutex::default(),
            preparing: Semaphore::new(preparing as usize),
            older_queue_seen: Mutex::default(),
        };
        Self {
            inner: Arc::new(inner),
            actor: None,
            audit_detail: None,
        }
    }

    /// Sets the name, unless the store has one.
    pub(crate) fn init_name(&self, name: &str) {
        self.inner.name.get_or_init(|| name.to_owned());
    }

    pub(crate) fn name(&self) -> Option<&str> {
        self.inner.name.get().map(String::as_str)
    }

    pub(crate) fn older_queue_seen(&self) -> MutexGuard<'_, Option<Instant>> {
        let seen = self.inner.older_queue_seen.lock();
        seen.unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the name of the database.
    pub fn database(&self) -> &str {
        self.pool().connector.database()
    }

    /// Opens a plain connection with the store's URL and password, outside the pool. On a replica
    /// or a read-only server, its session is read-only.
    ///
    /// # Errors
    /// As [`MySqlStore::connect`].
    pub async fn connection(&self) -> Result<MySqlConnection, StoreError> {
        let mut connection = self.pool().connector.connect().await?.0;
        setup::examine(&mut connection).await?;
        Ok(connection)
    }

    /// Closes the idle connections. Every later call fails.
    pub async fn close(&self) {
        self.pool().close().await;
        self.inner.heartbeats.close().await;
    }

    pub(crate) fn pool(&self) -> &Arc<Pool> {
        &self.inner.pool
    }

    pub(crate) fn sequencer(&self) -> &Sequencer {
        &self.inner.sequencer
    }

    pub(crate) fn heartbeats(&self) -> &Heartbeats {
        &self.inner.heartbeats
    }

    pub(crate) fn preparing(&self) -> &Semaphore {
        &self.inner.preparing
    }

    pub(crate) async fn db(&self, context: &'static str) -> Result<Db, StoreError> {
        self.pool().get_current(context).await
    }

    /// Starts a snapshot.
    pub(crate) async fn read(&self, context: &'static str) -> Result<Db, StoreError> {
        let mut db = self.db(context).await?;
        db.begin_snapshot().await?;
        Ok(db)
    }

    /// Returns the routes of `version`, or later ones, for a session of `destination`.
    pub(crate) async fn routes(
        &self,
        db: &mut Db,
        version: &[u8],
        destination: &str,
    ) -> Result<Arc<Routes>, StoreError> {
        let cache = || {
            self.inner
                .routes
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        let cached = cache().clone();
        if cached.version == version {
            return Ok(cached);
        }
        db.begin_snapshot().await?;
        let incomplete = integrity::incomplete(db, None).await?;
        let routes = Arc::new(Routes::read(db).await?);
        db.commit().await?;
        // Without its routes, a destination would pass its messages.
        if let Some(own) = incomplete.iter().find(|one| one.name == destination) {
            return Err(own.error());
        }
        if incomplete.iter().all(|one| one.unrouted.is_empty()) {
            *cache() = routes.clone();
        }
        Ok(routes)
    }
}
