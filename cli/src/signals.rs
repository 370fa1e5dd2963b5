//! SIGINT, SIGTERM and SIGHUP.

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::exit::{Exit, Problem};
use crate::output::Output;

/// Returns a token that the first SIGINT or SIGTERM cancels. A second signal ends the process at
/// once, because a user who presses Ctrl-C twice does not want to wait.
///
/// # Errors
/// When the process may not handle signals.
pub fn shutdown(output: Output) -> Result<CancellationToken, Problem> {
    let mut signals = Signals::new()?;
    let token = CancellationToken::new();
    let first = token.clone();
    tokio::spawn(async move {
        signals.next().await;
        first.cancel();
        signals.next().await;
        end(output);
    });
    Ok(token)
}

/// SIGHUP: the configuration has been changed.
///
/// # Errors
/// As [`shutdown`].
pub fn hangup() -> Result<Signal, Problem> {
    signal(SignalKind::hangup()).map_err(unusable)
}

/// Ends the process with the first signal, for commands that have nothing to finish; what they were
/// doing may block a thread.
///
/// # Errors
/// As [`shutdown`].
pub fn end_at_once(output: Output) -> Result<(), Problem> {
    let mut signals = Signals::new()?;
    tokio::spawn(async move {
        signals.next().await;
        end(output);
    });
    Ok(())
}

/// Returns the error of an interrupted command.
pub fn interrupted() -> Problem {
    outbox_operations::Error::Interrupted.into()
}

fn end(output: Output) -> ! {
    let problem = interrupted();
    output.fail(&problem);
    std::process::exit(i32::from(problem.exit.code()))
}

fn unusable(error: std::io::Error) -> Problem {
    Problem::new(Exit::Failed, format!("handle signals: {error}"))
}

struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    fn new() -> Result<Self, Problem> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt()).map_err(unusable)?,
            terminate: signal(SignalKind::terminate()).map_err(unusable)?,
        })
    }

    /// `recv` is cancel-safe, so the signal of the other arm is not lost.
    async fn next(&mut self) {
        tokio::select! { _ = self.interrupt.recv() => {}, _ = self.terminate.recv() => {} }
    }
}
