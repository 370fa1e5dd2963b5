//! What the tasks read from the repository.

use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::root;
use crate::runner::output;

/// Returns `git`, to be run in the workspace.
pub fn git() -> Command {
    let mut git = Command::new("git");
    git.current_dir(root());
    git
}

/// Returns the files of the working tree that differ from `commit`, including new ones.
pub fn files_since(commit: &str) -> Result<Vec<String>> {
    files(git().args(["diff", commit, &working_tree()?]))
}

/// Returns the time of `HEAD`, in seconds since 1970.
pub fn commit_time() -> Result<usize> {
    let time = output(git().args(["log", "-1", "--format=%ct"]))?;
    time.parse().context("failed to read the commit's time")
}

/// Returns the files that `HEAD` and its ancestors have changed since `time`.
pub fn files_committed_since(time: usize) -> Result<Vec<String>> {
    files(git().args(["log", "--format=", &format!("--max-age={time}")]))
}

/// Returns the id that the working tree would have as a commit's tree.
pub fn working_tree() -> Result<String> {
    let directory = tempfile::tempdir()?;
    let index = directory.path().join("index");
    let run = |words: &[&str]| output(git().args(words).env("GIT_INDEX_FILE", &index));
    run(&["read-tree", "HEAD"])?;
    run(&["add", "--all"])?;
    run(&["write-tree"])
}

fn files(command: &mut Command) -> Result<Vec<String>> {
    let names = output(command.args(["--name-only", "--no-renames", "-z"]))?;
    Ok(names.split_terminator('\0').map(str::to_owned).collect())
}
