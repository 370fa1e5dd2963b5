//! The messages that a process holds, and the order in which they run.

mod envelope;
pub(crate) mod job;
pub(crate) mod reference;
pub(crate) mod scheduler;
