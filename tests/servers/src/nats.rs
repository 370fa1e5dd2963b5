//! NATS with JetStream, built from its published sources: one server, or three.

use std::process::Command;

use anyhow::{Context, Result};

use crate::cluster::addresses;
use crate::downloads::{go, keep, run};
use crate::net::{Greeting, free_port, hears, until};
use crate::{Cluster, FORBIDDEN, LIMITED, PASSWORD, Server, USER, versions};

/// The server speaks first, and only after its streams are open.
const GREETING: Greeting = Greeting {
    say: b"",
    hear: b"\"jetstream\":true",
};

/// Nodes of a cluster, and copies of each of its streams.
const NODES: usize = 3;

/// One server.
///
/// # Errors
/// When it cannot be installed or does not start. The error has the end of its log.
pub fn start() -> Result<Server> {
    start_with("")
}

/// Starts a server with `settings` in the syntax of `nats.conf`, which override the defaults.
///
/// # Errors
/// As [`start`].
pub fn start_with(settings: &str) -> Result<Server> {
    let mut server = prepare(settings)?;
    server.spawn(command()?)?;
    Ok(server)
}

/// Like [`start_with`], but compiled with optimization, as a release is. For benchmarks.
///
/// # Errors
/// As [`start`].
pub fn start_optimized(settings: &str) -> Result<Server> {
    let mut server = prepare(settings)?;
    // The last flag that matches a package applies.
    server.spawn(built("nats-optimized", &["-gcflags=all=-dwarf=false"])?)?;
    Ok(server)
}

/// Gives a running server from [`start_with`] other settings; connections stay open.
///
/// # Errors
/// When it does not take them.
pub fn reload(server: &Server, settings: &str) -> Result<()> {
    configure(server, settings)?;
    server.reload("Reloaded server configuration")
}

/// Three servers that take streams with three replicas. A leader that is killed is replaced within eight
/// seconds.
///
/// # Errors
/// As [`start`].
pub fn cluster() -> Result<Cluster> {
    let ports = (0..NODES)
        .map(|_| free_port())
        .collect::<Result<Vec<u16>>>()?;
    let routes: Vec<String> = ports
        .iter()
        .map(|port| format!("\"nats://127.0.0.1:{port}\""))
        .collect();
    let routes = routes.join(", ");
    let nodes = ports.iter().map(|port| {
        prepare(&format!(
            "cluster {{ name: test, listen: \"127.0.0.1:{port}\", routes: [{routes}] }}\n"
        ))
    });
    let mut nodes = nodes.collect::<Result<Vec<Server>>>()?;
    for node in &mut nodes {
        node.launch(command()?)?;
    }
    for node in &mut nodes {
        node.wait_until_ready()?;
    }
    let port = nodes[0].port();
    let stream = "{\"name\":\"ready\",\"subjects\":[\"ready\"],\"num_replicas\":3}";
    until("NATS takes a stream with three replicas", || {
        requests(
            port,
            "$JS.API.STREAM.CREATE.ready",
            stream,
            "\"did_create\":true",
        )
    })?;
    until("NATS drops that stream", || {
        requests(port, "$JS.API.STREAM.DELETE.ready", "", "\"success\":true")
    })?;
    let url = format!("nats://{USER}:{PASSWORD}@{}", addresses(&nodes));
    Ok(Cluster::new(url, nodes))
}

/// Publishes one request as a client does, and waits for its answer.
fn requests(port: u16, subject: &str, body: &str, expected: &str) -> bool {
    let length = body.len();
    let say = format!(
        "CONNECT {{\"user\":\"{USER}\",\"pass\":\"{PASSWORD}\",\"verbose\":false}}\r\n\
         SUB answer 1\r\nPUB {subject} answer {length}\r\n{body}\r\n"
    );
    hears(port, say.as_bytes(), expected.as_bytes())
}

fn prepare(settings: &str) -> Result<Server> {
    let mut server = Server::empty("nats", GREETING)?;
    let address = server.address();
    configure(&server, settings)?;
    server.url = format!("nats://{USER}:{PASSWORD}@{address}");
    server.limited_url = Some(format!("nats://{LIMITED}:{PASSWORD}@{address}"));
    Ok(server)
}

fn configure(server: &Server, settings: &str) -> Result<()> {
    let lines = format!(
        "server_name: n{}\n\
         listen: \"{}\"\n\
         jetstream {{ store_dir: data, max_mem: 64M, max_file: 1G }}\n\
         authorization {{ users: [\n\
           {{ user: {USER}, password: {PASSWORD} }}\n\
           {{ user: {LIMITED}, password: {PASSWORD}, permissions: {{ publish: {{ deny: {FORBIDDEN} }} }} }}\n\
         ] }}\n\
         {settings}",
        server.port(),
        server.address()
    );
    Ok(std::fs::write(server.folder().join("nats.conf"), lines)?)
}

fn command() -> Result<Command> {
    built("nats", &[])
}

/// Returns the server's command. It is built once into the directory `name`, with `flags` for Go.
fn built(name: &str, flags: &[&str]) -> Result<Command> {
    let folder = keep(name, versions::NATS, |folder| {
        let mut go = go("install")?;
        go.args(flags).arg(versions::NATS).env("GOBIN", folder);
        run(&mut go, "build the NATS server", "install Go 1.27 or newer")
    });
    let mut command = Command::new(folder.context("NATS cannot be had")?.join("nats-server"));
    command.args(["-c", "nats.conf"]);
    Ok(command)
}
