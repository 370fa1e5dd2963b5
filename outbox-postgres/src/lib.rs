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
mod applied;
mod bell;
pub mod capture;
mod charset;
mod connect;
mod dead_letters;
mod dedup;
mod disk;
mod doctor;
mod due_floor;
mod enqueue;
mod erase;
mod error;
mod fitness;
mod gaps;
mod held;
mod identity;
mod in_transaction;
mod inbox;
mod inbox_admin;
mod inbox_contract;
mod inbox_install;
mod inbox_pool;
mod lease;
mod lock_wait;
mod maintain;
mod one_trip;
mod page;
mod page_header;
mod page_log;
mod page_rows;
mod page_shared;
mod page_short;
mod page_statement;
mod payload_limit;
mod pool;
mod pooler;
mod prepared;
mod protect;
mod reading;
#[cfg(test)]
mod reading_simulation;
mod recovery;
mod role;
mod routes;
mod sequence;
mod session;
mod session_waiting;
mod settle;
mod sharing;
mod snapshot;
mod sql;
mod standby_wait;
mod standbys;
mod standing;
mod store;
mod timers;
mod to_come;
mod unrouted;
mod unsettled;
mod visit;
mod wal;

pub use connect::{ConnectionSettings, Connector};
pub use enqueue::Outbox;
pub use inbox::PostgresInbox;
pub use outbox_postgres_connect::{Login, PasswordCommand, PasswordProvider};
pub use sql::STATEMENTS;
pub use standbys::{InvalidStandbys, Standbys};
pub use store::{PostgresOptions, PostgresStore};
pub use visit::PostgresVisitor;
