//! The PostgreSQL store: enqueue inside your transaction, read the log, settle under a lease.
//!
//! A tour, in reading order:
//!
//! - [`Outbox`]: the service's side, inside its own `sqlx` transaction.
//! - [`PostgresStore`]: connections, the check, leases (`lease`); implements
//!   [`Store`](outbox_core::Store) and [`Admin`](outbox_core::Admin) (`admin`, `doctor`,
//!   `maintain`).
//! - `pool`: the bounded connections, which follow the primary; `pooler`: detects PgBouncer.
//! - [`PostgresVisitor`]: checks an idle store for work, without a pool.
//! - `identity`: which store this is, so that a copy does not publish.
//! - `session`: one leader's conversation. `reading` decides what is new and in which order it goes
//!   out, by `snapshot`s and `gaps`, and `unsettled` what the store may hold of that; `page` reads
//!   it through `page_log` (its statements in `page_statement`, its rows in `page_header` and
//!   `page_rows`); then `settle`, `session_waiting`, `routes`, `unrouted`.
//! - `sharing`, `page_shared`: sessions use each other's rows instead of reading them again.
//! - `recovery`: messages that were committed below a cursor. `charset`: foreign text.
//! - `standbys`, `standby_wait`: a page waits for standbys; `wal`: which WAL functions work.
//! - `prepared`: messages that are enqueued once a service elsewhere has committed.
//! - `timers`, `dedup`: named timers and enqueue once. `in_transaction` makes a service's calls.
//! - `payload_limit`: the store's limit for payloads. `erase`: removes a subject's data.
//! - `protect`: the triggers that reject a deletion of unsent messages.
//! - [`capture`]: a trigger that copies the inserts of an existing outbox table.
//! - `sql`: every statement, one file each.
//! - [`PostgresInbox`]: the consumer's side.
//!
//! `docs/internals/gaps.md` says why a page is read the way it is.

mod admin;
mod connect;
mod enqueue;
mod error;
mod inbox;
mod paging;
mod read;
mod schema;
mod sharing;
mod sql;
mod store;

#[cfg(test)]
#[path = "../tests/simulation/mod.rs"]
mod simulation;

pub use connect::standbys::{InvalidStandbys, Standbys};
pub use connect::{ConnectionSettings, Connector};
pub use enqueue::{Outbox, capture};
pub use inbox::PostgresInbox;
pub use outbox_postgres_connect::{Login, PasswordCommand, PasswordProvider};
pub use read::visit::PostgresVisitor;
pub use sql::STATEMENTS;
pub use store::{PostgresOptions, PostgresStore};
