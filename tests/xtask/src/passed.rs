//! Which suites have passed on which code, so that `cargo xtask test --all` can resume.

use std::path::PathBuf;

use anyhow::Result;

/// A directory with one file for each suite. It holds the id of the code that last passed.
pub struct Passed(pub PathBuf);

impl Passed {
    /// Returns whether the suite's last run was on `code`, and passed.
    pub fn has(&self, suite: &str, code: &str) -> bool {
        std::fs::read_to_string(self.0.join(suite)).is_ok_and(|passed| passed == code)
    }

    /// Records the code on which the suite has passed, or with `None` that it has not.
    pub fn set(&self, suite: &str, code: Option<&str>) -> Result<()> {
        std::fs::create_dir_all(&self.0)?;
        Ok(std::fs::write(
            self.0.join(suite),
            code.unwrap_or_default(),
        )?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pass_holds_for_one_suite_and_one_code_until_a_failure() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let passed = Passed(directory.path().join("passed"));
        passed.set("kafka", Some("a"))?;
        assert!(passed.has("kafka", "a"));
        assert!(!passed.has("kafka", "b") && !passed.has("nats", "a"));
        passed.set("kafka", None)?;
        assert!(!passed.has("kafka", "a"));
        Ok(())
    }
}
