//! `[[reconcile]]`: scheduled reconciliations.

use std::time::Duration;

use outbox_core::TopicPattern;
use outbox_relay::{Schedule, Zone};
use serde::{Deserialize, Serialize};

use super::value::{Name, Secret, Span, Text};
use crate::time::ConsumerStart;

/// One comparison on a schedule: as `outbox reconcile` with the flags of these names.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ReconcileSettings {
    /// The schedule, in `time_zone`.
    pub cron: Text<Schedule>,
    /// `None`: UTC.
    pub time_zone: Option<Text<Zone>>,
    /// The destination to compare; `None`: every destination.
    pub destination: Option<Name>,
    /// Compare only these topics.
    pub topic: Option<Text<TopicPattern>>,
    /// How far back the comparison reaches.
    #[serde(default = "day")]
    pub since: Span,
    /// Compare with the broker. Without this and `inbox`: the broker and every known consumer.
    #[serde(default)]
    pub broker: bool,
    /// Compare with what the consumers in these inboxes have applied.
    #[serde(default)]
    pub inbox: Vec<Secret>,
    /// The schema of those inboxes, on Postgres; `None`: that of the store.
    pub inbox_schema: Option<String>,
    /// Compare only these consumers.
    #[serde(default)]
    pub consumer: Vec<String>,
    /// Where consumers were meant to start, as `billing=beginning` or with a time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub start: Vec<Text<ConsumerStart>>,
    /// How long a message may take to be applied.
    #[serde(default = "late")]
    pub late: Span,
    /// Nothing was ever removed from these ledgers.
    #[serde(default)]
    pub never_pruned: bool,
    /// Whatever was not seen also makes the comparison fail.
    #[serde(default)]
    pub fail_on_unknown: bool,
    /// Read the whole broker and inbox.
    #[serde(default)]
    pub full_scan: bool,
}

fn day() -> Span {
    Span(Duration::from_secs(86_400))
}

fn late() -> Span {
    Span(Duration::from_secs(300))
}

impl ReconcileSettings {
    /// Returns the schedule in its time zone.
    pub fn schedule(&self) -> Schedule {
        let schedule = self.cron.0.clone();
        match &self.time_zone {
            Some(zone) => schedule.in_zone(zone.0.clone()),
            None => schedule,
        }
    }

    /// Resolves the URLs of its inboxes, and checks that its destination is configured.
    pub(super) fn fetch(
        &mut self,
        destinations: &[String],
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<(), String> {
        let setting = format!("inbox of [[reconcile]] {:?}", self.cron.0.to_string());
        if let Some(Name(name)) = &self.destination
            && !destinations.contains(name)
        {
            return Err(format!(
                "a [[reconcile]] names the unknown destination {name:?}; the configured \
                 destinations are {}",
                destinations.join(", ")
            ));
        }
        let mut inboxes = self.inbox.iter_mut();
        inboxes.try_for_each(|inbox| inbox.fetch(&setting, &variable))
    }
}
