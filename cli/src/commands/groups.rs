//! Prints failures by their cause: `outbox dead groups`, and `outbox dead letters --groups`.

use chrono::{DateTime, SecondsFormat, Utc};
use outbox_operations::dead::{Grouped, Place};

use crate::output::{table, thousands};

/// Returns one table of these groups. `act` is the hint for repairing a group.
pub(super) fn human(all: &[&Grouped], act: &str) -> String {
    let groups: Vec<_> = all.iter().flat_map(|grouped| &grouped.groups).collect();
    let untried = all.iter().flat_map(|grouped| &grouped.untried);
    let untried: String = untried
        .map(|(destination, messages)| {
            format!(
                "{} messages at {destination} are retrying without a cause: they wait for their \
                 target, which has not rejected them\n",
                thousands(*messages)
            )
        })
        .collect();
    let Some(first) = groups.first() else {
        return match untried.is_empty() {
            true => "none".to_owned(),
            false => format!("{untried}Hint: `dead retry -d DESTINATION` tries them now"),
        };
    };
    let place: &[_] = match first.place {
        Place::Consumer(_) => &["CONSUMER"],
        _ => &["DESTINATION", "STATE"],
    };
    let rest = ["TOPIC", "FIRST", "LAST", "CAUSE", "EXAMPLE"];
    let mut table = table([&["GROUP", "MESSAGES"][..], place, &rest].concat());
    let time = |at: DateTime<Utc>| at.to_rfc3339_opts(SecondsFormat::Secs, true);
    for group in groups {
        let (messages, place) = (thousands(group.messages), group.place.name().to_owned());
        let mut cells = vec![group.group.clone(), messages, place];
        cells.extend(group.state.map(|state| state.to_string()));
        cells.extend([
            group.topic.clone(),
            group.first.map_or("-".to_owned(), time),
            group.last.map_or("-".to_owned(), time),
            group.cause.clone(),
            group.example["id"].to_string().replace('"', ""),
        ]);
        table.add_row(cells);
    }
    let others = match all.iter().map(|grouped| grouped.others).sum() {
        0 => String::new(),
        others => format!("\n{} more with other causes\n", thousands(others)),
    };
    format!("{table}\n{others}{untried}\n{act}\n")
}
