//! A PostgreSQL server as a child process in a temporary folder.
//!
//! PostgreSQL refuses to run as root, so root starts it as the user `postgres` or `nobody`.
//! A [`Reaper`] ends the server when its owner is gone.

use std::fs::{DirBuilder, File};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail};
use outbox_test_servers::{Reaper, free_port};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::Binaries;

/// When set, servers keep their files in memory if there is room. The test runner sets it, because
/// tests kill processes and never the machine. Benchmarks and the chaos run use the disk.
const IN_MEMORY_VARIABLE: &str = "OUTBOX_TEST_POSTGRES_IN_MEMORY";
/// Free bytes that `/dev/shm` must have: several servers run at once, each with up to 1 GiB of WAL.
const IN_MEMORY_FREE_MIN: u64 = 6 << 30;

fn data_root() -> PathBuf {
    let memory = Path::new("/dev/shm");
    let free = rustix::fs::statvfs(memory).map_or(0, |blocks| blocks.f_bavail * blocks.f_frsize);
    match std::env::var_os(IN_MEMORY_VARIABLE).is_some() && free >= IN_MEMORY_FREE_MIN {
        true => memory.to_owned(),
        false => std::env::temp_dir(),
    }
}

/// How to stop a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// Checkpoint and exit, as an operator would.
    Fast,
    /// No checkpoint: it recovers from its WAL at the next start, but leaves nothing running.
    Immediate,
    /// `kill -9`.
    Kill,
}

/// One server: its folder, its port and, while it runs, its process.
#[derive(Debug)]
pub(super) struct Process {
    binaries: Binaries,
    settings: Vec<String>,
    pub(super) port: u16,
    child: Option<Child>,
    reaper: Reaper,
    folder: TempDir,
}

impl Process {
    /// An initialised data folder, not yet started.
    pub(super) fn initialise(binaries: Binaries, settings: Vec<String>) -> Result<Self> {
        let process = Self::empty(binaries, settings)?;
        let mut initdb = process.command("initdb");
        initdb
            .args(["--username=postgres", "--auth=trust", "--encoding=UTF8"])
            .args(["--locale=C", "--no-sync", "--pgdata"])
            .arg(process.data());
        run(&mut initdb)?;
        Ok(process)
    }

    /// A standby's data folder: a copy of this running server's files, taken between
    /// `pg_backup_start` and `pg_backup_stop`. (`pg_basebackup` does the same, but not every set
    /// of binaries brings it.)
    pub(super) fn standby(&self) -> Result<Self> {
        let mut settings = self.settings.clone();
        settings.push(format!(
            "primary_conninfo=host=127.0.0.1 port={} user=postgres",
            self.port
        ));
        let standby = Self::empty(self.binaries.clone(), settings)?;
        copy_folder(&self.data(), &standby.data(), &|path| {
            let below = path.strip_prefix(self.data()).unwrap_or(path);
            let parent = below.parent().unwrap_or(Path::new(""));
            path.is_file() && (parent.starts_with("pg_wal") || below.starts_with("postmaster.pid"))
        })?;
        Ok(standby)
    }

    /// Keeps a copy of the stopped server's files, in place of the last one.
    pub(super) fn keep_snapshot(&self) -> Result<()> {
        replace(&self.data(), &self.snapshot())
    }

    /// Puts the files of the last snapshot back, whatever was written since.
    pub(super) fn restore_snapshot(&self) -> Result<()> {
        replace(&self.snapshot(), &self.data())
    }

    /// Another server, not yet started, with the files of the last snapshot.
    pub(super) fn clone_snapshot(&self) -> Result<Self> {
        let clone = Self::empty(self.binaries.clone(), self.settings.clone())?;
        replace(&self.snapshot(), &clone.data())?;
        Ok(clone)
    }

    /// Writes a file into the data folder, owned by the server's user.
    pub(super) fn write(&self, name: &str, content: &str) -> Result<()> {
        let path = self.data().join(name);
        std::fs::write(&path, content)?;
        own(&path)
    }

    fn empty(binaries: Binaries, settings: Vec<String>) -> Result<Self> {
        let folder = tempfile::Builder::new()
            .prefix("outbox-postgres-")
            .tempdir_in(data_root().canonicalize()?)
            .context("failed to create a folder for a test server")?;
        own(folder.path())?;
        let reaper = Reaper::new(folder.path(), "QUIT")?;
        let port = free_port()?;
        Ok(Self {
            binaries,
            settings,
            port,
            child: None,
            reaper,
            folder,
        })
    }

    fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    fn snapshot(&self) -> PathBuf {
        self.folder.path().join("snapshot")
    }

    /// One of the server's programs, run as the user that may run it, in a process group of its
    /// own so that Ctrl-C at the terminal does not reach it before us.
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.binaries.program(program));
        command
            .current_dir(self.folder.path())
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("HOME", self.folder.path())
            .env("TZ", "UTC")
            .env("LC_ALL", "C")
            .stdin(Stdio::null())
            .process_group(0);
        if let Ok(Some(user)) = server_user() {
            command.uid(user.uid).gid(user.gid);
        }
        command
    }

    /// Starts the server; it accepts connections some tenths of a second later.
    pub(super) fn spawn(&mut self) -> Result<()> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log())
            .context("failed to open the test server's log")?;
        let mut command = self.command("postgres");
        command.arg("-D").arg(self.data());
        command.arg("-p").arg(self.port.to_string());
        for setting in &self.settings {
            command.arg("-c").arg(setting);
        }
        command.stdout(log.try_clone()?).stderr(log);
        let child = self.reaper.spawn(&mut command);
        self.child = Some(child.context("failed to start postgres")?);
        Ok(())
    }

    /// Whether the process ended by itself.
    pub(super) fn has_exited(&mut self) -> Result<bool> {
        let Some(child) = &mut self.child else {
            return Ok(true);
        };
        let has_exited = child.try_wait()?.is_some();
        if has_exited {
            self.reaper.release()?;
        }
        Ok(has_exited)
    }

    /// Stops the server and waits for its process to be gone.
    pub(super) fn stop(&mut self, how: Stop) -> Result<()> {
        let Some(mut child) = self.child.take() else {
            return Ok(());
        };
        if child.try_wait()?.is_none() {
            let signal = match how {
                Stop::Fast => Signal::INT,
                Stop::Immediate => Signal::QUIT,
                Stop::Kill => Signal::KILL,
            };
            kill_process(Pid::from_child(&child), signal)?;
        }
        child.wait().context("failed to wait for postgres")?;
        Ok(self.reaper.release()?)
    }

    /// Picks another port, after another process took ours between finding and using it.
    pub(super) fn change_port(&mut self) -> Result<()> {
        self.port = free_port()?;
        Ok(())
    }

    fn log(&self) -> PathBuf {
        self.folder.path().join("postgres.log")
    }

    /// The last lines of the server's log, for an error message.
    pub(super) fn log_tail(&self) -> String {
        let log = std::fs::read_to_string(self.log()).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(15)..].join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // A failure here leaves the rest to the reaper.
        let _ = self.stop(Stop::Immediate);
    }
}

pub(super) struct ServerUser {
    pub(super) uid: u32,
    pub(super) gid: u32,
}

/// The user the server runs as: `None` for our own, when we are not root.
pub(super) fn server_user() -> Result<Option<ServerUser>> {
    if !rustix::process::geteuid().is_root() {
        return Ok(None);
    }
    let users = std::fs::read_to_string("/etc/passwd").context("failed to read /etc/passwd")?;
    let find = |name: &str| {
        let fields: Vec<&str> = users
            .lines()
            .map(|line| line.split(':').collect::<Vec<_>>())
            .find(|fields| fields.first() == Some(&name))?;
        Some(ServerUser {
            uid: fields.get(2)?.parse().ok()?,
            gid: fields.get(3)?.parse().ok()?,
        })
    };
    match find("postgres").or_else(|| find("nobody")) {
        Some(user) => Ok(Some(user)),
        None => bail!("postgres refuses to run as root, and there is no user postgres or nobody"),
    }
}

/// Gives `path` to the user the server runs as.
fn own(path: &Path) -> Result<()> {
    if let Some(user) = server_user()? {
        chown(path, Some(user.uid), Some(user.gid))?;
    }
    Ok(())
}

/// Makes `to` a copy of `from`, a folder of a stopped server.
fn replace(from: &Path, to: &Path) -> Result<()> {
    if to.exists() {
        std::fs::remove_dir_all(to)?;
    }
    copy_folder(from, to, &|path| path.ends_with("postmaster.pid"))
}

/// Copies a running server's directory, except the files that `skip` names. Recovery does not need
/// a file that disappears during the copy.
fn copy_folder(from: &Path, to: &Path, skip: &dyn Fn(&Path) -> bool) -> Result<()> {
    DirBuilder::new().mode(0o700).create(to)?;
    own(to)?;
    for entry in std::fs::read_dir(from)? {
        let path = entry?.path();
        let target = to.join(path.file_name().unwrap_or_default());
        if skip(&path) {
            continue;
        }
        if path.is_dir() {
            copy_folder(&path, &target, skip)?;
            continue;
        }
        match std::fs::copy(&path, &target) {
            Ok(_) => own(&target)?,
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn run(command: &mut Command) -> Result<()> {
    let program = PathBuf::from(command.get_program());
    let output = command
        .output()
        .with_context(|| format!("failed to run {}", program.display()))?;
    if !output.status.success() {
        bail!(
            "{} failed: {}",
            program.display(),
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    Ok(())
}
