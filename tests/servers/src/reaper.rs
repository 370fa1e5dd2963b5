//! Ends a server when its owner is gone, even after `kill -9` or when no destructor runs.
//!
//! A small shell reads from a pipe that only the owner can write to. When the pipe closes, the shell
//! ends the server's process group and removes its directory.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};

/// `$1` is the directory. The last line of input is the process group to end, or empty.
///
/// SIGQUIT is PostgreSQL's immediate shutdown, which also ends its backends and frees its shared
/// memory. They have process groups of their own.
const SCRIPT: &str = r#"
trap '' INT TERM HUP
while read -r line; do group=$line; done
if [ -n "$group" ]; then
  kill -s "$2" -- "-$group"
  kill -s CONT -- "-$group"
  ticks=0
  while [ $((ticks += 1)) -le 20 ] && kill -s 0 -- "-$group"; do sleep 0.1; done
  kill -s KILL -- "-$group"
fi
rm -rf "$1"
"#;

/// Watches one server at a time. Dropping it has the same effect as the owner's death.
#[derive(Debug)]
pub struct Reaper(Child);

impl Reaper {
    /// Starts the shell. It sends `signal`, such as `"QUIT"`, and SIGKILL at most 2 s later.
    ///
    /// # Errors
    /// When the shell cannot be started.
    pub fn new(directory: &Path, signal: &str) -> Result<Self> {
        crate::usage::server(directory)?;
        let shell = Command::new("sh")
            .args(["-c", SCRIPT, "reaper"])
            .arg(directory)
            .arg(signal)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn();
        let shell = shell.context("failed to start the shell that cleans up after a test server");
        shell.map(Self)
    }

    /// Starts a server in a new process group, and watches that group.
    ///
    /// # Errors
    /// When the server cannot be started.
    pub fn spawn(&mut self, command: &mut Command) -> std::io::Result<Child> {
        let child = command.process_group(0).spawn()?;
        self.write(&child.id().to_string())?;
        Ok(child)
    }

    /// Stops watching. Call it after waiting for the server, because its ID may then be reused.
    ///
    /// # Errors
    /// When the shell was killed.
    pub fn release(&mut self) -> std::io::Result<()> {
        self.write("")
    }

    fn write(&mut self, line: &str) -> std::io::Result<()> {
        let input = self.0.stdin.as_mut().expect("it is open until the drop");
        input.write_all(format!("{line}\n").as_bytes())
    }
}

impl Drop for Reaper {
    fn drop(&mut self) {
        // `wait` closes the shell's input first.
        let _ = self.0.wait();
    }
}
