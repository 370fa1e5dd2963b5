//! What the driver and the benchmark share. `clients/conformance/README.md` describes both.

use anyhow::{Context, Result};
use commitsend::CancellationToken;

/// Returns a required environment variable.
///
/// # Errors
/// It is not set.
pub fn variable(name: &str) -> Result<String> {
    std::env::var(name).with_context(|| format!("read {name}"))
}

/// Logs to standard error, and returns a token that SIGTERM cancels.
///
/// # Errors
/// The signal handler cannot be installed.
pub fn start() -> Result<CancellationToken> {
    let log = tracing_subscriber::fmt().with_ansi(false);
    log.with_writer(std::io::stderr).init();
    Ok(commitsend::shutdown_signal()?)
}
