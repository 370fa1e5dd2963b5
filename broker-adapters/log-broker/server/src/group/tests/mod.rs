//! Tests of individual coordinator events, and a randomized model test.

mod access;
mod model;
mod rebalance;
mod rig;
mod shares;
mod statics;
mod time;
