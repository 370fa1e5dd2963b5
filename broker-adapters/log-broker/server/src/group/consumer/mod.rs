//! Groups by Kafka's newer protocol (KIP-848): the coordinator shares out, and members come to it one by one.
//!
//! A group has an epoch, which rises when members, what they read, or topics change. Then [`Assignor`] says what each is to
//! have. Each member gets there by its own heartbeats: it is told what to give up, says that it has, and gets what is free;
//! with that it has come to the group's epoch. Nobody waits for all others, and who keeps its partitions notices nothing.
//!
//! - [`beat`]: what a member says, and what it is told.
//! - [`group`]: one group, and its events.
//! - [`assignor`]: who reads which partitions.

pub mod assignor;
pub mod beat;
mod describe;
pub mod group;
mod member;
mod names;
pub mod topics;

#[cfg(test)]
mod tests;

pub use assignor::Assignor;
pub use beat::{Beat, Told};
pub use describe::{DescribedReader, SharedOut, by_topic};
pub use topics::{Partitions, Topic};
