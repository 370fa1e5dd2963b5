//! PostgreSQL servers for the tests.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::cargo::{Built, root};

/// Program of the tests package that runs a command with a server at hand.
const WITH_POSTGRES: &str = "with_postgres";
/// Tells how the server is found, and then keeps it until its own input ends.
const TELL_AND_WAIT: &str = "env | grep ^OUTBOX_TEST_POSTGRES_ && echo && exec cat";

/// A server that runs until this is dropped, or its owner dies.
#[derive(Debug)]
pub struct Postgres {
    holder: Child,
    variables: Vec<(String, String)>,
}

impl Postgres {
    /// The machine's own version, or another one (`"17"`, `"newest"`).
    ///
    /// # Errors
    /// When the server does not start.
    pub fn start(built: &Built, major: Option<&str>) -> Result<Self> {
        let mut command = Command::new(built.program(WITH_POSTGRES)?);
        if let Some(major) = major {
            command.args(["--major", major]);
        }
        let mut holder = command
            .args(["sh", "-c", TELL_AND_WAIT])
            .env("OUTBOX_TEST_POSTGRES_IN_MEMORY", "1")
            .current_dir(root())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("failed to run with_postgres")?;
        let said = holder.stdout.take().context("it has no output")?;
        let mut variables = Vec::new();
        for line in BufReader::new(said).lines() {
            let line = line?;
            let Some((name, value)) = line.split_once('=') else {
                return Ok(Self { holder, variables });
            };
            variables.push((name.to_owned(), value.to_owned()));
        }
        bail!("failed to start PostgreSQL ({})", holder.wait()?)
    }

    /// Has `command` use this server.
    pub fn serve(&self, command: &mut Command) {
        command.envs(self.variables.iter().cloned());
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        // It stops the server first. What fails here has been said by itself.
        let _ = self.holder.wait();
    }
}
