//! RabbitMQ from the machine's packages: one node, or three. RabbitMQ 4 comes from conda-forge.
//!
//! The limited user may not write to the *exchange* of the forbidden name: RabbitMQ knows no such right for a
//! queue behind its default exchange.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Mutex;

use anyhow::{Context, Result};

use crate::cluster::addresses;
use crate::downloads::{conda, installed, run};
use crate::net::{Greeting, free_port};
use crate::{Cluster, FORBIDDEN, LIMITED, PASSWORD, Server, USER, versions};

/// Debian's package.
const PACKAGE: &str = "rabbitmq-server";

/// Where it puts the server's own script. The one in `/usr/sbin` would start it as another user.
const RELEASES: &str = "/usr/lib/rabbitmq/lib";

/// The protocol header of AMQP 0-9-1. The response names the product.
const GREETING: Greeting = Greeting {
    say: b"AMQP\0\0\x09\x01",
    hear: b"RabbitMQ",
};

/// The names request of Erlang's port mapper; its answer begins with its own port in four bytes.
const MAPPER_GREETING: Greeting = Greeting {
    say: b"\0\x01n",
    hear: b"\0\0",
};

/// Nodes of a cluster, and copies of each quorum queue.
const NODES: usize = 3;

/// Queues with this prefix hold one message, and reject more.
pub const FULL: &str = "full";

/// One node.
///
/// # Errors
/// When it cannot be installed or does not start. The error has the end of its log.
pub fn start() -> Result<Server> {
    start_with(PASSWORD, "")
}

/// One node with another password for its users, and further lines of `rabbitmq.conf`.
///
/// # Errors
/// As [`start`].
pub fn start_with(password: &str, settings: &str) -> Result<Server> {
    let mut server = prepare(None, password, settings)?;
    server.spawn(command(&server, "rabbitmq-server")?)?;
    Ok(server)
}

/// One node of RabbitMQ 4, whose quorum queues have a delivery limit. [`ctl`] does not work on it.
///
/// # Errors
/// As [`start`].
pub fn start_newest() -> Result<Server> {
    let installed = conda("rabbitmq", versions::RABBITMQ_NEWEST, &["rabbitmq-server"])?;
    let mut server = prepare(None, PASSWORD, "")?;
    let mut command = for_node(&server, installed.join("lib/rabbitmq/sbin/rabbitmq-server"))?;
    // It needs the Erlang that came with it.
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = std::iter::once(installed.join("bin")).chain(std::env::split_paths(&path));
    command.env("PATH", std::env::join_paths(path)?);
    server.spawn(command)?;
    Ok(server)
}

/// Runs `rabbitmqctl` on a node, with arguments such as `["set_permissions", …]`.
///
/// # Errors
/// When the command fails. The error has its output.
pub fn ctl(server: &Server, arguments: &[&str]) -> Result<()> {
    let tell = |arguments: &[&str]| {
        let mut command = command(server, "rabbitmqctl")?;
        run(command.args(arguments), "tell RabbitMQ what to do", PACKAGE)
    };
    // A node accepts clients a moment before it accepts commands. A check first would cost seconds.
    tell(arguments).or_else(|_| {
        tell(&["await_startup"])?;
        tell(arguments)
    })
}

/// Three nodes. A queue's leader that is killed is replaced within a second; quorum queues (`x-queue-type`)
/// lose nothing then.
///
/// # Errors
/// As [`start`].
pub fn cluster() -> Result<Cluster> {
    let mut nodes = vec![start()?];
    let first = name(&nodes[0]);
    for _ in 1..NODES {
        let mut node = prepare(Some(&first), PASSWORD, "")?;
        node.launch(command(&node, "rabbitmq-server")?)?;
        nodes.push(node);
    }
    for node in &mut nodes {
        node.wait_until_ready()?;
    }
    let url = format!("amqp://{USER}:{PASSWORD}@{}", addresses(&nodes));
    Ok(Cluster::new(url, nodes))
}

/// A node's folder, with all that it reads at its start. With a `first` node it joins that one's cluster.
fn prepare(first: Option<&str>, password: &str, settings: &str) -> Result<Server> {
    let mut server = Server::empty("rabbitmq", GREETING)?;
    let (address, folder) = (server.address(), server.folder());
    let mut lines = format!(
        "listeners.tcp.1 = {address}\n\
         load_definitions = {}\n\
         cluster_partition_handling = pause_minority\n\
         raft.wal_max_size_bytes = 8000000\n\
         {settings}\n",
        folder.join("definitions.json").display()
    );
    if let Some(first) = first {
        let discovery = "cluster_formation.peer_discovery_backend = classic_config";
        let nodes = "cluster_formation.classic_config.nodes";
        let own = name(&server);
        lines += &format!("{discovery}\n{nodes}.1 = {first}\n{nodes}.2 = {own}\n");
    }
    std::fs::write(folder.join("rabbitmq.conf"), lines)?;
    std::fs::write(folder.join("definitions.json"), definitions(password))?;
    std::fs::write(folder.join("plugins"), "[].")?;
    // The nodes of a cluster share a cookie, and Erlang requires that only its owner can read it.
    let cookie = folder.join(".erlang.cookie");
    std::fs::write(&cookie, PASSWORD)?;
    std::fs::set_permissions(&cookie, PermissionsExt::from_mode(0o400))?;
    server.url = format!("amqp://{USER}:{password}@{address}");
    server.limited_url = Some(format!("amqp://{LIMITED}:{password}@{address}"));
    Ok(server)
}

fn definitions(password: &str) -> String {
    format!(
        r#"{{
  "vhosts": [{{"name": "/"}}],
  "users": [
    {{"name": "{USER}", "password": "{password}", "tags": "administrator"}},
    {{"name": "{LIMITED}", "password": "{password}", "tags": ""}}
  ],
  "permissions": [
    {{"user": "{USER}", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}},
    {{"user": "{LIMITED}", "vhost": "/", "configure": ".*", "write": "^(?!{FORBIDDEN}$)", "read": ".*"}}
  ],
  "policies": [
    {{"vhost": "/", "name": "{FULL}", "pattern": "^{FULL}", "apply-to": "queues", "priority": 0,
      "definition": {{"max-length": 1, "overflow": "reject-publish"}}}}
  ]
}}"#
    )
}

/// Returns the node's Erlang name.
fn name(server: &Server) -> String {
    format!("r{}@localhost", server.port())
}

/// One of RabbitMQ's own programs, for this node.
fn command(server: &Server, program: &str) -> Result<Command> {
    for_node(server, script(program)?)
}

fn for_node(server: &Server, script: PathBuf) -> Result<Command> {
    let folder = server.folder();
    let mut command = Command::new(script);
    command
        .env("HOME", folder)
        // Without it our child is a shell that starts the node, and killing it leaves the node running.
        .env("RUNNING_UNDER_SYSTEMD", "1")
        .env("RABBITMQ_CONF_ENV_FILE", "/dev/null")
        .env("RABBITMQ_NODENAME", name(server))
        .env("RABBITMQ_CONFIG_FILE", folder.join("rabbitmq.conf"))
        .env("RABBITMQ_MNESIA_BASE", folder.join("mnesia"))
        .env("RABBITMQ_LOG_BASE", folder.join("log"))
        .env("RABBITMQ_LOGS", "-")
        .env("RABBITMQ_ENABLED_PLUGINS_FILE", folder.join("plugins"))
        .env("RABBITMQ_DIST_PORT", free_port()?.to_string())
        .env("ERL_EPMD_ADDRESS", "127.0.0.1")
        .env("ERL_EPMD_PORT", port_mapper()?.to_string())
        .env(
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS",
            "-kernel inet_dist_use_interface {127,0,0,1} +S 1:1 +sbwt none",
        );
    Ok(command)
}

fn script(program: &str) -> Result<PathBuf> {
    let releases = std::fs::read_dir(RELEASES).into_iter().flatten().flatten();
    releases
        .map(|release| release.path().join("sbin").join(program))
        .find(|script| script.exists())
        .with_context(|| format!("RabbitMQ is not in {RELEASES}: install Debian's {PACKAGE}"))
}

/// Erlang's nodes find each other through epmd. A node that finds none starts one that never exits,
/// so all nodes of this process share one that ends with it.
fn port_mapper() -> Result<u16> {
    static MAPPER: Mutex<Option<Server>> = Mutex::new(None);
    let mut mapper = MAPPER
        .lock()
        .unwrap_or_else(|poisoned| poisoned.into_inner());
    if let Some(running) = &*mapper {
        return Ok(running.port());
    }
    let mut started = Server::empty("epmd", MAPPER_GREETING)?;
    let mut command = Command::new(installed("epmd", "erlang-base")?);
    let port = started.port();
    command.args(["-address", "127.0.0.1", "-port", &port.to_string()]);
    started.spawn(command)?;
    *mapper = Some(started);
    Ok(port)
}
