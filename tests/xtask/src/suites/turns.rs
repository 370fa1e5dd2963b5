//! Which suites CI runs for a commit.

use serde::Deserialize;

use super::{CORE, Suite, Suites, matches};

/// What CI runs beside the core. Times are CPU minutes.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Allowance {
    /// The suites of every run.
    always: Vec<String>,
    /// For all other suites together.
    minutes: u32,
    /// The build with every adapter, which counts once.
    brokers_minutes: u32,
}

impl Allowance {
    fn cost(&self, suites: &[&Suite]) -> u32 {
        let brokers = suites.iter().any(|suite| suite.brokers);
        let own: u32 = suites.iter().map(|suite| suite.minutes).sum();
        own + u32::from(brokers) * self.brokers_minutes
    }
}

impl Suite {
    /// Returns whether one of `files` belongs to this suite's area.
    pub fn covers(&self, files: &[String]) -> bool {
        let mut paths = self.paths.iter();
        paths.any(|path| files.iter().any(|file| matches(path, file)))
    }
}

impl Suites {
    /// Returns the suites that CI runs after the core.
    ///
    /// `turn` selects one suite that runs in any case, so that frequent changes elsewhere cannot
    /// starve it. The suites that cover `changed` fill the allowance, and then the next in turn.
    pub fn for_ci(&self, changed: &[String], turn: usize) -> Vec<&Suite> {
        let others = self.all.iter().filter(|suite| suite.name != CORE);
        let (always, mut waiting): (Vec<_>, Vec<_>) =
            others.partition(|suite| self.ci.always.contains(&suite.name));
        let first = turn % waiting.len();
        waiting.rotate_left(first);
        waiting[1..].sort_by_key(|suite| !suite.covers(changed));
        let mut chosen = Vec::new();
        for suite in waiting {
            chosen.push(suite);
            if self.ci.cost(&chosen) > self.ci.minutes {
                chosen.pop();
            }
        }
        chosen.sort_by_key(|suite| !suite.covers(changed));
        [always, chosen].concat()
    }
}
