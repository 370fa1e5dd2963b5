//! The outbox and the inbox on MySQL 8.0.29 or later, and MariaDB 10.11 or later.
//!
//! - [`Outbox`]: enqueues inside the caller's own transaction.
//! - [`MySqlStore`]: the [`Store`](outbox_core::Store) that relays lead, and the
//!   [`Admin`](outbox_core::Admin) that operators use.
//! - [`MySqlVisitor`]: checks an idle store for work, for a relay that serves many.
//! - [`MySqlInbox`]: what a consumer has applied, in its own database.
//! - [`capture`]: a trigger that copies the inserts of an existing outbox table.
//! - [`Role`]: the privileges that each kind of login needs.
//!
//! The tables and procedures are named `outbox_…`, and are in the connection's database.
//!
//! # How it differs from PostgreSQL
//! A writer's row has an auto-increment number, but no seq. A sequencer inside the relay gives seqs
//! to committed rows only, so destinations see no gaps and no late commits. It reads no binary log
//! and locks no writer's row. `outbox-mysql/README.md` explains why this loses nothing.
//!
//! # Layers
//! A module imports only from the rows below its own. A test checks the code against this table.
//!
//! | modules | purpose |
//! |---|---|
//! | `store` | Opens and migrates the store, and implements its main ports |
//! | `admin` | The operator's side: listings, status, repairs, doctor, erasure and maintenance |
//! | `read` | The relay's side: leases, sessions, settlements and visits |
//! | `inbox` | The consumer's side: [`MySqlInbox`], its queue, its dead letters and their admin |
//! | `enqueue` | The writer's side: [`Outbox`], dedup, timers, prepared messages and [`capture`] |
//! | `handle` | The struct [`MySqlStore`], which owns the pool, the sequencer and the heartbeats |
//! | `sequencer` | Gives seqs to committed rows, tracks the gaps, and checks and repairs both |
//! | `heartbeat` | Which relays are alive. The sequencer needs to know whether an older one runs |
//! | `schema` | The version, the identity, [`Role`], routes, and the joins from seqs to rows |
//! | `connect` | URLs, TLS, the pool, and facts about the server |
//! | `sql` | Builds statements and decodes rows |
//! | `error`, `limits` | The mapping of errors, and the bounds |

mod admin;
mod connect;
mod enqueue;
mod error;
mod handle;
mod heartbeat;
mod inbox;
mod limits;
mod read;
mod schema;
mod sequencer;
mod sql;
mod store;

pub use connect::{ConnectionSettings, Login, PasswordProvider, check_url, is_url, standard_url};
pub use enqueue::{Outbox, capture};
pub use handle::MySqlStore;
pub use inbox::MySqlInbox;
pub use read::visit::MySqlVisitor;
pub use schema::role::Role;
