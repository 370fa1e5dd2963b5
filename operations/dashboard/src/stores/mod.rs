//! One dashboard for many stores: the port to them, their list, and those that are open.
//!
//! Each store has a whole dashboard under `/stores/NAME/`. `opened` connects while it is in use.
//! `sweep` reads the stores for the list, in the order that `board` decides.

pub(crate) mod board;
mod opened;
pub(crate) mod sweep;

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{Admin, Store};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::app::lock;
use crate::error::{Problem, ProblemKind};
use crate::hiding::Hiding;
use crate::{Options, Services};
use board::Board;
pub(crate) use opened::InUse;
use opened::Opened;

const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A set of stores that can change while the dashboard runs.
#[async_trait]
pub trait Stores: Send + Sync {
    /// Returns the current set, without I/O. Return the same `Arc` while nothing has changed.
    fn list(&self) -> Arc<StoreList>;

    /// Opens new connections to a store. The dashboard ends them with [`Store::close`].
    async fn open(&self, name: &str, purpose: Purpose) -> Result<OpenStore, OpenError>;

    /// Masks the passwords in the text of an error.
    fn redact(&self, text: &str) -> String;
}

/// The stores at one time.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct StoreList {
    /// The stores. Their names are unique.
    pub stores: Vec<ListedStore>,
    /// Why the list may be incomplete, such as a failed discovery.
    pub problems: Vec<String>,
}

/// One store of a [`StoreList`]. No field may contain a secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct ListedStore {
    /// Its name, which passes [`outbox_core::check_store_name`].
    pub name: String,
    /// Its server. The stores of one server share a limit of connections, and their outages.
    pub server: String,
    /// Its address, for the page's header. A store whose address changes counts as a new one.
    pub address: String,
}

/// Why a store is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose {
    /// One reading for the list, which needs one connection. The [`Services`] should leave out
    /// what all stores share: the brokers, and every inbox but the store's own.
    List,
    /// The store's own pages.
    Pages,
}

/// The result of [`Stores::open`].
pub struct OpenStore {
    store: Arc<dyn Store>,
    admin: Arc<dyn Admin>,
    services: Arc<dyn Services>,
}

impl OpenStore {
    /// Closing `store` must also close the connections of `admin` and of the store's own inbox.
    pub fn new(store: Arc<dyn Store>, admin: Arc<dyn Admin>, services: Arc<dyn Services>) -> Self {
        Self {
            store,
            admin,
            services,
        }
    }

    async fn open(source: &dyn Stores, name: &str, purpose: Purpose) -> Result<Self, OpenError> {
        let opened = timeout(OPEN_TIMEOUT, source.open(name, purpose)).await;
        opened.unwrap_or_else(|_| {
            let text = format!("reach the store: no response within {OPEN_TIMEOUT:?}");
            Err(OpenError::Unavailable(text))
        })
    }

    async fn close(self) {
        // After the timeout, dropping the store ends its connections.
        let _ = timeout(CLOSE_TIMEOUT, self.store.close()).await;
    }
}

/// Why a store cannot be opened. The text completes "failed to …".
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// Its server may be unavailable.
    #[error("{0}")]
    Unavailable(String),
    /// The cause is in this store or in its settings.
    #[error("{0}")]
    Failed(String),
}

/// The state of a dashboard for many stores.
pub(crate) struct Many {
    pub source: Arc<dyn Stores>,
    hiding: Hiding,
    board: Mutex<Board>,
    /// Wakes the sweep.
    requested: Notify,
    opened: Opened,
}

impl Many {
    pub fn new(options: &Arc<Options>, source: Arc<dyn Stores>) -> Self {
        Self {
            hiding: Hiding::new(options.hidden_payloads.clone()),
            board: Mutex::default(),
            requested: Notify::new(),
            opened: Opened::new(options.clone(), source.clone()),
            source,
        }
    }

    /// Returns the board, with the current set of stores.
    fn board(&self) -> MutexGuard<'_, Board> {
        let mut board = lock(&self.board);
        board.follow(self.source.list());
        board
    }

    /// Passes the summaries of all stores to `read`, and keeps their background refresh running.
    pub fn watch<T>(&self, read: impl FnOnce(&mut Board) -> T) -> T {
        let mut board = self.board();
        board.watch();
        self.requested.notify_one();
        read(&mut board)
    }

    pub fn find(&self, name: &str) -> Option<ListedStore> {
        self.board().row(name).map(|row| row.store.clone())
    }

    /// Returns the dashboard of a store, and opens it if necessary.
    pub async fn enter(&self, name: &str) -> Result<InUse, Problem> {
        // The user may change the store, and expects to see that in the list.
        let store = self.board().want(name).ok_or_else(|| {
            ProblemKind::NotFound.because(format!(
                "Store {name:?} is neither configured nor discovered. Hint: open the list of stores."
            ))
        })?;
        self.opened.enter(store).await
    }

    pub async fn run(self: Arc<Self>) -> Infallible {
        tokio::select! {
            never = sweep::run(&self) => never,
            never = self.opened.close_unused() => never,
        }
    }
}
