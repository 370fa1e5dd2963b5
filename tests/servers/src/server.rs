//! A server as a child process in a temporary folder, on a port of its own on loopback.
//!
//! A [`Reaper`] ends it when its owner is gone.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::fs::statvfs;
use rustix::io::retry_on_intr;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, kill_process, kill_process_group, waitid,
};
use tempfile::TempDir;

use crate::Reaper;
use crate::net::{Greeting, LOOK_EVERY, free_port, listens, until};

/// Longest start on a busy machine.
const STARTED_WITHIN: Duration = Duration::from_secs(300);

/// How long a server may take to stop after SIGTERM.
const STOPPED_WITHIN: Duration = Duration::from_secs(30);

/// Some servers reject messages on a disk that is 90 % full. From this usage on, their directories
/// are in memory.
const DISK_IS_FULL: f64 = 0.8;

/// Enough for an assertion and its stack trace.
const CRASH_LOG_BYTES: usize = 16_384;

/// One server: its folder, its address and, while it runs, its process. Killed, and its folder
/// removed, when this is dropped or its owner dies.
#[derive(Debug)]
pub struct Server {
    name: &'static str,
    port: u16,
    second_port: Option<u16>,
    greeting: Greeting,
    pub(crate) url: String,
    pub(crate) limited_url: Option<String>,
    command: Option<Command>,
    child: Option<Child>,
    reaper: Reaper,
    folder: TempDir,
}

impl Server {
    /// A folder and a port, nothing started yet. `name` is for messages and the URL; the server is
    /// ready when it answers the `greeting`.
    ///
    /// # Errors
    /// When the folder cannot be made.
    pub fn empty(name: &'static str, greeting: Greeting) -> Result<Self> {
        let folder = tempfile::Builder::new()
            .prefix(&format!("outbox-{name}-"))
            .tempdir_in(folders()?)
            .context("failed to create a folder for a test server")?;
        let reaper = Reaper::new(folder.path(), "KILL")?;
        let port = free_port()?;
        Ok(Self {
            name,
            port,
            second_port: None,
            greeting,
            url: format!("{name}://127.0.0.1:{port}"),
            limited_url: None,
            command: None,
            child: None,
            reaper,
            folder,
        })
    }

    /// The server's working folder.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The port on loopback; the same for as long as this lives.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// `127.0.0.1:port`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Returns the URL of a user with every permission.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the URL of a user who may not write to [`FORBIDDEN`](crate::FORBIDDEN).
    ///
    /// # Panics
    /// When this kind of server has no such user; its module says so.
    pub fn limited_url(&self) -> &str {
        let Some(url) = &self.limited_url else {
            panic!("{} has no user with fewer rights", self.name)
        };
        url
    }

    /// Makes readiness also wait for a second port, which some servers open later.
    ///
    /// # Errors
    /// As [`Self::spawn`], when it runs already.
    pub fn listens_also_at(&mut self, port: u16) -> Result<()> {
        self.second_port = Some(port);
        match self.child {
            Some(_) => self.wait_until_ready(),
            None => Ok(()),
        }
    }

    /// Process id of the running server.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Starts the server and waits until it is ready.
    ///
    /// # Errors
    /// When it ends or does not answer in time: with the end of its log.
    pub fn spawn(&mut self, command: Command) -> Result<()> {
        self.launch(command)?;
        self.wait_until_ready()
    }

    /// Starts the server and does not wait for it.
    ///
    /// # Errors
    /// When it cannot be started, or runs already.
    pub fn launch(&mut self, mut command: Command) -> Result<()> {
        if self.child.is_some() {
            bail!("{} runs already: kill or stop it first", self.name);
        }
        let log = File::options().create(true).append(true).open(self.log())?;
        command
            .current_dir(self.folder.path())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        self.command = Some(command);
        self.launch_again()
    }

    fn launch_again(&mut self) -> Result<()> {
        let Some(command) = &mut self.command else {
            bail!("{} was never started", self.name);
        };
        let child = self
            .reaper
            .spawn(command)
            .with_context(|| format!("failed to start {} as {command:?}", self.name))?;
        self.child = Some(child);
        Ok(())
    }

    /// Waits for the answer to the greeting.
    ///
    /// # Errors
    /// As [`Self::spawn`].
    pub fn wait_until_ready(&mut self) -> Result<()> {
        let started = Instant::now();
        while !self.is_ready() {
            let ended = match &mut self.child {
                Some(child) => child.try_wait()?,
                None => bail!("{} does not run", self.name),
            };
            if let Some(status) = ended {
                self.kill()?;
                bail!("{} ended with {status}:\n{}", self.name, self.log_tail());
            }
            if started.elapsed() > STARTED_WITHIN {
                let log = self.log_tail();
                bail!(
                    "{} is not ready after {STARTED_WITHIN:?}:\n{log}",
                    self.name
                );
            }
            std::thread::sleep(LOOK_EVERY);
        }
        Ok(())
    }

    fn is_ready(&self) -> bool {
        self.greeting.is_answered_at(self.port) && self.second_port.is_none_or(listens)
    }

    /// `kill -9` for its process group; folder and port stay.
    ///
    /// # Errors
    /// When it cannot be waited for.
    pub fn kill(&mut self) -> Result<()> {
        if let Some(mut child) = self.child.take() {
            // The group is empty if the server has ended by itself and left no helper.
            let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
            child.wait()?;
            self.reaper.release()?;
        }
        Ok(())
    }

    /// Kills it if it runs, and starts it as before: same port, same data.
    ///
    /// # Errors
    /// As [`Self::spawn`].
    pub fn restart(&mut self) -> Result<()> {
        self.kill()?;
        self.launch_again()?;
        self.wait_until_ready()
    }

    /// Freezes it with SIGSTOP. Connections stay open, and get no response.
    ///
    /// # Errors
    /// When it does not run.
    pub fn pause(&self) -> Result<()> {
        let pid = self.signal(Signal::STOP)?;
        // On a busy machine, its threads can serve another request before they stop.
        let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        retry_on_intr(|| waitid(WaitId::Pid(pid), options))?;
        Ok(())
    }

    /// Resumes it after [`Self::pause`].
    ///
    /// # Errors
    /// When it does not run.
    pub fn resume(&self) -> Result<()> {
        self.signal(Signal::CONT).map(drop)
    }

    /// Sends SIGTERM, and returns whether it exited successfully in time.
    ///
    /// # Errors
    /// When it cannot be signalled or waited for.
    pub fn stop(&mut self) -> Result<bool> {
        if self.child.is_some() {
            self.signal(Signal::TERM)?;
        }
        let Some(child) = &mut self.child else {
            return Ok(true);
        };
        let asked = Instant::now();
        while child.try_wait()?.is_none() && asked.elapsed() <= STOPPED_WITHIN {
            std::thread::sleep(LOOK_EVERY);
        }
        let status = child.try_wait()?;
        self.kill()?;
        Ok(status.is_some_and(|status| status.success()))
    }

    /// Sends SIGHUP, and waits until the server logs that it has reloaded its settings.
    pub(crate) fn reload(&self, says: &str) -> Result<()> {
        let reloads = || self.read_log().matches(says).count();
        let before = reloads();
        self.signal(Signal::HUP)?;
        until("a server has read its settings again", || {
            reloads() > before
        })
    }

    fn signal(&self, signal: Signal) -> Result<Pid> {
        let child = self.child.as_ref();
        let child = child.with_context(|| format!("{} does not run", self.name))?;
        let pid = Pid::from_child(child);
        kill_process(pid, signal)
            .with_context(|| format!("failed to send {signal:?} to {}", self.name))?;
        Ok(pid)
    }

    fn log(&self) -> PathBuf {
        self.folder.path().join("server.log")
    }

    fn read_log(&self) -> String {
        let log = std::fs::read(self.log()).unwrap_or_default();
        String::from_utf8_lossy(&log).into_owned()
    }

    /// The last lines of the server's log, for an error message.
    pub fn log_tail(&self) -> String {
        let log = self.read_log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(30)..].join("\n")
    }
}

/// Where the servers' folders are.
fn folders() -> Result<PathBuf> {
    let disk = std::env::temp_dir().canonicalize()?;
    let memory = Path::new("/dev/shm");
    if share_used(&disk)? < DISK_IS_FULL || share_used(memory).unwrap_or(1.0) > 0.5 {
        return Ok(disk);
    }
    Ok(memory.to_owned())
}

/// Those servers leave out the blocks that are reserved for root.
fn share_used(folder: &Path) -> Result<f64> {
    let blocks = statvfs(folder)?;
    let used = blocks.f_blocks - blocks.f_bfree;
    Ok(used as f64 / (used + blocks.f_bavail).max(1) as f64)
}

impl Drop for Server {
    fn drop(&mut self) {
        // Its clients see only a lost connection, and its log is removed with the folder.
        if let Some(Ok(Some(status))) = self.child.as_mut().map(Child::try_wait) {
            let log = self.read_log();
            let end = &log[log.floor_char_boundary(log.len().saturating_sub(CRASH_LOG_BYTES))..];
            eprintln!("{} ended unexpectedly with {status}:\n{end}", self.name);
        }
        // A failure here leaves the rest to the reaper.
        let _ = self.kill();
    }
}
