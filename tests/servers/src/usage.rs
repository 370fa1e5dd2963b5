//! Records the servers that tests start and the tests that use one. The runner limits both.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::Path;

/// Names the file to append to. Without it, nothing is recorded.
pub const VARIABLE: &str = "OUTBOX_TEST_USAGE";
/// Starts the line of a server.
pub const SERVER: &str = "server";
/// Starts the line of a test.
pub const TEST: &str = "test";

/// Records a server by its directory.
pub(crate) fn server(directory: &Path) -> io::Result<()> {
    append(&format!("{SERVER} {}\n", directory.display()))
}

/// Records that the current test uses a server. A test's thread has its name.
///
/// # Errors
/// When the file cannot be written.
pub fn test() -> io::Result<()> {
    let (process, thread) = (std::process::id(), std::thread::current());
    append(&format!(
        "{TEST} {process} {}\n",
        thread.name().unwrap_or_default()
    ))
}

fn append(line: &str) -> io::Result<()> {
    let Some(path) = std::env::var_os(VARIABLE) else {
        return Ok(());
    };
    OpenOptions::new()
        .append(true)
        .open(path)?
        .write_all(line.as_bytes())
}
