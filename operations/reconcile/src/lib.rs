//! Compares what was committed with what has arrived: exact while traffic runs, and in bounded memory.
//!
//! A tour, in reading order:
//!
//! - [`Plan`] and [`Reconciliation`]: which messages are compared; first the outbox is read, then one ledger after
//!   the other, then all of them are compared.
//! - [`Report`] and [`Missing`]: what was found, and what to send again.
//! - [`BrokerLog`]: what a broker holds, as a ledger.
//! - `sorter`: an external merge sort. `row`: the rows' format on disk.
//! - `expectation`: what a consumer should have. `recheck`: what became of the absent messages.
//! - `unmatched`: which present ones are unexpected. `gaps`: seqs without a message.
//!   [`SharedIds`]: ids that several stores have.
//! - `compare`: a merge join of all ledgers. `tally`: counts its results. `side`: explains them.
//!
//! `docs/operations/reconcile.md` explains why the order of reading makes it exact.

#[doc(hidden)]
pub mod expectation;
pub mod limits;

mod arrivals;
mod broker_log;
mod compare;
mod error;
mod gaps;
mod outcome;
mod recheck;
mod reconciliation;
mod report;
mod row;
mod shared_ids;
mod side;
mod sorter;
mod tally;
mod unmatched;

pub use broker_log::BrokerLog;
pub use error::ReconcileError;
#[doc(hidden)]
pub use outcome::Lacking;
pub use outcome::{Missing, Outcome, Unseen};
pub use reconciliation::{Plan, Reconciliation};
pub use report::{
    Example, Finding, LedgerReport, OutboxReport, Report, Slice, TopicReport, Verdict,
};
pub use shared_ids::{Collisions, SharedIds};
