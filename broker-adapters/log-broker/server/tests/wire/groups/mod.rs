//! Consumer groups, as clients see them.

mod admin;
mod membership;
pub mod offsets;
pub mod rig;
mod shared_out;
