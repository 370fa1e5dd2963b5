//! The lines that describe a message or a failure.

use chrono::{DateTime, SecondsFormat, Utc};
use outbox_operations::failures::Entry;

use crate::output::{line, thousands};
use crate::time::short;

/// Returns `1 message` or `1,234 messages`.
pub fn messages(count: u64) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{} message{plural}", thousands(count))
}

pub fn time(at: DateTime<Utc>) -> String {
    at.to_rfc3339_opts(SecondsFormat::Secs, true)
}

/// Returns `in 3s`, or `now` for what is due.
pub fn due(at: DateTime<Utc>) -> String {
    match (at - Utc::now()).to_std() {
        Ok(left) => format!("in {}", short(left.as_secs_f64().ceil())),
        Err(_) => "now".to_owned(),
    }
}

/// Returns one indented line for each field that has a value.
pub fn fields<const N: usize>(fields: [(&str, Option<String>); N]) -> String {
    let set = fields.into_iter().filter_map(|(name, v)| Some((name, v?)));
    let lines = set.map(|(name, value)| format!("  {name:<12}{}\n", line(&value)));
    lines.collect()
}

pub fn blocks(behind: u64) -> Option<String> {
    (behind > 0).then(|| messages(behind))
}

/// Returns the error and its stack trace. The bar keeps a line of that from posing as ours.
pub fn error(entry: &Entry) -> String {
    let trace = entry.trace.iter().flat_map(|trace| trace.lines());
    let trace = trace.map(|text| format!("  | {}\n", text.replace('\t', "    ")));
    fields([("error", entry.error.clone())]) + &trace.collect::<String>()
}

/// Returns a state, with the reason of one that is done.
pub fn state(entry: &Entry) -> String {
    match entry.reason {
        Some(reason) => format!("{} ({reason})", entry.state),
        None => entry.state.to_string(),
    }
}

/// Returns a line for each part that could not be read.
pub fn unread(errors: &[String]) -> String {
    let lines = errors
        .iter()
        .map(|text| format!("UNKNOWN: failed to {}\n", line(text)));
    lines.collect()
}
