//! The relay's side: leases, sessions, settlements and visits.

pub(crate) mod lease;
mod listing;
mod opening;
pub(crate) mod report;
mod requested;
pub(crate) mod roster;
pub(crate) mod session;
mod settle;
mod unrouted;
pub(crate) mod visit;
mod waiting;
