//! How `outbox status` and `outbox doctor` end: one sentence, and the next command.

use outbox_operations::text::count;
use outbox_operations::verdict::{Check, State};

use crate::config::Settings;
use crate::output::wrapped;

/// Returns the end of a report. `problems` are the checks that did not pass, worst first.
pub fn of(problems: &[Check]) -> String {
    let Some(worst) = problems.first() else {
        return "ok: every check passed.\n".to_owned();
    };
    let kinds = [
        (State::Error, "error"),
        (State::Unknown, "check without a result"),
        (State::Warning, "warning"),
    ];
    let counts = kinds.into_iter().filter_map(|(state, noun)| {
        let found = problems.iter().filter(|one| one.state == state).count() as u64;
        let (noun, rest) = noun.split_at(noun.find(' ').unwrap_or(noun.len()));
        (found > 0).then(|| count(found, noun) + rest)
    });
    let judgement = match worst.state {
        State::Error => "The outbox needs attention now",
        State::Warning => "The outbox needs attention soon",
        _ => "The outbox could not be checked fully",
    };
    let counts = Vec::from_iter(counts).join(", ");
    let next = command(&worst.finding.cure).map(|command| format!("Next: `{command}`\n"));
    wrapped("", &format!("{judgement}: {counts}.")) + &next.unwrap_or_default()
}

/// Returns the first command that a hint names.
fn command(hint: &str) -> Option<&str> {
    let mut quoted = hint.split('`').skip(1).step_by(2);
    quoted.find(|text| text.starts_with("outbox "))
}

/// Returns a note if a broker may have consumers that no check has seen.
pub fn unwatched(settings: &Settings) -> String {
    let has_broker = settings.destinations.iter().any(|one| one.inbox.is_none());
    if !has_broker || !settings.inboxes.is_empty() {
        return String::new();
    }
    let text = "Consumers with their own database are not watched, so their failures are not \
                shown. To include them, add each as an [[inbox]] to outbox.toml.";
    wrapped("", text)
}

/// Joins the parts of a report that are not empty.
pub fn paragraphs(parts: &[String]) -> String {
    let parts = parts.iter().filter(|part| !part.is_empty());
    parts.map(String::as_str).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use outbox_core::Severity;
    use outbox_core::store_rules::finding;

    use super::*;

    #[test]
    fn the_next_command_is_that_of_the_worst_problem() {
        let check =
            |severity, hint: &str| finding("c", "t", Some((severity, hint.to_owned()))).into();
        let error = check(
            Severity::Error,
            "set `a`, then run `outbox failures billing`",
        );
        let warning = || check(Severity::Warning, "run `outbox status`");
        assert_eq!(
            of(&[error, warning(), warning()]),
            "The outbox needs attention now: 1 error, 2 warnings.\nNext: `outbox failures billing`\n"
        );
        assert_eq!(of(&[]), "ok: every check passed.\n");
    }
}
