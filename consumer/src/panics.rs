//! Turns a handler's panic into an error that knows its place.

use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use commitsend_lite::HandlerError;
use commitsend_lite::internal::{frames, with_frames};

thread_local! {
    /// `Some` while this thread runs a handler.
    static FRAMES: Cell<Option<String>> = const { Cell::new(None) };
}

/// The handler's captures are shared with later calls after a panic, as they would be across
/// threads: std's locks then report that they are poisoned.
pub(crate) fn catch<T>(step: impl FnOnce() -> T) -> Result<T, HandlerError> {
    static HOOK: Once = Once::new();
    HOOK.call_once(add_hook);
    let outer = FRAMES.replace(Some(String::new()));
    let result = panic::catch_unwind(AssertUnwindSafe(step));
    let frames = FRAMES.replace(outer).unwrap_or_default();
    result.map_err(|panic| {
        let text = (panic.downcast_ref::<&str>().copied())
            .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
            .unwrap_or("no message");
        with_frames(format!("the handler panicked: {text}").into(), frames)
    })
}

/// Only a hook sees a panic's location. The application's own hook still gets every panic.
fn add_hook() {
    let earlier = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        // This fails on a thread that is ending, which runs no handler.
        let _ = FRAMES.try_with(|cell| cell.set(cell.take().and(panic.location()).map(frames)));
        earlier(panic);
    }));
}

#[cfg(test)]
mod tests {
    use commitsend_lite::internal::trace;

    use super::*;

    #[test]
    fn trace_starts_at_the_panic_or_the_question_mark() {
        let place = |line| format!("at {}:{line}:", file!());
        let (panicked, line) = (catch::<()>(|| panic!("a bug")), line!());
        assert!(trace(&panicked.unwrap_err()).starts_with(&place(line)));
        let (parse, line) = (|| Ok("x".parse::<u8>()? + 1), line!());
        let parsed: Result<u8, HandlerError> = parse();
        assert!(trace(&parsed.unwrap_err()).starts_with(&place(line)));
    }
}
