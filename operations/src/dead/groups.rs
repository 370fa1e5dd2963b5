//! Failures by their cause: `outbox dead groups`, and `outbox dead letters --groups`.

use std::collections::{BTreeMap, HashMap};

use chrono::{DateTime, Utc};
use outbox_core::{Admin, DeliveryState, ExceptionRow};
use serde::Serialize;
use serde_json::{Value, json};

use super::Filter;
use crate::Error;
use crate::repair::cause::{cause, group};
use crate::repair::select::{Facts, Failure, RETRYING_GROUP};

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
    let (mut counter, mut untried) = (Counter::default(), BTreeMap::new());
    let mut take = |row: ExceptionRow| {
        if row.is_untried() {
            *untried.entry(row.destination).or_default() += 1;
            return;
        }
        let mut facts = row.facts();
        // Every attempt changes the time of a retrying message's record.
        if filter.is_retrying() {
            facts.failed_at = facts.created_at;
        }
        let place = Place::Destination(row.destination.clone());
        counter.count(place, facts, json!(row.id));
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
        filter.each_record(admin, &destination, &mut take).await?;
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
    /// `id` is what repair commands take.
    pub fn count(&mut self, place: Place, failure: Facts<'_>, id: Value) {
        let cause = cause(failure.error);
        let name = group(place.name(), failure.topic, &cause);
        if self.groups.len() >= GROUPS_MAX && !self.groups.contains_key(&name) {
            self.others += 1;
            return;
        }
        let group = self.groups.entry(name.clone()).or_insert_with(|| Group {
            group: name,
            place,
            state: None,
            topic: failure.topic.to_owned(),
            cause,
            messages: 0,
            first: failure.failed_at,
            last: failure.failed_at,
            example: json!({ "id": id, "error": failure.error }),
        });
        group.messages += 1;
        group.first = group.first.min(failure.failed_at);
        group.last = group.last.max(failure.failed_at);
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
