//! The broker under test, configured for untrusted clients: with users, ACLs and quotas.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use outbox_broker::client::{Admin, ClientLogin, ClientOptions};
use proto_kafka::messages::AlterClientQuotasRequest;
use proto_kafka::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use rdkafka::ClientConfig;
use tokio::time::timeout;

use super::limits::PARTITIONS;
use super::requests::text;
use super::wire::Wire;
use crate::rig::{Program, free_port, listens, outbox};

/// What honest producers write to, and the group that reads it.
pub const TOPIC: &str = "orders";
/// See [`TOPIC`].
pub const GROUP: &str = "mail";
/// The topic of the synchronous producer.
pub const CALLS: &str = "calls";
/// Writes to [`TOPIC`] and [`CALLS`].
pub const PRODUCER: &str = "shop";
/// Reads it.
pub const CONSUMER: &str = "mail";
/// May do everything, and does only what has to be done before the siege.
const ADMIN: &str = "admin";
/// Users with all permissions on resources whose names start with their own.
pub const GREEDY: [&str; 3] = ["grabber", "hoarder", "glutton"];
/// Users with a password, but no permissions or quota. There are several, because the broker
/// serializes each one's requests.
pub const POWERLESS: [&str; 3] = ["nobody", "no-one", "nemo"];
/// The password of every user.
pub const PASSWORD: &str = "correct horse battery staple";

/// The name suffix of each greedy user's topic, which may grow to its size limit.
pub const LOG: &str = ".log";
/// The same, compacted.
pub const KEYS: &str = ".keys";
/// Partitions of both.
pub const GREEDY_PARTITIONS: i32 = 4;
/// One with very many partitions.
pub const WIDE: &str = ".wide";
/// The number of those partitions.
pub const WIDE_PARTITIONS: i32 = 5_000;

/// The per-second quotas that an operator would give each untrusted user with permissions.
const QUOTAS: [(&str, f64); 4] = [
    ("producer_byte_rate", 8e6),
    ("consumer_byte_rate", 32e6),
    // A quarter of a CPU core.
    ("request_percentage", 25.0),
    // Partitions created or deleted.
    ("controller_mutation_rate", 100.0),
];

/// The broker, and where it listens.
#[derive(Debug)]
pub struct Broker {
    /// Its Kafka listener.
    pub address: SocketAddr,
    program: Program,
}

impl Broker {
    /// Starts it in `folder`.
    ///
    /// # Errors
    /// When it does not start.
    pub async fn start(folder: &Path, binary: Option<&Path>) -> Result<Self> {
        // The reaper finds only processes that run below `folder`.
        let folder = folder.join("broker");
        std::fs::create_dir_all(&folder)?;
        std::fs::write(folder.join("outbox.toml"), configuration())?;
        let port = free_port()?;
        let mut program = Program {
            name: "broker".to_owned(),
            path: outbox(binary)?,
            arguments: ["broker", "--listen", &format!("127.0.0.1:{port}")]
                .map(str::to_owned)
                .to_vec(),
            folder,
            child: None,
        };
        program.start()?;
        listens(port).await?;
        Ok(Self {
            address: SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
            program,
        })
    }

    /// Makes topics and quotas.
    ///
    /// # Errors
    /// The broker rejects a request.
    pub async fn prepare(&self) -> Result<()> {
        let mut options = ClientOptions::new(self.address.to_string());
        options.login = Some(ClientLogin {
            user: ADMIN.to_owned(),
            password: PASSWORD.to_owned(),
        });
        let mut admin = Admin::connect(&options).await?;
        admin.create_topic(TOPIC, Some(PARTITIONS), &[]).await?;
        admin.create_topic(CALLS, Some(1), &[]).await?;
        let config = |pairs: &[(&str, &str)]| -> Vec<(String, String)> {
            let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
            pairs.iter().map(owned).collect()
        };
        // Limiting disk use is the operator's job.
        let log = config(&[
            ("retention.bytes", "67108864"),
            ("segment.bytes", "16777216"),
            ("max.message.bytes", "12582912"),
        ]);
        let keys = config(&[
            ("cleanup.policy", "compact"),
            ("segment.bytes", "1048576"),
            ("max.message.bytes", "12582912"),
        ]);
        for user in GREEDY {
            for (kind, partitions, config) in [
                (LOG, GREEDY_PARTITIONS, &log),
                (KEYS, GREEDY_PARTITIONS, &keys),
                (WIDE, WIDE_PARTITIONS, &log),
            ] {
                let name = format!("{user}{kind}");
                admin.create_topic(&name, Some(partitions), config).await?;
            }
        }
        self.set_quotas().await
    }

    async fn set_quotas(&self) -> Result<()> {
        let entries = GREEDY.into_iter().map(|user| {
            let entity = EntityData::default()
                .with_entity_type(text("user"))
                .with_entity_name(Some(text(user)));
            let set = |(key, value)| OpData::default().with_key(text(key)).with_value(value);
            EntryData::default()
                .with_entity(vec![entity])
                .with_ops(QUOTAS.map(set).to_vec())
        });
        let request = AlterClientQuotasRequest::default().with_entries(entries.collect());
        let mut wire = Wire::connect(self.address, Ipv4Addr::LOCALHOST).await?;
        wire.log_in(ADMIN, PASSWORD).await?;
        let answer = wire.call(1, &request).await?;
        let refused = answer.entries.iter().find(|entry| entry.error_code != 0);
        ensure!(refused.is_none(), "a quota was refused: {refused:?}");
        Ok(())
    }

    /// Returns the base configuration for a client of `user`.
    pub fn client(&self, user: &str) -> ClientConfig {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", self.address.to_string())
            .set("security.protocol", "SASL_PLAINTEXT")
            .set("sasl.mechanism", "SCRAM-SHA-512")
            .set("sasl.username", user)
            .set("sasl.password", PASSWORD);
        config
    }

    /// Waits for `time`.
    ///
    /// # Errors
    /// The broker exits meanwhile. The error has its status.
    pub async fn endure(&mut self, time: Duration) -> Result<()> {
        let child = self.program.child.as_mut().context("there is no broker")?;
        match timeout(time, child.wait()).await {
            Ok(status) => bail!("the broker ended by itself: {}", status?),
            Err(_) => Ok(()),
        }
    }

    /// Returns its peak memory in MiB, or `None` if it has exited.
    pub fn memory_peak(&self) -> Option<u64> {
        let id = self.program.child.as_ref()?.id()?;
        let status = std::fs::read_to_string(format!("/proc/{id}/status")).ok()?;
        let line = status.lines().find_map(|l| l.strip_prefix("VmHWM:"))?;
        let kib: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
        Some(kib / 1024)
    }

    /// Starts it after it has ended.
    ///
    /// # Errors
    /// When it does not start.
    pub async fn start_again(&mut self) -> Result<()> {
        self.program.start()?;
        listens(self.address.port()).await
    }

    /// Stops it as a service is stopped, and starts it on the same log.
    ///
    /// # Errors
    /// When it does not stop or start in time.
    pub async fn restart(&mut self) -> Result<()> {
        ensure!(self.program.stop().await?, "the broker did not stop");
        self.start_again().await
    }
}

fn configuration() -> String {
    let mut text = "[broker]\ndata_dir = \"log\"\n".to_owned();
    for user in [[ADMIN, PRODUCER, CONSUMER], POWERLESS, GREEDY].as_flattened() {
        text += &format!("\n[[broker.user]]\nname = \"{user}\"\npassword = \"{PASSWORD}\"\n");
    }
    let mut allow = |user: &str, operations: &str, on: &str| {
        text += &format!(
            "\n[[broker.allow]]\nusers = [\"{user}\"]\noperations = [{operations}]\n{on}\n"
        );
    };
    let all = "topics = [\"*\"]\ngroups = [\"*\"]\ncluster = true";
    allow(ADMIN, "\"all\"", all);
    let written = format!("topics = [\"{TOPIC}\", \"{CALLS}\"]");
    allow(PRODUCER, "\"write\"", &written);
    let read = format!("topics = [\"{TOPIC}\"]\ngroups = [\"{GROUP}\"]");
    allow(CONSUMER, "\"read\"", &read);
    for user in GREEDY {
        let own = format!("[\"{user}*\"]");
        let own = format!("topics = {own}\ngroups = {own}\ntransactional_ids = {own}");
        allow(user, "\"all\"", &own);
    }
    text
}
