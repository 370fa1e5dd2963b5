//! The ports of an embedded SQLite store.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use outbox_core::{Admin, Finding, InboxAdmin, PreparedStore, Visitable};
use outbox_sqlite::{SqliteInbox, SqliteStore, SqliteVisitor};
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, Executor};

use super::{Backend, IfMissing, NameQuery, OpenStore, UnsharedStore, names};
use crate::exit::{Exit, Problem};

/// A command opens fewer files than this. A relay opens its inboxes again and again.
const OPENED_MAX: usize = 8;

/// How long [`close`] waits for a connection that a task still holds.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

enum Opened {
    Store(SqliteStore),
    Inbox(sqlx::SqlitePool),
}

fn opened() -> MutexGuard<'static, VecDeque<Opened>> {
    static OPENED: Mutex<VecDeque<Opened>> = Mutex::new(VecDeque::new());
    OPENED.lock().unwrap_or_else(PoisonError::into_inner)
}

fn close_at_exit(file: Opened) {
    let mut opened = opened();
    opened.push_front(file);
    opened.truncate(OPENED_MAX);
}

/// Closes the files that a command has opened, one after the other. SQLite removes its `-wal` and
/// `-shm` files only when the last connection closes alone.
pub async fn close() {
    let files = std::mem::take(&mut *opened());
    let closed = async {
        for file in files {
            match file {
                Opened::Store(store) => store.close().await,
                Opened::Inbox(pool) => pool.close().await,
            }
        }
    };
    tokio::time::timeout(CLOSE_TIMEOUT, closed).await.ok();
}

pub(super) struct Sqlite {
    pub path: PathBuf,
}

impl Sqlite {
    async fn connect(&self, missing: IfMissing) -> Result<SqliteStore, Problem> {
        prepare_folder(&self.path, missing)?;
        if missing == IfMissing::Fail {
            return Ok(SqliteStore::open_existing(&self.path).await?);
        }
        let store = SqliteStore::open(&self.path).await?;
        store.migrate().await?;
        Ok(store)
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Backend for Sqlite {
    async fn open(&self, missing: IfMissing) -> Result<OpenStore, Problem> {
        let store = self.connect(missing).await?;
        close_at_exit(Opened::Store(store.clone()));
        Ok(OpenStore::of(store))
    }

    async fn open_unshared(&self, missing: IfMissing) -> Result<UnsharedStore, Problem> {
        let store = self.connect(missing).await?;
        Ok(UnsharedStore::of(Arc::new(store.inbox()), store))
    }

    fn visitable(&self) -> Result<Arc<dyn Visitable>, Problem> {
        Ok(Arc::new(SqliteVisitor::new(&self.path)))
    }

    async fn names(&self, query: NameQuery<'_>) -> Result<Vec<Option<String>>, Problem> {
        let options = SqliteConnectOptions::new().filename(&self.path);
        let options = options.read_only(true).pragma("query_only", "on");
        let mut db = options.connect().await.map_err(|error| {
            let text = format!("open {}: {error}", self.path.display());
            Problem::new(Exit::Unreachable, text)
        })?;
        let read = async {
            // Dropping this future would not stop the connection's thread.
            let deadline = Instant::now() + query.timeout;
            let goes_on = move || Instant::now() < deadline;
            db.lock_handle()
                .await?
                .set_progress_handler(10_000, goes_on);
            query.read(db.fetch(AssertSqlSafe(query.sql))).await
        };
        let read = read.await;
        db.close().await.ok();
        read.map_err(names::failed)
    }

    async fn inbox(&self) -> Result<Arc<dyn InboxAdmin>, Problem> {
        if !self.path.exists() {
            let text = format!("open the inbox: {} does not exist", self.path.display());
            return Err(Problem::new(Exit::Schema, text));
        }
        let pool = outbox_sqlite::existing_pool(&self.path).await?;
        close_at_exit(Opened::Inbox(pool.clone()));
        Ok(Arc::new(SqliteInbox::new(pool)))
    }

    async fn prepared(&self) -> Result<Arc<dyn PreparedStore>, Problem> {
        let text = "serve prepared messages: [prepared] needs a PostgreSQL or MySQL store, but \
            store.url is a SQLite file. Hint: remove the section, or use a database server";
        Err(Problem::new(Exit::Config, text))
    }

    async fn migrate(&self, _: Option<&str>) -> Result<(u32, Vec<Finding>), Problem> {
        let store = self.connect(IfMissing::Create).await?;
        let version = store.migrate().await;
        store.close().await;
        Ok((version?, Vec::new()))
    }

    fn awaits_creation(&self) -> bool {
        !self.path.exists()
    }
}

fn prepare_folder(path: &Path, missing: IfMissing) -> Result<(), Problem> {
    if path.exists() {
        return Ok(());
    }
    if missing == IfMissing::Fail {
        let text = format!(
            "open the store: {} does not exist. Hint: start `outbox relay` in this directory, \
             run `outbox migrate`, or pass --store",
            path.display()
        );
        return Err(Problem::new(Exit::Schema, text));
    }
    match path.parent() {
        Some(folder) => std::fs::create_dir_all(folder).map_err(|e| {
            let text = format!("create the store's directory {}: {e}", folder.display());
            Problem::new(Exit::Unreachable, text)
        }),
        None => Ok(()),
    }
}
