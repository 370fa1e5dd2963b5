//! Failures by their cause: `outbox dead groups`, and `outbox dead letters --groups`.

use std::collections::HashMap;

use chrono::{DateTime, SecondsFormat, Utc};
use outbox_core::{Admin, DeliveryState, ExceptionRow};
use serde::Serialize;
use serde_json::{Value, json};

use super::cause::{cause, group};
use super::wanted::{Wanted, each};
use crate::args::DeadGroups;
use crate::exit::{Exit, Problem};
use crate::output::{Output, table, thousands};

/// Causes that are told apart. What has more of them is no longer sorted out by a person; the rest is counted.
const GROUPS_MAX: usize = 10_000;

/// Where something failed.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::commands) enum Place {
    Destination(String),
    Consumer(String),
}

/// A message or record that failed for good.
pub(in crate::commands) struct Failure {
    pub place: Place,
    pub topic: String,
    pub error: String,
    /// When; unknown where that was not noted yet.
    pub at: Option<DateTime<Utc>>,
    /// What the commands that act on it call it.
    pub id: Value,
}

/// Failures that were counted, the most frequent cause first.
#[derive(Debug, Serialize)]
pub(in crate::commands) struct Grouped {
    groups: Vec<Group>,
    /// Failures of further causes, beyond those that are told apart.
    others: u64,
}

#[derive(Debug, Serialize)]
struct Group {
    /// What `--group` takes.
    group: String,
    #[serde(flatten)]
    place: Place,
    topic: String,
    /// What the errors have in common.
    cause: String,
    messages: u64,
    first: Option<DateTime<Utc>>,
    last: Option<DateTime<Utc>>,
    example: Value,
}

/// Counts failures of each cause.
#[derive(Debug, Default)]
pub(in crate::commands) struct Counter {
    groups: HashMap<String, Group>,
    others: u64,
}

/// Runs the command.
pub(super) async fn run(
    args: &DeadGroups,
    admin: &dyn Admin,
    output: Output,
) -> Result<Exit, Problem> {
    let wanted = Wanted::new(&args.filter, Utc::now())?;
    let mut counter = Counter::default();
    let mut take = |row: ExceptionRow| {
        counter.count(Failure {
            place: Place::Destination(row.destination),
            topic: row.topic,
            error: row.last_error.unwrap_or_default(),
            at: row.updated_at,
            id: json!(row.id),
        });
    };
    // One after the other: stores find rows by their destination.
    let destinations = match &args.destination {
        Some(name) => vec![name.clone()],
        None => {
            let all = admin.destinations().await?.into_iter();
            all.map(|served| served.name).collect()
        }
    };
    for destination in destinations {
        let dead = Some(DeliveryState::Dead);
        each(admin, &destination, dead, &wanted, &mut take).await?;
    }
    let act = "`outbox dead resend -d DESTINATION --group GROUP` sends those of one again";
    output.emit(&counter.grouped(), |grouped| human(grouped, act))?;
    Ok(Exit::Ok)
}

impl Place {
    pub fn name(&self) -> &str {
        match self {
            Self::Destination(name) | Self::Consumer(name) => name,
        }
    }
}

impl Counter {
    pub fn count(&mut self, failure: Failure) {
        let cause = cause(&failure.error);
        let name = group(failure.place.name(), &failure.topic, &cause);
        if self.groups.len() >= GROUPS_MAX && !self.groups.contains_key(&name) {
            self.others += 1;
            return;
        }
        let group = self.groups.entry(name.clone()).or_insert_with(|| Group {
            group: name,
            place: failure.place,
            topic: failure.topic,
            cause,
            messages: 0,
            first: failure.at,
            last: failure.at,
            example: json!({ "id": failure.id, "error": failure.error }),
        });
        group.messages += 1;
        group.first = group.first.min(failure.at);
        group.last = group.last.max(failure.at);
    }

    pub fn grouped(self) -> Grouped {
        let mut groups: Vec<Group> = self.groups.into_values().collect();
        groups.sort_by(|a, b| (b.messages, &a.group).cmp(&(a.messages, &b.group)));
        Grouped {
            groups,
            others: self.others,
        }
    }
}

/// A table; `act` says what can be done about a group.
pub(in crate::commands) fn human(grouped: &Grouped, act: &str) -> String {
    if grouped.groups.is_empty() {
        return "none".to_owned();
    }
    let place = match grouped.groups[0].place {
        Place::Destination(_) => "DESTINATION",
        Place::Consumer(_) => "CONSUMER",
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
        others => format!("\n{} more, of further causes\n", thousands(others)),
    };
    format!("{table}\n{others}\n{act}\n")
}
