//! Programs under test must not outlive us, even when we are killed. A small shell holds the
//! reading end of a pipe whose writing end only we hold; when we are gone it kills every process
//! that runs in our directory.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};

/// Where there is no `/proc` nothing is found, and only an orderly end cleans up.
const REAPER: &str = r#"
trap '' INT TERM HUP
while read -r line; do :; done
for process in /proc/[0-9]*; do
  case "$(readlink "$process/cwd")" in
    "$1"/*) kill -KILL "${process#/proc/}" ;;
  esac
done
"#;

/// The shell, which waits.
#[derive(Debug)]
pub struct Reaper(Child);

impl Reaper {
    /// Kills the processes that run below `folder` once this is dropped or this process has gone.
    ///
    /// # Errors
    /// When the shell cannot be started.
    pub fn of(folder: &Path) -> Result<Self> {
        let folder = folder.canonicalize()?;
        let shell = Command::new("sh")
            .args(["-c", REAPER, "reaper"])
            .arg(folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn();
        Ok(Self(
            shell.context("failed to start the shell that cleans up")?,
        ))
    }
}

impl Drop for Reaper {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let _ = self.0.wait();
    }
}
