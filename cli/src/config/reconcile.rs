//! `[[reconcile]]`: which ledgers are compared when.

use std::time::Duration;

use outbox_core::TopicPattern;
use outbox_relay::{Schedule, Zone};
use serde::{Deserialize, Serialize};

use super::value::{Name, Secret, Span, Text};

/// One comparison on a schedule: as `outbox reconcile` with the flags of these names.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ReconcileSettings {
    /// When, by the clocks of `time_zone`.
    pub cron: Text<Schedule>,
    /// `None`: UTC.
    pub time_zone: Option<Text<Zone>>,
    /// Whose messages; `None`: of every destination.
    pub destination: Option<Name>,
    /// Of these topics only.
    pub topic: Option<Text<TopicPattern>>,
    /// How far back.
    #[serde(default = "day")]
    pub since: Span,
    /// With what its broker holds; so it is when no inbox is named.
    #[serde(default)]
    pub broker: bool,
    /// With what consumers have applied.
    #[serde(default)]
    pub inbox: Vec<Secret>,
    /// The schema of those inboxes, on Postgres; `None`: that of the store.
    pub inbox_schema: Option<String>,
    /// With these consumers only.
    #[serde(default)]
    pub consumer: Vec<String>,
    /// So long a message may take to be applied.
    #[serde(default = "late")]
    pub late: Span,
    /// Nothing was ever removed from these ledgers.
    #[serde(default)]
    pub never_pruned: bool,
    /// A pruned message, or one from before a consumer's start, also makes the comparison fail.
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
    /// When, wherever its clocks are.
    pub fn schedule(&self) -> Schedule {
        let schedule = self.cron.0.clone();
        match &self.time_zone {
            Some(zone) => schedule.in_zone(zone.0.clone()),
            None => schedule,
        }
    }

    /// Finds the addresses of its inboxes, wherever they are kept, and its destination among those that there are.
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
