//! The Pub/Sub fake of Google's client libraries, with the limits and errors of the real service
//! added. A restart loses its data.
//!
//! Every call is allowed, unless [`forbid`] or [`accept_tokens`] restricts it.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::process::Command;

use anyhow::{Context, Result};

use crate::Server;
use crate::downloads::{go, keep, run};
use crate::net::GRPC;

pub use crate::rights::forbid;

/// The program, and its dependencies' versions.
const SOURCES: [(&str, &str); 2] = [
    ("main.go", include_str!("../go/main.go")),
    ("go.mod", include_str!("../go/go.mod")),
];

/// One server; clients take its address as `PUBSUB_EMULATOR_HOST`.
///
/// # Errors
/// When it cannot be installed or does not start. The error has the end of its log.
pub fn start() -> Result<Server> {
    let recipe = SOURCES.map(|(_, source)| source).concat();
    let folder = keep("pubsub", &recipe, |folder| {
        for (file, source) in SOURCES {
            std::fs::write(folder.join(file), source)?;
        }
        let mut go = go("build")?;
        go.args(["-mod=mod", "-o", "server", "."])
            .current_dir(folder);
        run(
            &mut go,
            "build the Pub/Sub server",
            "install Go 1.27 or newer",
        )
    })?;
    let mut server = Server::empty("pubsub", GRPC)?;
    let address = server.address();
    server.url = format!("pubsub://shop?endpoint=http://{address}");
    let mut command = Command::new(folder.join("server"));
    command.arg(address);
    server.spawn(command)?;
    Ok(server)
}

/// Makes the server reject calls without one of these tokens.
///
/// # Errors
/// When the server's folder cannot be written.
pub fn accept_tokens(server: &Server, tokens: &[&str]) -> Result<()> {
    Ok(std::fs::write(
        server.folder().join("tokens"),
        tokens.join("\n"),
    )?)
}

/// Runs a command in the server, without a client. `topic TOPIC` and `subscription NAME TOPIC`
/// create one, and `messages TOPIC` returns all published messages as JSON. Names are fully
/// qualified, as in `projects/shop/topics/orders`.
///
/// # Errors
/// When it does not run.
pub fn ask(server: &Server, command: &str) -> Result<String> {
    let socket = server.folder().join("control");
    let mut server = UnixStream::connect(socket).context("the Pub/Sub server does not run")?;
    writeln!(server, "{command}")?;
    let mut answer = String::new();
    server.read_to_string(&mut answer)?;
    Ok(answer)
}
