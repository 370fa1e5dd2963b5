//! Where a handler failed.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::Location;

/// Returns `location`, and the current thread's backtrace if `RUST_BACKTRACE` enables it.
pub fn frames(location: &Location<'_>) -> String {
    // A constructor that is passed to `map_err` is called from the standard library.
    let mut frames = match location.file().contains("/library/core/") {
        true => String::new(),
        false => format!("at {location}\n"),
    };
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        frames += &backtrace.to_string();
    }
    frames
}
