//! What the crate needs from a database driver.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use crate::listen::Listen;
use crate::HandlerTx;

/// The driver's own error.
pub type DriverError = Box<dyn std::error::Error + Send + Sync>;

/// What the methods of a driver return: `Box::pin(async move { … })`.
pub type Reply<'a, T> = Pin<Box<dyn Future<Output = Result<T, DriverError>> + Send + 'a>>;

/// The columns of a row, or the parameters of a statement. `None` is NULL.
pub type Row = Vec<Option<Vec<u8>>>;

/// The kind of a database server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Dialect {
    /// PostgreSQL.
    Postgres,
    /// MySQL or MariaDB.
    MySql,
    /// Any other, such as SQLite. Only a [`FakeOutbox`](crate::testing::FakeOutbox) accepts it.
    Other,
}

/// A transaction, or a connection that is in one. Implement it on a wrapper to add a driver.
///
/// For a consumer or `TestOutbox::start`, also implement [`Database`] on a wrapper of your pool. In
/// the repository, `clients/rust/drivers/own` implements both.
pub trait Driver: Send {
    /// Returns the kind of its server.
    fn dialect(&self) -> Dialect;

    /// Runs one statement and returns its rows. Every parameter is `bytea` or a blob, and so is
    /// every column on PostgreSQL. On MySQL a column may also be text, or an integer: return its
    /// decimal digits.
    fn query<'a>(&'a mut self, sql: &'a str, parameters: &'a Row) -> Reply<'a, Vec<Row>>;

    /// Runs one or several statements without preparing them.
    fn execute<'a>(&'a mut self, sql: &'a str) -> Reply<'a, ()>;

    /// Like [`Driver::query`], for a statement whose result is not needed. Override it if `query`
    /// fails for a statement without a result.
    fn update<'a>(&'a mut self, sql: &'a str, parameters: &'a Row) -> Reply<'a, ()> {
        let rows = self.query(sql, parameters);
        Box::pin(async move { rows.await.map(drop) })
    }
}

/// A pool, from which a consumer or a test takes the transactions of its handlers.
///
/// | driver | the pool | a handler gets |
/// |---|---|---|
/// | sqlx | `PgPool`, `MySqlPool` | `Transaction<'static, _>` |
/// | SeaORM | `DatabaseConnection` | `DatabaseTransaction` |
/// | Diesel | r2d2's `Pool`, or [`Connections`](crate::Connections) | the connection |
/// | tokio-postgres | [`Connections`](crate::Connections) | the `Client` |
///
/// Diesel blocks a thread of the runtime for each of a consumer's workers, and the handler's
/// timeout cannot interrupt it.
pub trait Database: Send + Sync + 'static {
    /// What a handler gets. Dropping it must roll it back.
    type Transaction: Driver + 'static;

    /// Begins a transaction.
    fn begin(&self) -> Reply<'_, Self::Transaction>;

    /// Commits it.
    fn commit(&self, tx: Self::Transaction) -> Reply<'_, ()>;

    /// Rolls it back.
    fn rollback(&self, tx: Self::Transaction) -> Reply<'_, ()>;

    /// Returns the pool's limit and use, so that a consumer can report that it is exhausted.
    fn pool_usage(&self) -> Option<PoolUsage> {
        None
    }

    /// Returns this pool, if its driver can receive PostgreSQL's notifications.
    #[doc(hidden)]
    fn listen_pool(&self) -> Option<Arc<dyn Listen>> {
        None
    }
}

/// How full a connection pool is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PoolUsage {
    /// The most connections that it opens.
    pub max: usize,
    /// The connections that are not idle.
    pub in_use: usize,
}

impl PoolUsage {
    /// Takes the pool's limit, its open connections, and the idle ones among them.
    pub fn new(max: u32, open: u32, idle: usize) -> Self {
        Self {
            max: max as usize,
            in_use: (open as usize).saturating_sub(idle),
        }
    }
}

macro_rules! forward {
    ($pointer:ty $(, $bound:path)?) => {
        impl<T: Driver $(+ $bound + 'static)?> Driver for $pointer {
            fn dialect(&self) -> Dialect {
                T::dialect(self)
            }

            fn query<'a>(&'a mut self, sql: &'a str, parameters: &'a Row) -> Reply<'a, Vec<Row>> {
                T::query(self, sql, parameters)
            }

            fn execute<'a>(&'a mut self, sql: &'a str) -> Reply<'a, ()> {
                T::execute(self, sql)
            }

            fn update<'a>(&'a mut self, sql: &'a str, parameters: &'a Row) -> Reply<'a, ()> {
                T::update(self, sql, parameters)
            }
        }
    };
}
forward!(&mut T);
forward!(HandlerTx<T>);
#[cfg(all(
    feature = "diesel-r2d2",
    any(feature = "diesel-postgres", feature = "diesel-mysql")
))]
forward!(
    diesel::r2d2::PooledConnection<diesel::r2d2::ConnectionManager<T>>,
    diesel::r2d2::R2D2Connection
);
