//! Consumer groups: by Kafka's classic protocol, and by the newer one in [`consumer`].
//!
//! In reading order:
//!
//! - [`options`] and [`limits`]: what may be configured, and what is bounded.
//! - [`request`] and [`answer`]: what goes in and what comes out, free of any wire format.
//! - `state`: one group: Empty → PreparingRebalance → CompletingRebalance → Stable, and back.
//!   `join`, `sync`, `membership`, `rebalance`, `expiry` and `describe` are its events; `offers` keeps count for them.
//! - [`groups`]: all groups of a broker, of either protocol, and when the next one wants to be woken.
//!
//! - `offsets`: committed ones go when nobody uses their group any more.
//!
//! All of these but the last are pure: time is an argument, and a request that must wait is a [`Ticket`] that is
//! answered by a later event. `coordinator` gives them a clock and those who wait; `commits` lets nobody begin behind
//! what is still on its way to the disk. Members live in memory only: after a restart of the broker they are told that
//! nobody knows them, and join again. Committed offsets are the log's, and durable.

pub mod answer;
pub mod consumer;
pub mod groups;
pub mod limits;
pub mod options;
pub mod request;

mod any;
mod commits;
mod coordinator;
mod describe;
mod expiry;
mod join;
mod member;
mod membership;
mod offers;
pub(crate) mod offsets;
mod rebalance;
mod state;
mod subscription;
mod sync;

#[cfg(test)]
mod tests;

pub use answer::{GroupError, JoinedMember};
pub(crate) use coordinator::Coordinator;
pub use describe::{Described, DescribedMember, Listed, Subscribed};
pub use groups::Groups;
pub use options::GroupOptions;
pub use request::{Client, Commit, Join, Leaver, MemberRef, Protocol, Sync, Ticket};
pub use state::GroupState;
