//! The relay's side: leases, sessions, settlements and visits.

mod held;
pub(crate) mod lease;
pub(crate) mod opening;
pub(crate) mod recovery;
pub(crate) mod report;
mod requested;
pub(crate) mod session;
mod settle;
mod unrouted;
pub(crate) mod visit;
mod waiting;
