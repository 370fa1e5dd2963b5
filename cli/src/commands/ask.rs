//! Asks the user to confirm an irreversible action.

use std::io::{IsTerminal, Write};

use crate::exit::{Exit, Problem};
use crate::output::Output;

/// Returns whether the command is interactive.
pub(super) fn is_possible(output: Output) -> bool {
    !output.json && std::io::stdin().is_terminal()
}

/// Fails in non-interactive mode. `doing` completes "failed to".
pub(super) fn require_terminal(doing: &str, output: Output) -> Result<(), Problem> {
    if is_possible(output) {
        return Ok(());
    }
    let text = format!(
        "{doing}: confirmation required in non-interactive mode. Hint: preview with --dry-run, \
         then pass --yes"
    );
    Err(Problem::new(Exit::Refused, text))
}

/// Asks `question`. Any reply other than yes declines.
pub(super) fn confirm(doing: &str, question: &str, output: Output) -> Result<(), Problem> {
    require_terminal(doing, output)?;
    let mut answer = String::new();
    let _ = write!(std::io::stderr(), "{question} [y/N] ");
    let refused = |why: &str| Problem::new(Exit::Refused, format!("{doing}: {why}"));
    let read = std::io::stdin().read_line(&mut answer);
    read.map_err(|error| refused(&format!("cannot read the confirmation: {error}")))?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(refused("not confirmed. Nothing was changed")),
    }
}
