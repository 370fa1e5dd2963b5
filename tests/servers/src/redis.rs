//! Redis from the machine's packages: one server, a cluster of six, or three with sentinels.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::cluster::addresses;
use crate::downloads::{conda, installed, run};
use crate::net::{Greeting, free_port, hears, until};
use crate::{Cluster, FORBIDDEN, LIMITED, PASSWORD, Server, USER, versions};

/// Debian's package.
const PACKAGE: &str = "redis-server";

/// The probe logs in, because only then does the server report whether its data is loaded.
const LOGIN: Greeting = Greeting {
    say: b"AUTH outbox secret\r\nPING\r\n",
    hear: b"+PONG",
};

/// For servers without users.
const PING: Greeting = Greeting {
    say: b"PING\r\n",
    hear: b"+PONG",
};

/// What the sentinels call their master.
pub const MASTER: &str = "main";

/// Starts a durable server that accepts only the two users.
///
/// # Errors
/// When it cannot be installed or does not start. The error has the end of its log.
pub fn start() -> Result<Server> {
    start_program(installed("redis-server", PACKAGE)?)
}

/// The same with Valkey 9, which has `WAITAOF`. Debian's Redis does not.
///
/// # Errors
/// As [`start`].
pub fn valkey() -> Result<Server> {
    let environment = conda("valkey", versions::VALKEY, &["valkey-server"])?;
    start_program(environment.join("bin/valkey-server"))
}

fn start_program(program: PathBuf) -> Result<Server> {
    let users = format!(
        "user default off\n\
         user {USER} on >{PASSWORD} ~* &* +@all\n\
         user {LIMITED} on >{PASSWORD} {} &* +@all\n",
        all_keys_but(FORBIDDEN)
    );
    let mut server = Server::empty("redis", LOGIN)?;
    server.spawn(command(program, &server, &users)?)?;
    server.limited_url = Some(format!("redis://{LIMITED}:{PASSWORD}@{}", server.address()));
    server.url = format!("redis://{USER}:{PASSWORD}@{}", server.address());
    Ok(server)
}

/// Three masters, and then a replica for each. A master that is killed is replaced within four seconds.
///
/// # Errors
/// As [`start`].
pub fn cluster() -> Result<Cluster> {
    let mut nodes = Vec::new();
    for _ in 0..6 {
        let bus = free_port()?;
        nodes.push(plain(&format!(
            "cluster-enabled yes\ncluster-port {bus}\ncluster-node-timeout 2000\n\
             repl-diskless-sync-delay 0\n"
        ))?);
    }
    let mut create = Command::new(installed("redis-cli", "redis-tools")?);
    create
        .args(["--cluster", "create"])
        .args(nodes.iter().map(Server::address));
    create.args(["--cluster-replicas", "1", "--cluster-yes"]);
    run(
        &mut create,
        "join the nodes of Redis",
        "install redis-tools",
    )?;
    until("every node of Redis knows all others", || {
        let mut ports = nodes.iter().map(Server::port);
        ports.all(|port| hears(port, b"CLUSTER INFO\r\nQUIT\r\n", b"cluster_state:ok"))
    })?;
    // A master that is killed before its replica has a copy is never replaced.
    until_copied(&nodes[3..])?;
    Ok(Cluster::new(
        format!("redis+cluster://{}", addresses(&nodes)),
        nodes,
    ))
}

/// A master, two replicas, and then three sentinels, whose addresses the URL has. A master that is killed is
/// replaced within three seconds.
///
/// # Errors
/// As [`start`].
pub fn sentinel() -> Result<Cluster> {
    let mut nodes = vec![plain("")?];
    let master = nodes[0].port();
    for _ in 0..2 {
        let settings = format!("replicaof 127.0.0.1 {master}\nrepl-diskless-sync-delay 0\n");
        nodes.push(plain(&settings)?);
    }
    until_copied(&nodes[1..])?;
    for _ in 0..3 {
        nodes.push(plain(&format!(
            "sentinel monitor {MASTER} 127.0.0.1 {master} 2\n\
             sentinel down-after-milliseconds {MASTER} 1000\n\
             sentinel failover-timeout {MASTER} 5000\n"
        ))?);
    }
    until("every sentinel knows all others", || {
        let mut ports = nodes[3..].iter().map(Server::port);
        ports.all(|port| hears(port, b"INFO sentinel\r\nQUIT\r\n", b"slaves=2,sentinels=3"))
    })?;
    let url = format!("redis+sentinel://{}/{MASTER}", addresses(&nodes[3..]));
    Ok(Cluster::new(url, nodes))
}

fn until_copied(replicas: &[Server]) -> Result<()> {
    until("every replica of Redis has a copy", || {
        let mut ports = replicas.iter().map(Server::port);
        ports.all(|port| {
            hears(
                port,
                b"INFO replication\r\nQUIT\r\n",
                b"master_link_status:up",
            )
        })
    })
}

/// A server without users.
fn plain(settings: &str) -> Result<Server> {
    let mut server = Server::empty("redis", PING)?;
    let program = installed("redis-server", PACKAGE)?;
    server.spawn(command(program, &server, settings)?)?;
    Ok(server)
}

/// Settings go into a file, where Redis itself notes changes of the roles.
fn command(program: PathBuf, server: &Server, settings: &str) -> Result<Command> {
    let common = format!("bind 127.0.0.1\nport {}\n", server.port());
    let is_sentinel = settings.starts_with("sentinel");
    // By default, Redis responds before it writes while an earlier fsync is running. `kill -9`
    // would then lose acknowledged data.
    let storage = if is_sentinel {
        ""
    } else {
        // Without `always` it answers up to two seconds before it writes.
        "appendonly yes\nappendfsync always\nsave \"\"\n"
    };
    let file = server.folder().join("redis.conf");
    std::fs::write(file, format!("{common}{storage}{settings}"))?;
    let mut command = Command::new(program);
    command.arg("redis.conf");
    if is_sentinel {
        command.arg("--sentinel");
    }
    Ok(command)
}

/// Patterns that together match every key but one: Redis can only allow. A key differs from `name` in some
/// letter, or ends before it, or goes on after it.
pub fn all_keys_but(name: &str) -> String {
    let mut patterns = vec![format!("~{name}?*")];
    for (at, letter) in name.char_indices() {
        patterns.push(format!("~{}[^{letter}]*", &name[..at]));
        patterns.push(format!("~{}", &name[..at]));
    }
    patterns.join(" ")
}
