//! Runs CPU-heavy or disk-bound work without stalling other tasks.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;

/// Runs `work` on the current thread. If it is `expensive`, the thread's other tasks first move to
/// another thread, so that one client's request delays no others. The handover takes a few
/// microseconds.
pub(crate) fn block_in_place_if<T>(expensive: bool, work: impl FnOnce() -> T) -> T {
    let flavor = || Handle::try_current().map(|runtime| runtime.runtime_flavor());
    match expensive && matches!(flavor(), Ok(RuntimeFlavor::MultiThread)) {
        true => block_in_place(work),
        // A current-thread runtime has no other thread to take the tasks.
        false => work(),
    }
}

/// Returns the CPU time of this thread, which other load on the machine does not affect.
pub(crate) fn thread_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::try_from(time).unwrap_or_default()
}
