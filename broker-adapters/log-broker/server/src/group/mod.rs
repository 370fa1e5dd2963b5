//! The group coordinator, for Kafka's classic protocol and for KIP-848 (in [`consumer`]).
//!
//! In reading order:
//!
//! - [`options`] and [`limits`]: the settings and limits.
//! - [`request`] and [`response`]: inputs and outputs, independent of the wire format.
//! - `state`: one classic group: Empty → PreparingRebalance → CompletingRebalance → Stable, and
//!   back. `join`, `sync`, `membership`, `rebalance`, `expiry` and `describe` handle its events,
//!   and `offers` counts the offered protocols.
//! - [`groups`]: all groups of both protocols, and their next deadline.
//! - `offsets`: expires the committed offsets of unused groups.
//!
//! All but the last are pure: time is an argument, and a request that must wait is a [`Ticket`]
//! that a later event completes. `coordinator` adds the clock and the response channels. `commits`
//! delays assignments until in-flight offset commits are stored. Membership is kept only in memory,
//! so after a broker restart members get UNKNOWN_MEMBER_ID and rejoin. Committed offsets are
//! durable in the log.

pub mod consumer;
pub mod groups;
pub mod limits;
pub mod options;
pub mod request;
pub mod response;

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

pub(crate) use coordinator::Coordinator;
pub use describe::{Described, DescribedMember, Listed, Subscribed};
pub use groups::Groups;
pub use options::GroupOptions;
pub use request::{Client, Commit, Join, Leaver, MemberRef, Protocol, Sync, Ticket};
pub use response::{GroupError, JoinedMember};
pub use state::GroupState;
