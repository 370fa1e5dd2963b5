//! The brokers that are compared, each a process of its own, pinned to one core.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context;
use outbox_tests::servers::{Server, kafka};

use super::wire;
use crate::probe::{cpu_seconds, memory_mib};
use crate::rig::outbox;

/// The core of the broker.
pub const BROKER_CORE: usize = 1;
/// The core of the client.
pub const CLIENT_CORE: usize = 0;

/// Which broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Reads and acknowledges, keeps nothing: the client's ceiling.
    Null,
    /// Ours: an acknowledgement means that it is on disk.
    Outbox,
    /// Apache Kafka with `flush.messages=1`: the same promise.
    KafkaFsynced,
    /// Apache Kafka as it comes: acknowledged from the page cache.
    KafkaDefaults,
}

impl Kind {
    /// As it is called in the result.
    pub fn name(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Outbox => "outbox",
            Self::KafkaFsynced => "kafka_fsynced",
            Self::KafkaDefaults => "kafka_defaults",
        }
    }
}

/// A broker that runs. It is killed, and its files go, when this is dropped.
pub struct Peer {
    /// Which one.
    pub kind: Kind,
    server: Server,
}

impl Peer {
    /// Starts a broker on an empty folder.
    pub fn start(kind: Kind) -> anyhow::Result<Self> {
        let server = match kind {
            Kind::Null | Kind::Outbox => start_ours(kind)?,
            Kind::KafkaFsynced => start_kafka(&[("log.flush.interval.messages", "1")])?,
            Kind::KafkaDefaults => start_kafka(&[])?,
        };
        Ok(Self { kind, server })
    }

    /// Starts it again on its folder; answers how long it took until it served.
    pub fn restart(&mut self) -> anyhow::Result<Duration> {
        let started = Instant::now();
        self.server.restart()?;
        Ok(started.elapsed())
    }

    /// `kill -9`.
    pub fn kill9(&mut self) -> anyhow::Result<()> {
        self.server.kill()
    }

    /// For `bootstrap.servers`.
    pub fn address(&self) -> String {
        self.server.address()
    }

    /// Where the broker's files lie.
    pub fn folder(&self) -> &Path {
        self.server.folder()
    }

    /// Creates a topic, and waits until it can be written.
    pub fn create_topic(&self, name: &str, partitions: i32) -> anyhow::Result<()> {
        wire::create_topic(&self.address(), name, partitions)
    }

    fn pid(&self) -> anyhow::Result<u32> {
        self.server.pid().context("the broker does not run")
    }

    /// CPU time used so far, in seconds.
    pub fn cpu_seconds(&self) -> anyhow::Result<f64> {
        Ok(cpu_seconds(&[self.pid()?]))
    }

    /// A line of the broker's `/proc/…/status` in MiB: `VmRSS` is what it has now, `VmHWM` the
    /// most it ever had.
    pub fn memory_mib(&self, line: &str) -> anyhow::Result<f64> {
        let pid = self.pid()?;
        memory_mib(pid, line).with_context(|| format!("no {line} in the process's status"))
    }
}

fn start_ours(kind: Kind) -> anyhow::Result<Server> {
    let mut server = Server::empty(kind.name(), kafka::GREETING)?;
    let mut command = pinned(BROKER_CORE);
    if kind == Kind::Null {
        let port = server.port().to_string();
        command.arg(std::env::current_exe()?);
        command.args(["null-broker", &port]);
    } else {
        command
            .arg(outbox()?)
            .args(["broker", "--data-dir", "data"]);
        command.args(["--listen", &server.address()]);
    }
    server.spawn(command)?;
    Ok(server)
}

fn start_kafka(settings: &[(&str, &str)]) -> anyhow::Result<Server> {
    let mut all = vec![("auto.create.topics.enable", "false")];
    all.extend(settings);
    kafka::start_on(BROKER_CORE, &all)
}

/// A command that will run on `core` alone.
pub fn pinned(core: usize) -> Command {
    let mut command = Command::new("taskset");
    command.args(["-c", &core.to_string()]);
    command
}
