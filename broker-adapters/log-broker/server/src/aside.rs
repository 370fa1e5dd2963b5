//! Work that keeps a thread busy, or waits for the disk.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;

/// Does work where it is. If it is `much`, another thread goes on with all other tasks of this one meanwhile, so that what
/// one client asks for keeps nobody else waiting; handing them over takes some microseconds.
pub(crate) fn aside_if<T>(much: bool, work: impl FnOnce() -> T) -> T {
    let flavor = || Handle::try_current().map(|runtime| runtime.runtime_flavor());
    match much && matches!(flavor(), Ok(RuntimeFlavor::MultiThread)) {
        true => block_in_place(work),
        // There may be no other thread.
        false => work(),
    }
}

/// How long this thread has worked: what others of the machine take does not count.
pub(crate) fn thread_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::try_from(time).unwrap_or_default()
}
