//! Decides what each page contains, so that no message is skipped or reordered. It does no I/O.
//!
//! Start with [`reading`]. It compares two [`snapshot`]s to find the late rows in its [`gaps`], and
//! [`unsettled`] decides what a settle may store. `read::page` runs the statements, and
//! `tests/simulation/` runs this code against a simulated server.

pub(crate) mod foreign;
pub(crate) mod gaps;
pub(crate) mod ranges;
pub(crate) mod reading;
pub(crate) mod snapshot;
pub(crate) mod unread;
pub(crate) mod unsettled;
