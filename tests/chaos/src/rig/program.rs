//! A program under test: started, paused, killed and started again.

use std::fs::File;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::limits::STOPS_WITHIN;

/// Exit statuses for a temporary condition: a server is unavailable, or an operator must act. The
/// supervisor restarts the program. If that never helps, messages show up as missing.
const NOT_NOW: [i32; 2] = [5, 7];

/// One program with its arguments, and while it runs its process. It dies with its owner.
#[derive(Debug)]
pub struct Program {
    /// Its log is `NAME.log` in the folder.
    pub name: String,
    /// What to run.
    pub path: PathBuf,
    /// Its arguments.
    pub arguments: Vec<String>,
    /// Where it runs.
    pub folder: PathBuf,
    /// The process.
    pub child: Option<Child>,
}

impl Program {
    /// Starts it, and appends its output to its log file.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start(&mut self) -> Result<()> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.folder.join(format!("{}.log", self.name)))
            .context("failed to open a program's log")?;
        let mut command = Command::new(&self.path);
        for (name, _) in std::env::vars_os() {
            let name_text = name.to_string_lossy();
            if name_text.starts_with("OUTBOX_") || name_text.starts_with("RUST_") {
                command.env_remove(name);
            }
        }
        let child = command
            .args(&self.arguments)
            .current_dir(&self.folder)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            // Keeps Ctrl-C from reaching the children, which this process stops itself.
            .process_group(0)
            .kill_on_drop(true)
            .spawn();
        let child = child.with_context(|| format!("failed to run {}", self.path.display()))?;
        self.child = Some(child);
        Ok(())
    }

    /// `kill -9`, and waits until it is gone.
    ///
    /// # Errors
    /// The process cannot be signalled.
    pub async fn kill(&mut self) -> Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill().await.context("failed to kill a program")?;
        }
        Ok(())
    }

    /// Asks it to stop. `false` when it had to be killed.
    ///
    /// # Errors
    /// The process cannot be signalled.
    pub async fn stop(&mut self) -> Result<bool> {
        self.signal(Signal::TERM)?;
        let Some(child) = &mut self.child else {
            return Ok(true);
        };
        let stopped = timeout(STOPS_WITHIN, child.wait()).await.is_ok();
        self.kill().await?;
        Ok(stopped)
    }

    /// Sends a signal, if it runs.
    ///
    /// # Errors
    /// The process cannot be signalled.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let id = self.child.as_ref().and_then(Child::id);
        let Some(id) = id.and_then(|id| Pid::from_raw(id.cast_signed())) else {
            return Ok(());
        };
        kill_process(id, signal).with_context(|| format!("failed to signal {}", self.name))
    }

    /// Restarts it if it has exited. Returns how it exited, unless that was for a temporary
    /// condition.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn supervise(&mut self) -> Result<Option<String>> {
        let ended = self.child.as_mut().map(Child::try_wait).transpose()?;
        let Some(status) = ended.flatten() else {
            return Ok(None);
        };
        self.start()?;
        if status.code().is_some_and(|code| NOT_NOW.contains(&code)) {
            return Ok(None);
        }
        Ok(Some(format!(
            "{} ended by itself: {}",
            self.name,
            how(status)
        )))
    }
}

fn how(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit status {code}"),
        (_, Some(signal)) => format!("signal {signal}"),
        _ => status.to_string(),
    }
}
