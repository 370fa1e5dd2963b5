//! Failures by their cause: `outbox dead groups`, and `outbox dead letters --groups`.

use std::collections::{BTreeMap, HashMap};

use chrono::{DateTime, Utc};
use outbox_core::{Admin, DeliveryState, ExceptionRow};
use serde::Serialize;
use serde_json::{Value, json};

use super::cause::{cause, group};
use super::filter::{Filter, Matcher, RETRYING_GROUP};
use crate::Error;

/// The most groups. An operator cannot work through more, so further causes are only counted.
const GROUPS_MAX: usize = 10_000;

/// Where something failed.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Place {
    /// The relay could not deliver to this destination.
    Destination(String),
    /// This consumer could not apply the record.
    Consumer(String),
}

/// A message or record that failed permanently.
pub(crate) struct Failure {
    pub place: Place,
    pub topic: String,
    pub error: String,
    /// When it failed, if that was recorded.
    pub at: Option<DateTime<Utc>>,
    /// The id that repair commands take.
    pub id: Value,
}

/// Failures that were counted, the most frequent cause first.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Grouped {
    /// One group for each cause, at most 10,000.
    pub groups: Vec<Group>,
    /// Failures whose causes are beyond that limit.
    pub others: u64,
    /// By destination: the retrying messages that only wait for their target. They have no cause,
    /// and are in no group.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub untried: BTreeMap<String, u64>,
}

impl Grouped {
    /// Returns how many messages were counted, in groups or not.
    pub fn messages(&self) -> u64 {
        let grouped = self.groups.iter().map(|group| group.messages);
        self.others + grouped.chain(self.untried.values().copied()).sum::<u64>()
    }
}

/// Failures with the same cause, topic and destination or consumer.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Group {
    /// What `--group` takes.
    pub group: String,
    /// Where they failed.
    #[serde(flatten)]
    pub place: Place,
    /// Dead or retrying. `None` for a consumer's dead letters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<DeliveryState>,
    /// Their topic.
    pub topic: String,
    /// What the errors have in common.
    pub cause: String,
    /// How many failed.
    pub messages: u64,
    /// When the first one failed, if known. For retrying messages: when the first was enqueued.
    pub first: Option<DateTime<Utc>>,
    /// When the last one failed, if known.
    pub last: Option<DateTime<Utc>>,
    /// The `id` and the full `error` of one of them.
    pub example: Value,
}

/// Counts failures of each cause.
#[derive(Debug, Default)]
pub(crate) struct Counter {
    groups: HashMap<String, Group>,
    others: u64,
}

/// Groups the messages that match `filter` by cause, at one destination or at all of them.
pub async fn groups(
    admin: &dyn Admin,
    destination: Option<&str>,
    filter: &Filter,
) -> Result<Grouped, Error> {
    let wanted = Matcher::new(filter)?;
    let (mut counter, mut untried) = (Counter::default(), BTreeMap::new());
    let mut take = |row: ExceptionRow| {
        if row.is_untried() {
            *untried.entry(row.destination).or_default() += 1;
            return;
        }
        counter.count(Failure {
            place: Place::Destination(row.destination),
            topic: row.topic,
            error: row.last_error.unwrap_or_default(),
            // Every attempt changes the time of a retrying message's record.
            at: match filter.is_retrying() {
                true => Some(row.created_at),
                false => row.updated_at,
            },
            id: json!(row.id),
        });
    };
    // One destination at a time, because stores index the records by destination.
    let destinations = match destination {
        Some(name) => vec![name.to_owned()],
        None => {
            let all = admin.destinations().await?.into_iter();
            all.map(|served| served.name).collect()
        }
    };
    for destination in destinations {
        wanted.each(admin, &destination, &mut take).await?;
    }
    let mut grouped = Grouped {
        untried,
        ..counter.grouped()
    };
    for group in &mut grouped.groups {
        group.state = Some(filter.state());
        if filter.is_retrying() {
            group.group.insert_str(0, RETRYING_GROUP);
        }
    }
    Ok(grouped)
}

impl Place {
    /// Returns the name of the destination or consumer.
    pub fn name(&self) -> &str {
        match self {
            Self::Destination(name) | Self::Consumer(name) => name,
        }
    }
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Destination(name) => write!(f, "destination {name:?}"),
            Self::Consumer(name) => write!(f, "consumer {name:?}"),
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
            state: None,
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
            untried: BTreeMap::new(),
        }
    }
}
