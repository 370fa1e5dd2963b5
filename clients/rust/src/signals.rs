//! Stops a consumer or a relay when the process is asked to end.

use tokio_util::sync::CancellationToken;

/// Returns a token that SIGINT or SIGTERM cancels, or Ctrl-C on Windows. From then on these signals
/// no longer end the process by themselves. Call it inside a Tokio runtime.
///
/// ```
/// # async fn run() -> std::io::Result<()> {
/// let shutdown = commitsend::shutdown_signal()?;
/// shutdown.cancelled().await;
/// # Ok(()) }
/// ```
///
/// # Errors
/// The operating system rejects the signal handler.
pub fn shutdown_signal() -> std::io::Result<CancellationToken> {
    #[cfg(unix)]
    let signals = {
        use tokio::signal::unix::{SignalKind, signal};
        [
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
        ]
    };
    #[cfg(windows)]
    let signals = [tokio::signal::windows::ctrl_c()?];

    let shutdown = CancellationToken::new();
    for mut signal in signals {
        let shutdown = shutdown.clone();
        tokio::spawn(async move {
            signal.recv().await;
            shutdown.cancel();
        });
    }
    Ok(shutdown)
}
