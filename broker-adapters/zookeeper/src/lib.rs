//! ZooKeeper as a weak inbox: which messages were applied, for consumers whose effects are in no
//! database.
//!
//! - [`ZookeeperInbox`]: claims, marks and dead letters as nodes.
//! - `paths`: the path of each node, and how old marks are found.
//! - `session`: one session at a time, and what its errors mean.
//! - `dead_letter`: a dead letter as JSON.
//! - `prune`: removes the marks of expired days.

mod dead_letter;
mod inbox;
mod paths;
mod prune;
mod session;

pub use inbox::{ZookeeperClaim, ZookeeperInbox, ZookeeperMarks};
