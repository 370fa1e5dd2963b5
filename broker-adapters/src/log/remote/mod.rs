//! Consumes from the bundled broker over the network.
//!
//! A tour, in reading order:
//!
//! - [`RemoteLogSource`]: the source. Several processes with the same group share the partitions.
//! - [`ReadOnlySource`]: a read-only source without a group.
//! - [`Drain`]: moves a group's backlog to a topic with more partitions.
//! - `membership`: one task that keeps this process a member of its group.
//! - `readahead`: what was fetched and not yet asked for; one request reads all partitions.

mod drain;
mod membership;
mod read_only;
mod readahead;
mod source;

pub use drain::{Drain, DrainError, DrainPlan, DrainStep};
pub use read_only::ReadOnlySource;
pub use source::RemoteLogSource;
