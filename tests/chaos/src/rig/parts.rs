//! The programs of a rig, with the arguments that a user would give them.

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use tokio::net::TcpStream;

use super::Program;
use crate::limits::{LEASE_TTL, POLL_INTERVAL, STARTS_WITHIN};

/// The programs under test.
#[derive(Clone, Debug)]
pub struct Programs {
    /// The `outbox` command.
    pub outbox: PathBuf,
    /// A consumer, called with [`crate::consume::Arguments`]: it adds a row to `applied_message`
    /// for each message that it applies.
    pub consumer: PathBuf,
    /// Arguments that precede those.
    pub consumer_first: Vec<String>,
}

impl Programs {
    /// Runs `outbox` with these arguments to its end.
    ///
    /// # Errors
    /// The command fails. The error includes its output.
    pub async fn outbox(&self, folder: &Path, arguments: &[&str]) -> Result<()> {
        let mut command = tokio::process::Command::new(&self.outbox);
        let ran = command.args(arguments).current_dir(folder).output().await;
        let ran = ran.with_context(|| format!("failed to run {}", self.outbox.display()))?;
        let said = String::from_utf8_lossy(&ran.stderr);
        ensure!(
            ran.status.success(),
            "outbox {}: {said}",
            arguments.join(" ")
        );
        Ok(())
    }

    pub(super) fn broker(&self, folder: &Path, n: usize, port: u16) -> Program {
        let arguments = format!("broker --data-dir log-{n} --listen 127.0.0.1:{port}");
        program(&format!("broker-{n}"), &self.outbox, folder, &arguments)
    }

    /// Sets no instance name, so that each start counts as a new relay.
    pub(super) fn relay(&self, folder: &Path, n: usize, port: u16) -> Program {
        let arguments = format!("relay --lease-ttl {LEASE_TTL} --listen 127.0.0.1:{port}");
        program(&format!("relay-{n}"), &self.outbox, folder, &arguments)
    }

    pub(super) fn consumer(&self, folder: &Path, n: usize, database: &str, port: u16) -> Program {
        let arguments = format!("{database} log://127.0.0.1:{port} shop.* billing {n}");
        let mut consumer = program(&format!("consumer-{n}"), &self.consumer, folder, &arguments);
        let first = self.consumer_first.clone();
        consumer.arguments.splice(0..0, first);
        consumer
    }
}

fn program(name: &str, path: &Path, folder: &Path, arguments: &str) -> Program {
    Program {
        name: name.to_owned(),
        path: path.to_owned(),
        arguments: arguments.split_whitespace().map(str::to_owned).collect(),
        folder: folder.to_owned(),
        child: None,
    }
}

/// Writes the configuration of relays in `folder`: `stores`, and a destination for each port in
/// `brokers`.
pub(super) fn write_config(folder: &Path, stores: &str, brokers: &[u16]) -> Result<()> {
    std::fs::create_dir_all(folder)?;
    let mut config = stores.to_owned();
    for (n, port) in brokers.iter().enumerate() {
        config += &format!(
            "[[destination]]\nname = \"chaos-{n}\"\ntopics = [\"shop.*\"]\n\
             broker = \"log://127.0.0.1:{port}\"\n"
        );
    }
    std::fs::write(folder.join("outbox.toml"), config).context("failed to write outbox.toml")
}

/// Returns the `outbox` binary under test: `named`, or the one beside this executable.
///
/// # Errors
/// When there is none.
pub fn outbox(named: Option<&Path>) -> Result<PathBuf> {
    let us = std::env::current_exe().context("failed to find ourselves")?;
    absolute(named.unwrap_or(&us.with_file_name("outbox")))
}

/// Returns a program's absolute path.
///
/// # Errors
/// When there is none.
pub fn absolute(path: &Path) -> Result<PathBuf> {
    let found = path.canonicalize();
    found.with_context(|| format!("there is no program {}", path.display()))
}

/// Waits until `port` accepts connections.
///
/// # Errors
/// The wait times out.
pub async fn listens(port: u16) -> Result<()> {
    let began = Instant::now();
    while TcpStream::connect(("127.0.0.1", port)).await.is_err() {
        if began.elapsed() > STARTS_WITHIN {
            bail!("nobody listens on port {port} within {STARTS_WITHIN:?}: see the logs");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
