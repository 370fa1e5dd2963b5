//! Finds and ends the processes that a run has started.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, wait};

/// Holds the supervisor's process ID, so that its child knows that it is the run.
const SUPERVISOR: &str = "OUTBOX_TEST_SUPERVISOR";
/// How long servers may take to end after the run. Their reapers need at most 2 s when idle.
const GRACE: Duration = Duration::from_secs(20);
/// Pause between two listings of the processes.
const POLL: Duration = Duration::from_millis(100);
/// Compiler caches that Cargo may start, and that are meant to outlive it.
const DAEMONS: [&str; 1] = ["sccache"];

/// A process that has not ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    id: i32,
    parent: i32,
    command: String,
}

impl Process {
    /// Parses a line of `ps`. Returns `None` for a zombie.
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split_whitespace();
        let (id, parent) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        (!words.next()?.starts_with('Z')).then(|| Self {
            id,
            parent,
            command: words.collect::<Vec<_>>().join(" "),
        })
    }

    /// Sends SIGKILL.
    pub fn kill(&self) {
        // It may have ended since it was listed.
        let _ = Pid::from_raw(self.id).map(|id| kill_process(id, Signal::KILL));
    }

    fn is_daemon(&self) -> bool {
        let program = self.command.split(' ').next().unwrap_or_default();
        DAEMONS.iter().any(|name| program.ends_with(name))
    }
}

impl std::fmt::Display for Process {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {:.200}", self.id, self.command)
    }
}

/// Returns the descendants of a process, at any depth.
///
/// # Errors
/// When `ps` fails.
pub fn descendants(of: Pid) -> Result<Vec<Process>> {
    let ps = Command::new("ps")
        .args(["-A", "-ww", "-o", "pid=,ppid=,stat=,args="])
        .stdout(std::process::Stdio::piped())
        .spawn()
        .context("failed to run ps. Hint: install it (Debian: procps)")?;
    let own = ps.id().cast_signed();
    let output = ps.wait_with_output()?;
    ensure!(output.status.success(), "ps ended with {}", output.status);
    let mut found = descendants_in(&String::from_utf8_lossy(&output.stdout), of.as_raw_pid());
    found.retain(|process| process.id != own);
    Ok(found)
}

fn descendants_in(listing: &str, of: i32) -> Vec<Process> {
    let all: Vec<_> = listing.lines().filter_map(Process::parse).collect();
    let (mut found, mut parents) = (Vec::new(), vec![of]);
    while let Some(parent) = parents.pop() {
        for child in all.iter().filter(|process| process.parent == parent) {
            parents.push(child.id);
            found.push(child.clone());
        }
    }
    found
}

/// Runs this program again as a child, and then reports and kills every process that it has left.
///
/// Returns the exit status, which is 1 if a process was left. Returns `None` in the child, and on
/// systems other than Linux, where a process cannot adopt orphans.
///
/// # Errors
/// When the child cannot be started, or the processes cannot be listed.
pub fn supervise_self() -> Result<Option<u8>> {
    if !cfg!(target_os = "linux") {
        return Ok(None);
    }
    let parent = Pid::as_raw(rustix::process::getppid()).to_string();
    if std::env::var(SUPERVISOR).is_ok_and(|id| id == parent) {
        // Users signal the process that they started, which is the supervisor.
        #[cfg(target_os = "linux")]
        rustix::process::set_parent_process_death_signal(Some(Signal::TERM))?;
        return Ok(None);
    }
    let mut run = Command::new(std::env::current_exe()?);
    run.args(std::env::args_os().skip(1))
        .env(SUPERVISOR, std::process::id().to_string());
    supervise(&mut run, GRACE).map(Some)
}

/// Waits for any child, so the calling process must have no other.
fn supervise(run: &mut Command, grace: Duration) -> Result<u8> {
    // Orphans become our children, whatever their session, user or environment.
    #[cfg(target_os = "linux")]
    rustix::process::set_child_subreaper(Some(getpid()))?;
    let run = Pid::from_child(&run.spawn().context("failed to start the run")?);
    // Orphans are collected as they end, or tests would take them for running.
    let code = loop {
        match rustix::io::retry_on_intr(|| wait(WaitOptions::empty()))? {
            Some((id, status)) if id == run => break status.exit_status().unwrap_or(1),
            _ => {}
        }
    };
    let left = left_after(grace)?;
    for process in &left {
        eprintln!("xtask: left running, and killed now: {process}");
        process.kill();
    }
    if left.is_empty() {
        return Ok(u8::try_from(code).unwrap_or(1));
    }
    eprintln!(
        "xtask: FAILED: the run did not end every process. Hint: start servers with \
         outbox_test_servers::Reaper, and kill other children on drop"
    );
    Ok(1)
}

/// Waits until no descendant runs, and returns those that still do after `grace`.
fn left_after(grace: Duration) -> Result<Vec<Process>> {
    let started = Instant::now();
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some(_)) => continue,
            Err(Errno::CHILD) => return Ok(Vec::new()),
            _ => {}
        }
        let mut left = descendants(getpid())?;
        left.retain(|process| !process.is_daemon());
        if left.is_empty() || started.elapsed() >= grace {
            return Ok(left);
        }
        std::thread::sleep(POLL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descendants_are_found_at_any_depth_without_zombies() {
        let listing = " 7  1 S xtask\n  8 7 Sl cargo test\n9 8 R suite --x\n10 1 S other\n11 7 Z x";
        let found = descendants_in(listing, 7);
        let found: Vec<_> = found.iter().map(Process::to_string).collect();
        assert_eq!(found, ["8 cargo test", "9 suite --x"]);
    }

    /// The supervisor runs in a process of its own, because it collects every child.
    #[cfg(target_os = "linux")]
    #[test]
    fn run_that_leaves_a_process_fails_and_the_process_is_killed() -> Result<()> {
        const SCRIPT: &str = "OUTBOX_TEST_SUPERVISED_SCRIPT";
        if let Ok(script) = std::env::var(SCRIPT) {
            let code = supervise(Command::new("sh").args(["-c", &script]), Duration::ZERO)?;
            std::process::exit(code.into());
        }
        let supervised = |script: &str| {
            let mut test = Command::new(std::env::current_exe()?);
            test.args(["run_that_leaves_a_process_fails", "--nocapture"]);
            test.env(SCRIPT, script).output()
        };
        assert_eq!(supervised("true")?.status.code(), Some(0));
        assert_eq!(supervised("exit 3")?.status.code(), Some(3));

        // The output ends only when `sleep` does, which holds the pipes open.
        let (started, left) = (Instant::now(), supervised("env -i setsid sleep 600 &")?);
        assert!(started.elapsed() < Duration::from_secs(600));
        assert_eq!(left.status.code(), Some(1));
        let errors = String::from_utf8_lossy(&left.stderr);
        let is_named = errors.contains("left running") && errors.contains("sleep 600");
        assert!(is_named, "{errors}");
        Ok(())
    }
}
