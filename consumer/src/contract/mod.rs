//! The runtime for an inbox whose database counts attempts. `README.md` has its rules.
//!
//! - `access`: the check before a subscription.
//! - `queue`: fetches from the queue in the database.
//! - `worker`: forms batches, and acts on the result of each attempt.
//! - `attempt`, `verdict`: one transaction, and what its claim returns.

pub(crate) mod access;
mod attempt;
pub(crate) mod queue;
mod verdict;
pub(crate) mod worker;
