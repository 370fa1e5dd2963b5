//! `outbox relay` as a process of its own, with default settings.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use outbox_tests::servers::{Server, kafka};

use crate::probe::memory_mib;
use crate::rig::{Rig, outbox};

/// The longest wait for the cursor to move.
const STALL_MAX: Duration = Duration::from_secs(60);

/// A running relay. It is killed when this is dropped.
pub struct RelayProcess {
    server: Server,
    binary: PathBuf,
    destination: String,
}

impl RelayProcess {
    /// Starts a relay of `binary` that sends every topic to `broker`.
    pub fn start(binary: &Path, rig: &Rig, destination: &str, broker: &str) -> Result<Self> {
        Self::spawn(binary, &rig.url, &[destination.to_owned()], broker)
    }

    /// Starts a relay for the store at `url`. Each of `destinations` sends every topic to `broker`.
    pub fn start_on(url: &str, destinations: &[String], broker: &str) -> Result<Self> {
        Self::spawn(&outbox()?, url, destinations, broker)
    }

    fn spawn(binary: &Path, url: &str, destinations: &[String], broker: &str) -> Result<Self> {
        // The relay does not listen, so the greeting is unused.
        let server = Server::empty("relay", kafka::GREETING)?;
        let mut config = format!("[store]\nurl = \"{url}\"\n");
        for name in destinations {
            config += &format!(
                "[[destination]]\nname = \"{name}\"\ntopics = [\"*\"]\nbroker = \"{broker}\"\n\
                 start = \"beginning\"\n"
            );
        }
        std::fs::write(server.folder().join("outbox.toml"), config)?;
        let destination = destinations.first().context("no destination")?.clone();
        let mut relay = Self {
            server,
            binary: binary.to_owned(),
            destination,
        };
        relay.launch()?;
        Ok(relay)
    }

    /// Starts it again after [`Self::stop`].
    pub fn launch(&mut self) -> Result<()> {
        let mut command = Command::new(&self.binary);
        command.arg("relay");
        self.server.launch(command)
    }

    /// Stops it gracefully.
    pub fn stop(&mut self) -> Result<()> {
        let stopped = tokio::task::block_in_place(|| self.server.stop())?;
        ensure!(stopped, "the relay failed:\n{}", self.log_tail());
        Ok(())
    }

    /// Returns the first destination's settled cursor.
    pub async fn cursor(&self, rig: &Rig) -> Result<i64> {
        let sql = "select coalesce(max(cursor), 0) from outbox.progress where destination = $1";
        let query = sqlx::query_scalar(sql).bind(&self.destination);
        Ok(query.fetch_one(&rig.pool).await?)
    }

    /// Waits until the cursor has reached `seq`, and returns it.
    pub async fn wait_for(&self, rig: &Rig, seq: i64) -> Result<i64> {
        let (mut known, mut moved) = (0, Instant::now());
        loop {
            let cursor = self.cursor(rig).await?;
            if cursor >= seq {
                return Ok(cursor);
            }
            if cursor > known {
                (known, moved) = (cursor, Instant::now());
            }
            let is_moving = moved.elapsed() < STALL_MAX;
            ensure!(is_moving, "stalled at {cursor}:\n{}", self.log_tail());
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
    }

    /// Returns its process id.
    pub fn pid(&self) -> Result<u32> {
        let pid = self.server.pid();
        pid.with_context(|| format!("the relay has exited:\n{}", self.log_tail()))
    }

    /// Returns its peak resident memory.
    pub fn peak_mib(&self) -> Result<f64> {
        let peak = self.server.pid().and_then(|pid| memory_mib(pid, "VmHWM"));
        peak.with_context(|| format!("the relay has exited:\n{}", self.log_tail()))
    }

    /// Returns the end of its log output.
    pub fn log_tail(&self) -> String {
        self.server.log_tail()
    }
}
