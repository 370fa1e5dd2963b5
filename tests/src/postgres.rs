//! Real PostgreSQL servers for tests: never a mock, never something to install by hand.
//!
//! A tour, in reading order:
//!
//! - [`TestDb`]: a fresh database of a test's own, dropped when the test ends.
//! - [`Server`]: the shared server ([`Server::shared`]), or a private one that a test may kill,
//!   restart, copy as a standby and promote ([`Server::start`]).
//! - `binaries`: where the machine's own `initdb` and `postgres` are found, or come from.
//! - `process`: a server as a child process, gone when its owner is gone, however it went.
//! - `docker`: a server as a container.
//! - [`PgBouncer`]: a pooler in transaction mode in front of a server.
//! - [`Meter`]: a proxy that counts statements, rows and connections.
//! - [`Major`]: the binaries of another major version, from conda-forge.
//!
//! Where a server comes from, first match wins:
//!
//! 1. `OUTBOX_TEST_POSTGRES_URL` (shared server only): a superuser URL, as `with_postgres` sets it;
//! 2. `OUTBOX_TEST_POSTGRES_BIN`: a folder with `initdb` and `postgres`;
//! 3. Docker, with the feature `docker` (a private server prefers the machine's binaries);
//! 4. `initdb` and `postgres` on `PATH` or where the distributions put them, newest first;
//! 5. on Debian and Ubuntu as root: the distribution's package, installed without a cluster.

mod binaries;
mod database;
#[cfg_attr(not(feature = "docker"), path = "postgres/no_docker.rs")]
mod docker;
mod major;
mod meter;
mod pgbouncer;
mod process;
mod server;
pub mod switch;

pub use binaries::{BIN_VARIABLE, Binaries};
pub use database::TestDb;
pub use major::Major;
pub use meter::Meter;
pub use pgbouncer::PgBouncer;
pub use server::{Server, ServerOptions, URL_VARIABLE};
