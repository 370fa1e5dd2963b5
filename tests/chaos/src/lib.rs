//! Black-box fault tests of the documented guarantees. They use only what users have: the `outbox`
//! program, SQL, and Kafka's protocol.
//!
//! A tour, in reading order:
//!
//! - [`run`]: runs the selected trials, and keeps the files of failed ones.
//! - [`rig`]: the programs under test on a database of their own.
//! - [`writing`]: services that write a ledger beside their messages, in the same transaction.
//! - [`scenarios`]: named failure scenarios; [`rounds`]: random ones, with [`faults`].
//! - [`trial`]: what is done to a rig; [`witness`]: waiting for delivery; [`log`]: reading the log
//!   back; [`judge`]: the verdict.
//! - [`mysql`]: the random run on MySQL and MariaDB. [`stores`]: the one with many databases. Both
//!   are judged by [`ledger`].
//! - `siege`: the broker alone, among attackers and honest users.
//! - [`service`]: the Rust programs that `cargo xtask chaos --pairs` runs.
//! - [`consume`]: a consumer that fails at random. [`limits`]: every bound.

pub mod consume;
pub mod faults;
pub mod judge;
pub mod ledger;
pub mod limits;
pub mod log;
pub mod mysql;
pub mod options;
pub mod report;
pub mod rig;
pub mod rounds;
pub mod run;
pub mod scenarios;
pub mod service;
#[cfg(feature = "kafka")]
pub mod siege;
pub mod stores;
pub mod trial;
pub mod witness;
pub mod writing;
