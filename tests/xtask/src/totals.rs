//! Adds up the summaries of test runners.

use std::fmt;
use std::ops::AddAssign;

/// Sums over all test binaries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Tests that passed.
    pub passed: u64,
    /// Tests that failed.
    pub failed: u64,
    /// Tests that were not run.
    pub ignored: u64,
}

impl Totals {
    /// Adds a line such as `test result: ok. 3 passed; 0 failed; 0 ignored; 0 measured; …`, or
    /// pytest's `=== 1 failed, 3 passed in 2.1s ===`. Any other line counts nothing.
    pub fn add_line(&mut self, line: &str) {
        let counts = match line.split_once("test result: ") {
            Some((_, rest)) => rest.split_once(". ").map_or(rest, |(_, counts)| counts),
            None if line.starts_with('=') && line.ends_with('=') => line.trim_matches('='),
            None => return,
        };
        for count in counts.split([';', ',']) {
            let mut words = count.split_whitespace();
            let (Some(number), Some(what)) = (words.next(), words.next()) else {
                continue;
            };
            let number = number.parse().unwrap_or(0);
            match what {
                "passed" => self.passed += number,
                "failed" | "error" | "errors" => self.failed += number,
                "ignored" | "skipped" => self.ignored += number,
                _ => {}
            }
        }
    }
}

impl AddAssign for Totals {
    fn add_assign(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.ignored += other.ignored;
    }
}

/// `12 passed, 0 failed`, and the ignored ones only when there are any.
impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed", self.passed, self.failed)?;
        match self.ignored {
            0 => Ok(()),
            ignored => write!(f, ", {ignored} ignored"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_results_of_all_binaries_are_added_up() {
        let mut totals = Totals::default();
        for line in [
            "running 5 tests",
            "test a ... ok",
            "====== test session starts ======",
            "=== 1 failed, 4 passed, 2 deselected, 1 error in 61.20s (0:01:01) ===",
            "test result: ok. 5 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; \
             finished in 0.01s",
            "test result: FAILED. 2 passed; 1 failed; 3 ignored; 0 measured; 0 filtered out; \
             finished in 1.01s",
        ] {
            totals.add_line(line);
        }
        assert_eq!(
            totals,
            Totals {
                passed: 11,
                failed: 3,
                ignored: 3
            }
        );
        assert_eq!(totals.to_string(), "11 passed, 3 failed, 3 ignored");
        assert_eq!(
            Totals {
                passed: 1,
                ..Totals::default()
            }
            .to_string(),
            "1 passed, 0 failed"
        );
    }
}
