//! Apache Kafka from its published jars: one KRaft node, or three.

mod acl;
mod away;

use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use anyhow::Result;

use crate::cluster::addresses;
use crate::downloads::{keep, run};
use crate::net::{Greeting, free_port};
use crate::{Cluster, FORBIDDEN, Jars, LIMITED, PASSWORD, Server, versions};

/// An ApiVersions request in version 0, without a client id; every Kafka server answers it without an error
/// once it serves.
pub const GREETING: Greeting = Greeting {
    say: &[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff],
    hear: &[0, 0, 0, 1, 0, 0],
};

/// Heap and collector of Kafka's own start script.
const PRODUCTION_JVM: [&str; 7] = [
    "-Xms1g",
    "-Xmx1g",
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
];

/// Nodes of a cluster, and copies of each partition.
const NODES: usize = 3;

/// The cluster that all data folders are made for.
const CLUSTER_ID: &str = "AAAAAAAAAAAAAAAAAAAAAA";

/// Few files, and none of the pauses that production wants: a rebalance begins at once, and a dead node is
/// missed within seconds.
const SETTINGS: &str = "\
process.roles=broker,controller
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,REMOTE:PLAINTEXT,LOGIN:SASL_PLAINTEXT,TLS:SASL_SSL
offsets.topic.num.partitions=1
transaction.state.log.num.partitions=1
share.coordinator.state.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
group.min.session.timeout.ms=1000
log.initial.task.delay.ms=500
broker.session.timeout.ms=6000
broker.heartbeat.interval.ms=1000
controller.quorum.election.timeout.ms=1000
controller.quorum.fetch.timeout.ms=2000
";

/// The server's jars, with Kafka's tools and Java clients.
///
/// # Errors
/// When Java, Maven or Maven Central is unavailable. Later calls return the same error.
pub fn jars() -> Result<Jars> {
    static FETCHED: OnceLock<Result<Jars, String>> = OnceLock::new();
    FETCHED
        .get_or_init(|| Jars::fetch("kafka", versions::KAFKA).map_err(|error| format!("{error:#}")))
        .clone()
        .map_err(anyhow::Error::msg)
}

/// A further port of a node.
#[derive(Clone, Copy, Debug)]
pub struct Listener<'a> {
    /// `LOGIN` takes logins, `TLS` takes them over TLS, and `REMOTE` needs none.
    pub name: &'a str,
    /// Where it listens, `host:port`.
    pub address: &'a str,
    /// The advertised address, such as that of a proxy.
    pub advertised: &'a str,
}

/// Enables ACLs. Anonymous clients may do everything, and users whatever [`forbid`] has not denied.
pub const RIGHTS: [(&str, &str); 3] = [
    (
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    ),
    ("super.users", "User:ANONYMOUS"),
    ("allow.everyone.if.no.acl.found", "true"),
];

/// One node, with a limited user: anonymous clients may do everything at [`Server::address`], and a second
/// port takes logins (SASL PLAIN).
///
/// # Errors
/// When it cannot be installed or does not start. The error has the end of its log.
pub fn start() -> Result<Server> {
    let login = format!("127.0.0.1:{}", free_port()?);
    let user = format!(
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_{LIMITED}=\"{PASSWORD}\";"
    );
    let listener = Listener {
        name: "LOGIN",
        address: &login,
        advertised: &login,
    };
    let users = [
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.login.plain.sasl.jaas.config", &*user),
    ];
    let settings = [&users[..], &RIGHTS].concat();
    let mut server = start_behind(&[listener], &settings)?;
    forbid(&server, LIMITED, FORBIDDEN)?;
    server.limited_url = Some(format!("kafka://{LIMITED}:{PASSWORD}@{login}"));
    Ok(server)
}

/// Starts a node without logins. `settings` are lines of `server.properties`, such as
/// `("num.partitions", "4")`.
///
/// # Errors
/// As [`start`].
pub fn start_with(settings: &[(&str, &str)]) -> Result<Server> {
    start_behind(&[], settings)
}

/// The same with further ports.
///
/// # Errors
/// As [`start`].
pub fn start_behind(listeners: &[Listener], settings: &[(&str, &str)]) -> Result<Server> {
    let mut server = prepare(1, &[free_port()?], listeners, settings)?;
    server.spawn(command(jars()?.java("kafka.Kafka")))?;
    Ok(server)
}

/// One node that rejects topics with `segment.bytes` below 50 MiB, as Confluent Cloud does.
///
/// # Errors
/// As [`start`].
pub fn start_with_segment_floor() -> Result<Server> {
    let (jars, source) = (jars()?, include_str!("../java/SegmentFloor.java"));
    let classes = jars.compile("kafka-segment-floor", &[("SegmentFloor.java", source)])?;
    let policy = [("create.topic.policy.class.name", "SegmentFloor")];
    let mut server = prepare(1, &[free_port()?], &[], &policy)?;
    server.spawn(command(jars.java_with(&classes, "kafka.Kafka")))?;
    Ok(server)
}

/// As [`start_with`], with the heap, collector and optimizing compiler of a production node.
///
/// # Errors
/// As [`start`].
pub fn start_for_benchmark(settings: &[(&str, &str)]) -> Result<Server> {
    start_production(Command::new("java"), settings)
}

/// As [`start_with`], on one core alone, with the heap and the collector that Kafka comes with: for measurements. The
/// virtual machine sees no more than that core.
///
/// # Errors
/// As [`start`], and when there is no `taskset`.
pub fn start_on(core: usize, settings: &[(&str, &str)]) -> Result<Server> {
    let mut pinned = Command::new("taskset");
    pinned.args(["-c", &core.to_string(), "java"]);
    start_production(pinned, settings)
}

fn start_production(mut java: Command, settings: &[(&str, &str)]) -> Result<Server> {
    let mut server = prepare(1, &[free_port()?], &[], settings)?;
    java.args(PRODUCTION_JVM)
        .args(jars()?.arguments("kafka.Kafka"));
    server.spawn(command(java))?;
    Ok(server)
}

/// Three nodes, with three copies of everything.
///
/// # Errors
/// As [`start`].
pub fn cluster() -> Result<Cluster> {
    cluster_with(&[])
}

/// As [`cluster`], with `settings` for each node.
///
/// # Errors
/// As [`start`].
pub fn cluster_with(settings: &[(&str, &str)]) -> Result<Cluster> {
    let jars = jars()?;
    start_nodes(&[&[][..]; NODES], settings, || jars.java("kafka.Kafka"))
}

/// One node for each of `listeners`, each as in [`start_for_benchmark`] and with that further port.
///
/// # Errors
/// As [`start`].
pub fn cluster_for_benchmark(listeners: &[Listener], settings: &[(&str, &str)]) -> Result<Cluster> {
    let jars = jars()?;
    let java = || {
        let mut java = Command::new("java");
        java.args(PRODUCTION_JVM)
            .args(jars.arguments("kafka.Kafka"));
        java
    };
    start_nodes(&listeners.chunks(1).collect::<Vec<_>>(), settings, java)
}

fn start_nodes(
    listeners: &[&[Listener]],
    settings: &[(&str, &str)],
    java: impl Fn() -> Command,
) -> Result<Cluster> {
    let controllers = listeners.iter().map(|_| free_port());
    let controllers = controllers.collect::<Result<Vec<u16>>>()?;
    let nodes = (1..)
        .zip(listeners)
        .map(|(id, own)| prepare(id, &controllers, own, settings));
    let mut nodes = nodes.collect::<Result<Vec<Server>>>()?;
    for node in &mut nodes {
        node.launch(command(java()))?;
    }
    for node in &mut nodes {
        node.wait_until_ready()?;
    }
    Ok(Cluster::new(
        format!("kafka://{}", addresses(&nodes)),
        nodes,
    ))
}

/// Denies a user writes to one topic, which need not exist.
///
/// # Errors
/// When the server does not do it.
pub fn forbid(server: &Server, user: &str, topic: &str) -> Result<()> {
    acl::forbid(server.port(), user, (acl::TOPIC, topic), acl::WRITE)
}

/// Denies a user reads from one topic.
///
/// # Errors
/// When the server does not do it.
pub fn forbid_reading(server: &Server, user: &str, topic: &str) -> Result<()> {
    acl::forbid(server.port(), user, (acl::TOPIC, topic), acl::READ)
}

/// Denies a user all access to a consumer group.
///
/// # Errors
/// When the server does not do it.
pub fn forbid_group(server: &Server, user: &str, group: &str) -> Result<()> {
    acl::forbid(server.port(), user, (acl::GROUP, group), acl::ALL)
}

/// Undoes [`forbid`].
///
/// # Errors
/// When the server does not do it.
pub fn allow(server: &Server, topic: &str) -> Result<()> {
    acl::allow(server.port(), topic)
}

/// Registers a node 2 that never starts. A topic with replicas on nodes 1 and 2 has one in sync,
/// and rejects writes once it requires two.
///
/// # Errors
/// When the server does not do it.
pub fn miss_a_node(server: &Server) -> Result<()> {
    away::register(server, 2)
}

fn command(mut java: Command) -> Command {
    java.arg("server.properties");
    java
}

/// A node's folder, with all that it reads at its start. `controllers` are the ports where the nodes talk
/// to each other.
fn prepare(
    id: usize,
    controllers: &[u16],
    listeners: &[Listener],
    settings: &[(&str, &str)],
) -> Result<Server> {
    let server = Server::empty("kafka", GREETING)?;
    let (address, count) = (server.address(), controllers.len());
    let voters = (1..)
        .zip(controllers)
        .map(|(id, port)| format!("{id}@127.0.0.1:{port}"));
    let voters: Vec<String> = voters.collect();
    let (mut further, mut advertised) = (String::new(), String::new());
    for listener in listeners {
        further += &format!(",{}://{}", listener.name, listener.address);
        advertised += &format!(",{}://{}", listener.name, listener.advertised);
    }
    let mut lines = format!(
        "{SETTINGS}\
         node.id={id}\n\
         log.dirs=data\n\
         controller.quorum.voters={}\n\
         listeners=PLAINTEXT://{address},CONTROLLER://127.0.0.1:{}{further}\n\
         advertised.listeners=PLAINTEXT://{address}{advertised}\n",
        voters.join(","),
        controllers[id - 1],
    );
    for what in [
        "default",
        "offsets.topic",
        "transaction.state.log",
        "share.coordinator.state.topic",
    ] {
        lines += &format!("{what}.replication.factor={count}\n");
    }
    for what in [
        "min.insync.replicas",
        "transaction.state.log.min.isr",
        "share.coordinator.state.topic.min.isr",
    ] {
        lines += &format!("{what}={}\n", count / 2 + 1);
    }
    // Of two lines with one name Java takes the last.
    for (name, value) in settings {
        lines += &format!("{name}={value}\n");
    }
    std::fs::write(server.folder().join("server.properties"), lines)?;

    let data = server.folder().join("data");
    std::fs::create_dir(&data)?;
    std::fs::copy(formatted()?.join(BOOTSTRAP), data.join(BOOTSTRAP))?;
    let properties = format!("version=1\ncluster.id={CLUSTER_ID}\nnode.id={id}\n");
    std::fs::write(data.join("meta.properties"), properties)?;
    Ok(server)
}

/// What a formatted data folder holds beside its `meta.properties`.
const BOOTSTRAP: &str = "bootstrap.checkpoint";

/// A formatted data folder. It is the same for each node, so that Kafka's slow tool runs once.
fn formatted() -> Result<PathBuf> {
    let jars = jars()?;
    keep("kafka-formatted", &versions::KAFKA.join(" "), |folder| {
        let properties = folder.join("server.properties");
        let lines = format!(
            "{SETTINGS}node.id=1\nlog.dirs={}\ncontroller.quorum.voters=1@127.0.0.1:1\n\
             listeners=PLAINTEXT://127.0.0.1:2,CONTROLLER://127.0.0.1:1\n",
            folder.display()
        );
        std::fs::write(&properties, lines)?;
        let mut tool = jars.java("kafka.tools.StorageTool");
        tool.args(["format", "-t", CLUSTER_ID, "-c"])
            .arg(&properties);
        run(
            &mut tool,
            "format Kafka's data folder",
            "install Java 25 or newer",
        )
    })
}
