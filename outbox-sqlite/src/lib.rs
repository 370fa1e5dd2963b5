//! The outbox and the inbox in one SQLite file, with no server to install.
//!
//! - [`pool`]: connections with the pragmas that the guarantees depend on.
//! - [`Outbox`]: enqueues inside the caller's own transaction.
//! - [`SqliteStore`]: the [`Store`](outbox_core::Store) that relays lead, and the
//!   [`Admin`](outbox_core::Admin) that operators use.
//! - [`SqliteVisitor`]: checks an idle store for work, for a relay that serves many.
//! - [`SqliteInbox`]: what a consumer has applied, in its own file.
//!
//! # How it differs from PostgreSQL
//! SQLite serializes writers, so seqs commit in order: there are no gaps, late commits or gap
//! fences. In WAL mode, readers never wait and never block a writer. All writes of one
//! [`SqliteStore`] go through one connection, and each settle is one transaction and one fsync.
//! Retention deletes rows in small transactions.
//!
//! # One file, many processes
//! Any number of processes on one machine may share the file. SQLite's locks do not work over
//! network file systems.
//!
//! The store records its file's inode and creation time, so a copy stops until `outbox adopt`, and
//! a moved file continues. A backup that is written over the file stops too, because
//! `<file>-witness` keeps the highest seq that a relay has read. `outbox adopt` resumes after that
//! seq. A clone of the whole disk cannot be detected: adopt it before its relay runs.
//!
//! # The write-ahead log
//! SQLite can restart its write-ahead log only while no reader uses it. Every read here is one page
//! of bounded size, so such moments occur. Maintenance truncates the log above 64 MiB.
//! `outbox doctor` reports a log that still grows because another program holds a read transaction.
//!
//! # Layers
//! A module imports only from the rows below its own. A test checks the code against this table.
//!
//! | modules | purpose |
//! |---|---|
//! | `store` | Opens and migrates the store, and implements its main ports |
//! | `admin` | The operator's side: listings, status, repairs, doctor, erasure and maintenance |
//! | `read` | The relay's side: leases, sessions, settlements and visits |
//! | `inbox` | The consumer's side: [`SqliteInbox`], its dead letters and their admin |
//! | `enqueue` | The writer's side: [`Outbox`], dedup, timers and the payload limit |
//! | `handle` | The struct [`SqliteStore`], with its read and write transactions |
//! | `schema` | The version, the identity, routes, the sequence, and the decoding of rows |
//! | `connect` | Pools, pragmas, and facts about the file and the SQLite library |
//! | `error`, `limits` | The mapping of errors, and the bounds |

mod admin;
mod connect;
mod enqueue;
mod error;
mod handle;
mod inbox;
pub mod limits;
mod read;
mod schema;
mod store;

pub use connect::{existing_pool, pool};
pub use enqueue::Outbox;
pub use handle::SqliteStore;
pub use inbox::SqliteInbox;
pub use read::visit::SqliteVisitor;
