//! Alerts to a command.

use std::error::Error;
use std::ffi::OsStr;
use std::process::Stdio;

use async_trait::async_trait;
use outbox_core::{Alert, AlertOrigin, AlertSink};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

/// The variables that a command inherits. The relay's others may hold the passwords of its store
/// and brokers.
const VARIABLES: [&str; 9] = [
    "PATH",
    "HOME",
    "USER",
    "LANG",
    "LC_ALL",
    "TZ",
    "TMPDIR",
    "HTTPS_PROXY",
    "NO_PROXY",
];

/// Runs a command for each alert, with the alert as one JSON object on its standard input.
///
/// It runs without a shell. When the sink's timeout expires, it is killed together with its child
/// processes. Its output is dropped, and a status other than 0 is logged as a failure. It inherits
/// `PATH`, `HOME` and a few more variables, and those named by [`CommandSink::pass_env`].
#[derive(Clone, Debug)]
pub struct CommandSink {
    program: String,
    arguments: Vec<String>,
    /// Names of the variables that the command inherits; a final `*` matches any suffix.
    variables: Vec<String>,
}

/// Why a command did not accept an alert.
#[derive(Debug, thiserror::Error)]
enum CommandError {
    #[error("start {program:?}: {source}")]
    Start {
        program: String,
        source: std::io::Error,
    },
    #[error("run {program:?}: it exited with {status}")]
    Status {
        program: String,
        status: std::process::ExitStatus,
    },
}

impl CommandSink {
    /// A sink that runs `program` with `arguments`.
    pub fn new(
        program: impl Into<String>,
        arguments: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        Self {
            program: program.into(),
            arguments: arguments.into_iter().map(Into::into).collect(),
            variables: VARIABLES.map(str::to_owned).into(),
        }
    }

    /// Also passes these variables of the relay's environment to the command. A name that ends
    /// with `*` matches by prefix, so `"*"` passes everything, the relay's secrets included.
    #[must_use]
    pub fn pass_env(mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.variables.extend(names.into_iter().map(Into::into));
        self
    }

    fn passes(&self, name: &OsStr) -> bool {
        let name = name.as_encoded_bytes();
        let matches = |pattern: &String| match pattern.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix.as_bytes()),
            None => name == pattern.as_bytes(),
        };
        self.variables.iter().any(matches)
    }
}

/// Kills an unfinished command and its process group when dropped. A script that hangs is usually
/// waiting for a child process.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // A finished command has no ID. The processes that it left running are meant to continue.
        let id = self.0.id().and_then(|id| id.try_into().ok());
        if let Some(group) = id.and_then(Pid::from_raw) {
            // This fails only if the whole group now runs as another user.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

#[async_trait]
impl AlertSink for CommandSink {
    fn name(&self) -> &str {
        "command"
    }

    /// Dropping the future kills the command.
    async fn send(&self, alert: &Alert) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.send_from(&AlertOrigin::default(), alert).await
    }

    async fn send_for_store(
        &self,
        store: &str,
        alert: &Alert,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let origin = AlertOrigin::new(Some(store), None);
        self.send_from(&origin, alert).await
    }

    async fn send_from(
        &self,
        origin: &AlertOrigin,
        alert: &Alert,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let mut json = super::to_json(alert, origin)?;
        json.push(b'\n');
        let program = self.program.clone();
        let child = Command::new(&self.program)
            .args(&self.arguments)
            .env_clear()
            .envs(std::env::vars_os().filter(|(name, _)| self.passes(name)))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .map_err(|source| CommandError::Start { program, source })?;
        let mut running = Running(child);
        if let Some(mut stdin) = running.0.stdin.take() {
            // A command that does not read its input closes the pipe: its status decides.
            let _ = stdin.write_all(&json).await;
        }
        let status = running.0.wait().await?;
        match status.success() {
            true => Ok(()),
            false => Err(CommandError::Status {
                program: self.program.clone(),
                status,
            }
            .into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use outbox_core::{AlertKind, AlertState};
    use std::fs::File;
    use std::io::Read;
    use std::time::Duration;

    fn alert() -> Alert {
        Alert {
            kind: AlertKind::Lag,
            state: AlertState::Firing,
            destination: None,
            text: "slow".to_owned(),
            count: 1,
            at: chrono::DateTime::UNIX_EPOCH,
        }
    }

    fn shell(script: &str) -> CommandSink {
        CommandSink::new("sh", ["-c", script])
    }

    #[tokio::test]
    async fn the_command_reads_the_alert_as_json() {
        let sink = shell(r#"grep -q '"kind":"lag"'"#);
        sink.send(&alert()).await.expect("found");
    }

    #[tokio::test]
    async fn the_command_has_a_path_and_nothing_that_was_not_meant_for_it() {
        // Cargo sets this one for tests, as a service manager sets a relay's.
        assert!(std::env::var_os("CARGO_MANIFEST_DIR").is_some());
        let sink = shell(r#"test -n "$PATH" && test -z "$CARGO_MANIFEST_DIR""#);
        sink.send(&alert()).await.expect("a clean environment");
    }

    #[tokio::test]
    async fn variables_are_passed_by_name_or_prefix() {
        for (name, passed) in [
            ("CARGO_MANIFEST_DIR", true),
            ("CARGO_MANIFEST_*", true),
            ("*", true),
            ("CARGO_MANIFEST", false),
        ] {
            let sink = shell(r#"test -n "$CARGO_MANIFEST_DIR""#).pass_env([name]);
            assert_eq!(sink.send(&alert()).await.is_ok(), passed, "{name}");
        }
    }

    #[tokio::test]
    async fn a_status_other_than_zero_is_a_failure() {
        let error = shell("exit 3").send(&alert()).await.expect_err("status 3");
        assert!(error.to_string().contains("exit status: 3"), "{error}");
        let none = CommandSink::new("/nonexistent/alert", [""; 0]);
        let error = none.send(&alert()).await.expect_err("no such program");
        assert!(error.to_string().contains("/nonexistent/alert"), "{error}");
    }

    #[tokio::test]
    async fn a_command_that_hangs_is_given_up() {
        let sink = shell("exec sleep 600");
        let hung = tokio::time::timeout(Duration::from_millis(100), sink.send(&alert())).await;
        assert!(hung.is_err());
    }

    #[tokio::test]
    async fn what_a_script_that_hangs_has_started_goes_with_it() {
        let name = format!("outbox-alert-{}", uuid::Uuid::now_v7());
        let pipe = std::env::temp_dir().join(name);
        let made = std::process::Command::new("mkfifo").arg(&pipe).status();
        assert!(made.expect("mkfifo runs").success());
        let path = pipe.display().to_string();
        let script = r#"sleep 60 > "$0"; true"#;
        let (sink, alert) = (CommandSink::new("sh", ["-c", script, &path]), alert());
        // The FIFO opens when the script's child has its other end, and ends when no process has
        // that.
        let opened = tokio::task::spawn_blocking(|| File::open(path));
        let mut child = tokio::select! {
            _ = sink.send(&alert) => panic!("it hangs"),
            opened = opened => opened.expect("no panic").expect("opened"),
        };
        std::fs::remove_file(pipe).expect("removed");
        let ended = tokio::task::spawn_blocking(move || child.read_to_end(&mut Vec::new()));
        let ended = tokio::time::timeout(Duration::from_secs(30), ended).await;
        ended.expect("killed").expect("no panic").expect("read");
    }
}
