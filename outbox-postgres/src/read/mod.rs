//! The relay's side of the store.
//!
//! - [`lease`]: heartbeats and leases.
//! - [`session`]: a leader's state for one destination. It polls in [`sequence`], reads in [`page`]
//!   and writes in [`settle`]. It starts from [`opening`], after [`recovery`] has checked the
//!   sequence.
//! - [`long_poll`]: waits for the next message.
//! - [`waiting`]: due, parked and requested messages, with [`due_floor`] and [`held`].
//! - [`unrouted`]: counts the messages that no route covers.
//! - [`standby_wait`]: holds a page back until standbys have it.
//! - [`one_trip`]: saves round trips behind a pooler.
//! - [`visit`]: checks an idle store for work, without a session.

mod due_floor;
mod held;
pub(crate) mod lease;
pub(crate) mod long_poll;
mod one_trip;
mod opening;
mod page;
mod recovery;
mod sequence;
pub(crate) mod session;
mod settle;
mod standby_wait;
mod unrouted;
pub(crate) mod visit;
mod waiting;
