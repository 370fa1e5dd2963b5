//! Keeps the commands in hints usable when a configuration has several stores.

use outbox_core::Finding;
use outbox_operations::verdict::Verdict;

use crate::config::Settings;
use crate::exit::Problem;

/// Commands that a hint suggests for one store.
const FOR_ONE_STORE: [&str; 24] = [
    "adopt",
    "audit",
    "capture",
    "dead",
    "dedup",
    "destination",
    "discard",
    "doctor",
    "erase",
    "failures",
    "init",
    "migrate",
    "payload-limit",
    "protect",
    "reconcile",
    "rerun",
    "resend",
    "resume",
    "retry",
    "send",
    "show",
    "status",
    "timer",
    "unrouted",
];

/// Adds `--store NAME` to each `` `outbox …` `` in `text` that needs a store and names none.
pub fn with_store(text: &str, name: &str) -> String {
    let mut parts = text.split("`outbox ");
    let mut usable = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        usable.push_str("`outbox ");
        match part.split_once('`').filter(|(line, _)| lacks_store(line)) {
            Some((line, rest)) => usable.push_str(&format!("{line} --store {name}`{rest}")),
            None => usable.push_str(part),
        }
    }
    usable
}

fn lacks_store(line: &str) -> bool {
    let mut words = line.split_whitespace();
    words.next().is_some_and(|c| FOR_ONE_STORE.contains(&c))
        && words.all(|word| word != "--store" && word != "--print")
}

/// Applies [`with_store`] if the store of `settings` has a name.
pub(super) fn usable(text: &str, settings: &Settings) -> String {
    match &settings.store_name {
        Some(name) => with_store(text, name),
        None => text.to_owned(),
    }
}

pub(super) fn in_problem(problem: Problem, settings: &Settings) -> Problem {
    let text = usable(&problem.text, settings);
    Problem { text, ..problem }
}

pub(super) fn in_finding(finding: &mut Finding, settings: &Settings) {
    // The consumer may be in an inbox that the stores share, of which --store NAME selects a part.
    let may_be_shared = matches!(&*finding.check, "consumers" | "dead_letters")
        && !super::lifecycle::other_databases(settings).is_empty();
    if !may_be_shared {
        finding.cure = usable(&finding.cure, settings);
    }
}

pub(super) fn in_verdict(mut verdict: Verdict, settings: &Settings) -> Verdict {
    for check in &mut verdict.checks {
        in_finding(&mut check.finding, settings);
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_that_lack_a_store_get_one() {
        assert_eq!(
            with_store("run `outbox dead list -d a`, then `outbox adopt`.", "eu"),
            "run `outbox dead list -d a --store eu`, then `outbox adopt --store eu`."
        );
        let unchanged = "`outbox relay`, `outbox dead letters --store INBOX`, `outbox migrate \
                         --print`, `outbox.message` and `outbox adopt";
        assert_eq!(with_store(unchanged, "eu"), unchanged);
    }
}
