//! The one assembly of a relay. `docs/reference/modes.md` lists what each mode gets from it.
//!
//! - `mode`: the options that a mode lacks, by name. `process`: listeners and alert sinks.
//! - `guards`: what every store passes before delivery. `propose` and `declare` write its
//!   destinations, with and without regard to other relays. `reload` repeats that.
//! - `jobs`: the list of periodic jobs, and how each runs in a loop and as one round.
//! - `store`: the only store of a process. `once`: when a single run ends.

pub(crate) mod declare;
pub(crate) mod guards;
pub(crate) mod jobs;
pub(crate) mod mode;
pub(crate) mod once;
pub(crate) mod process;
mod propose;
pub(crate) mod reload;
pub(crate) mod store;
