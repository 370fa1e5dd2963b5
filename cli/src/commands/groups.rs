//! Prints failures by their cause: `outbox dead groups`, and `outbox dead letters --groups`.

use chrono::{DateTime, SecondsFormat, Utc};
use outbox_operations::dead::{Grouped, Place};

use crate::output::{table, thousands};

/// A table; `act` says what can be done about a group.
pub(super) fn human(grouped: &Grouped, act: &str) -> String {
    if grouped.groups.is_empty() {
        return "none".to_owned();
    }
    let place = match grouped.groups[0].place {
        Place::Consumer(_) => "CONSUMER",
        _ => "DESTINATION",
    };
    let mut table = table([
        "GROUP", "MESSAGES", place, "TOPIC", "FIRST", "LAST", "CAUSE", "EXAMPLE",
    ]);
    let time = |at: Option<DateTime<Utc>>| {
        at.map_or_else(
            || "-".to_owned(),
            |at| at.to_rfc3339_opts(SecondsFormat::Secs, true),
        )
    };
    for group in &grouped.groups {
        table.add_row([
            group.group.clone(),
            thousands(group.messages),
            group.place.name().to_owned(),
            group.topic.clone(),
            time(group.first),
            time(group.last),
            group.cause.clone(),
            group.example["id"]
                .as_str()
                .map_or_else(|| group.example["id"].to_string(), ToOwned::to_owned),
        ]);
    }
    let others = match grouped.others {
        0 => String::new(),
        others => format!("\n{} more with other causes\n", thousands(others)),
    };
    format!("{table}\n{others}\n{act}\n")
}
