//! A stopped clock, for tests that count statements.
//!
//! A store checks its server on a timer, and after a call has been silent for a second. On a busy
//! machine those statements would be counted too.

use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

/// After this much real time the clock moves again, so a test that needs a timer cannot hang.
const STOPPED_MAX: Duration = Duration::from_mins(5);

/// No Tokio timer of the test's runtime fires while this lives. I/O continues.
pub struct StoppedClock {
    _release: Sender<()>,
}

impl StoppedClock {
    /// Stops the clock. The runtime must be single-threaded.
    pub fn new() -> Self {
        let (release, released) = channel();
        // A paused clock jumps to the next timer when the runtime is idle, unless a blocking task
        // runs.
        tokio::task::spawn_blocking(move || released.recv_timeout(STOPPED_MAX));
        tokio::time::pause();
        Self { _release: release }
    }
}

impl Drop for StoppedClock {
    fn drop(&mut self) {
        tokio::time::resume();
    }
}
