//! The steps that failed. A run repeats them at its end, which is often all that CI shows.

use std::sync::{Mutex, PoisonError};

/// The most lines of output that are repeated, for all steps together.
pub const LINES: usize = 90;

/// The most panics that the summary shows for one step.
const PANICS: usize = 3;

static FAILED: Mutex<Vec<(String, Vec<String>)>> = Mutex::new(Vec::new());

/// Records a failed step, with the last lines of its output if they are known.
pub fn note(what: &str, last_lines: Vec<String>) {
    let mut failed = FAILED.lock().unwrap_or_else(PoisonError::into_inner);
    failed.push((what.to_owned(), last_lines));
}

/// Prints the last lines of each failed step, and then their names with their panics.
pub fn repeat() {
    let failed = FAILED.lock().unwrap_or_else(PoisonError::into_inner);
    eprint!("{}", recap(&failed));
}

fn recap(failed: &[(String, Vec<String>)]) -> String {
    let share = LINES / failed.len().max(1);
    let outputs = failed.iter().flat_map(|(what, lines)| {
        let last = &lines[lines.len().saturating_sub(share)..];
        last.iter().map(move |line| format!("{what}| {line}\n"))
    });
    let names = failed
        .iter()
        .map(|(what, lines)| format!("xtask: failed: {what}\n{}", panics(lines)));
    outputs.chain(names).collect()
}

/// Returns a line for each panic: the test, the source location and the start of the message.
fn panics(lines: &[String]) -> String {
    let found = lines
        .windows(2)
        .filter(|pair| pair[0].contains(" panicked at "));
    let shown: Vec<_> = found
        .take(PANICS)
        .map(|pair| format!("  {}\n", pair.join(" ")))
        .collect();
    shown.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_steps_share_the_lines_and_are_named_last() {
        let lines = (0..LINES).map(|n| n.to_string()).collect();
        let text = recap(&[
            ("chaos".to_owned(), lines),
            ("lints".to_owned(), Vec::new()),
        ]);
        assert!(text.starts_with("chaos| 45\n"), "{text}");
        assert!(text.ends_with("chaos| 89\nxtask: failed: chaos\nxtask: failed: lints\n"));
    }

    #[test]
    fn summary_names_the_test_that_panicked() {
        let lines = ["thread 'a' panicked at a.rs:1:", "no lease", "backtrace:"];
        let text = recap(&[("store".to_owned(), lines.map(str::to_owned).into())]);
        let summary = "xtask: failed: store\n  thread 'a' panicked at a.rs:1: no lease\n";
        assert!(text.ends_with(summary), "{text}");
    }
}
