//! Transactions: records in several partitions, and offsets of groups, that commit atomically.
//!
//! - `table`: what is known of each transactional id. It changes by entries of durable frames only.
//! - `partitions`: those that belong to one.
//! - `step`: what a producer may do next, and which entries and markers that takes.
//!
//! The end of a transaction is one frame with the markers of all its partitions and the offsets of
//! its groups. So there is no state between "ongoing" and "ended", and nothing to be resumed after
//! a crash.

mod error;
mod partitions;
mod step;
mod table;

use std::sync::Arc;

use crate::tables::producer::Producer;

pub use error::TransactionError;
pub(crate) use step::{Decision, Limits, Step};
pub(crate) use table::{Transaction, TransactionRecord, Transactions, TransactionsSnapshot};

/// The state of a transactional id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionState {
    /// Its producer has begun none.
    Empty,
    /// One is open.
    Ongoing,
    /// The last one was committed.
    Committed,
    /// The last one was aborted.
    Aborted,
}

/// What is known of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionDescription {
    /// The id.
    pub transactional_id: Arc<str>,
    /// The producer that holds the id.
    pub producer: Producer,
    /// Its state.
    pub state: TransactionState,
    /// A transaction that is open for this many ms is aborted.
    pub timeout_ms: u32,
    /// When the open transaction began, in ms of wall time.
    pub started_ms: Option<i64>,
    /// The partitions of the open transaction: topic and number.
    pub partitions: Vec<(Arc<str>, u32)>,
}
