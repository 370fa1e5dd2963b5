//! Consumer groups, as clients see them.

mod admin;
mod consumer_protocol;
mod membership;
pub mod offsets;
pub mod rig;
