//! Real servers for tests. Each is a child process with a free loopback port and its own directory,
//! and ends when it is dropped or its parent dies.
//!
//! Each module starts one kind: `start()` gives a [`Server`], `cluster()` a [`Cluster`]. What is not on the
//! machine is downloaded once into cargo's `target` folder ([`downloads`]) or named in the error. Calls block.
//!
//! ```no_run
//! let mut kafka = outbox_test_servers::kafka::start()?;
//! println!("{}", kafka.url()); // kafka://127.0.0.1:16042
//! kafka.kill()?;
//! kafka.restart()?; // same port, same data
//! # anyhow::Ok(())
//! ```

pub mod activemq;
pub mod apicurio;
pub mod artemis;
mod cluster;
pub mod debezium;
mod depth;
pub mod downloads;
pub mod elasticmq;
pub mod isolation;
mod jars;
pub mod kafka;
pub mod mosquitto;
pub mod moto;
pub mod mysql;
pub mod nats;
mod net;
#[cfg(feature = "proxy")]
mod proxy;
pub mod pubsub;
pub mod rabbitmq;
mod reaper;
pub mod redis;
mod rights;
pub mod rocketmq;
mod server;
pub mod usage;
mod versions;
pub mod zookeeper;

pub use cluster::Cluster;
pub use depth::{SEED_VARIABLE, SHORT_VARIABLE, depth, seed};
pub use jars::Jars;
pub use net::{Greeting, free_port, hears, hears_once, poll_interval, until};
#[cfg(feature = "proxy")]
pub use proxy::Proxy;
pub use reaper::Reaper;
pub use server::Server;

/// The user that may do everything, where a server has users.
pub const USER: &str = "outbox";
/// The user that may do everything but write to [`FORBIDDEN`].
pub const LIMITED: &str = "limited";
/// Both users' password.
pub const PASSWORD: &str = "secret";
/// The topic, queue, subject or stream that [`LIMITED`] may not write to.
pub const FORBIDDEN: &str = "forbidden";
