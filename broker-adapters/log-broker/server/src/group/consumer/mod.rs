//! Groups that use the consumer protocol (KIP-848). The coordinator assigns partitions, and each
//! member converges independently.
//!
//! The group epoch rises when members, subscriptions or topics change, and the [`Assignor`]
//! computes a new target assignment. Each member reconciles through its own heartbeats: it revokes
//! partitions, acknowledges that, and receives those that are free. It has then reached the group
//! epoch. There is no group-wide barrier, so a member that keeps its partitions is not interrupted.
//!
//! - [`heartbeat`]: the request and its response.
//! - [`group`]: the state machine of one group.
//! - [`assignor`]: computes the target assignment.

pub mod assignor;
mod describe;
pub mod group;
pub mod heartbeat;
mod member;
mod names;
pub mod topics;

#[cfg(test)]
mod tests;

pub use assignor::Assignor;
pub use describe::{DescribedConsumer, DescribedConsumerGroup, by_topic};
pub use heartbeat::{Heartbeat, HeartbeatOutcome};
pub use topics::{Partitions, Topic};
