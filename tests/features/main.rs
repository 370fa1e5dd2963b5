//! Cargo chooses a dependency's features from the packages that a command selects. Two suites would
//! therefore build Tokio differently, and with it nearly every other crate.
//!
//! `cargo xtask test` selects this package in every build, but never this target. Its dependencies
//! then decide the features, and Cargo still compiles only what the suite's own targets need.

fn main() {}
