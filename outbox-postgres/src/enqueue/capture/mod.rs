//! Copies each insert into an existing outbox table to this outbox, in the same transaction.
//!
//! [`install`] adds a trigger to the table and a function to the table's schema. The outbox
//! records the table's name, so that [`list`] notices when either is lost.
//! `docs/guides/capture.md` describes the options.
//!
//! ```no_run
//! use outbox_postgres::capture::{self, Options, Preset};
//!
//! # async fn example(store: outbox_postgres::PostgresStore) -> Result<(), capture::Error> {
//! let mut options = Options::default();
//! options.preset = Some(Preset::Debezium);
//! capture::install(&store, "outboxevent", &options).await?;
//! # Ok(())
//! # }
//! ```

mod backfill;
mod dialect;
mod record;
mod row;
mod run;
mod script;
mod table;
mod warnings;
mod watch;

pub use outbox_core::capture::{Captured, Change, Error, IdScope, Options, Preset, Report, State};
pub use run::{install, remove};
pub(crate) use watch::findings;
pub use watch::list;
