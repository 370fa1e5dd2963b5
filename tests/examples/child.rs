//! Examples and tools as child processes, gone when their owner is gone.

use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;

/// How long a process may take to end.
const PATIENCE: Duration = Duration::from_secs(60);

/// How long a package manager may take: it downloads.
const INSTALL_PATIENCE: Duration = Duration::from_secs(600);

/// A folder under `target` that is kept from run to run, for what package managers bring.
pub fn kept_dir(name: &str) -> PathBuf {
    let target = outbox_test_servers::downloads::target_folder()
        .expect("Cargo's target folder")
        .join("examples-setup");
    let dir = target.join(name);
    std::fs::create_dir_all(&dir).expect("a folder");
    dir
}

/// The folder of the examples' sources.
pub fn sources() -> PathBuf {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../examples")).to_owned()
}

/// Runs a tool that sets something up.
pub async fn install(mut command: Command, what: &str) {
    outbox_tests::servers::isolation::allow_downloads(command.as_std_mut());
    run(command, what, INSTALL_PATIENCE).await;
}

/// Runs a script to its end, and returns what it printed.
pub async fn script(command: Command, what: &str) -> String {
    let output = run(command, what, PATIENCE).await;
    String::from_utf8(output.stdout).expect("text")
}

async fn run(mut command: Command, what: &str, patience: Duration) -> Output {
    command.stdin(Stdio::null()).kill_on_drop(true);
    let running = timeout(patience, command.output());
    let output = match running.await {
        Ok(Ok(output)) => output,
        Ok(Err(error)) => panic!(
            "cannot {what}: {:?}: {error}",
            command.as_std().get_program()
        ),
        Err(_) => panic!("cannot {what}: it takes longer than {patience:?}"),
    };
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "cannot {what}: {}\n{stderr}",
        output.status
    );
    output
}
