//! Which consumers a destination feeds, and what each should have.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use async_trait::async_trait;
use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::{Admin, Destination, Fate, InboxAdmin, LedgerError, Seq};
use outbox_reconcile::expectation::{Activity, Position, Tracker};
use outbox_reconcile::limits::{MARGIN, PAGE_ROWS};

use super::inbox::{Applied, failed};
use super::reports::Reports;
use crate::Error;

/// Returns a ledger for each consumer that has left a trace in `inbox`.
///
/// # Errors
/// The inbox's.
pub async fn known_consumers(inbox: Arc<dyn InboxAdmin>) -> Result<Vec<Applied>, Error> {
    let mut names = inbox.consumers().await?;
    names.extend(inbox.overview().await?.into_iter().map(|one| one.consumer));
    names.sort_unstable();
    names.dedup();
    Ok(Vec::from_iter(
        names
            .into_iter()
            .map(|name| Applied::new(inbox.clone(), name)),
    ))
}

/// Reads a consumer's reports. `now` is the time by the store's clock.
pub(super) async fn reports(
    inbox: &dyn InboxAdmin,
    consumer: &str,
    now: DateTime<Utc>,
) -> Result<Reports, Error> {
    // In this order, a process that stops meanwhile is not taken for idle.
    let progress = inbox.progress(consumer).await?;
    Ok(Reports::new(inbox.runs(consumer).await?, progress, now))
}

/// Returns the consumer to whose queue a destination delivers.
pub(super) fn queue_of(destination: &Destination) -> Option<&str> {
    destination.broker.strip_prefix("inbox:")?.split('?').next()
}

/// Whether a destination feeds a consumer.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Feeds<'a> {
    Yes,
    No,
    /// This other destination could bring it the same topics.
    Or(&'a str),
}

/// Decides by the kind of broker that the consumer reads, if it reports that as its `source`.
pub(super) fn feeds<'a>(
    destination: &Destination,
    all: &'a [Destination],
    consumer: &str,
    source: Option<&str>,
) -> Feeds<'a> {
    let has_queue = all.iter().any(|one| queue_of(one) == Some(consumer));
    let may_feed = |one: &Destination| match (source, one.broker.split(':').next()) {
        (Some("inbox"), _) | (_, Some("inbox")) => false,
        (Some("kafka"), scheme) => matches!(scheme, Some("kafka" | "kafkas" | "log" | "logs")),
        (Some("rabbitmq"), scheme) => matches!(scheme, Some("amqp" | "amqps")),
        (Some(_), scheme) => !matches!(scheme, Some("http" | "https")),
        (None, _) => !has_queue,
    };
    let overlaps = |other: &&Destination| {
        let mut pairs = (destination.patterns.iter())
            .flat_map(|own| other.patterns.iter().map(move |its| (own, its)));
        pairs.any(|(own, its)| own.matches(its.as_str()) || its.matches(own.as_str()))
    };
    let mut others = all
        .iter()
        .filter(|one| one.name != destination.name && may_feed(one));
    match others.find(overlaps) {
        _ if !may_feed(destination) => Feeds::No,
        Some(other) => Feeds::Or(&other.name),
        None => Feeds::Yes,
    }
}

/// Returns the topics whose last message before `since` the consumer has applied. It read those
/// when the window began.
pub(super) async fn earlier_topics(
    admin: &dyn Admin,
    destination: &str,
    inbox: &dyn InboxAdmin,
    consumer: &str,
    since: DateTime<Utc>,
) -> Result<HashSet<String>, Error> {
    let to = admin.extent(since - MARGIN, since).await?.from - 1;
    let from = (to - Seq::from(PAGE_ROWS) + 1).max(1);
    if to < from {
        return Ok(HashSet::new());
    }
    let page = admin
        .committed(destination, from, to, since, PAGE_ROWS)
        .await?;
    let sent = page
        .into_iter()
        .filter(|m| matches!(m.fate, Fate::Sent | Fate::SentLately));
    let mut last: HashMap<_, _> = sent.map(|message| (message.topic, message.id)).collect();
    let ids = Vec::from_iter(last.values().copied());
    let applied = inbox.applied_among(consumer, &ids).await?;
    let applied: HashSet<_> = applied.into_iter().map(|seen| seen.id).collect();
    last.retain(|_, id| applied.contains(id));
    Ok(last.into_keys().map(|topic| topic.to_string()).collect())
}

/// Reads a consumer's position from its inbox.
pub(super) struct InboxTracker {
    pub inbox: Arc<dyn InboxAdmin>,
    pub consumer: String,
    /// The compared destination delivers to its queue.
    pub is_fed_directly: bool,
    pub late: TimeDelta,
}

impl InboxTracker {
    async fn read(&self, now: DateTime<Utc>) -> Result<Position, Error> {
        let (inbox, name) = (&*self.inbox, &self.consumer);
        let reports = reports(inbox, name, now).await?;
        let queue = inbox
            .queues()
            .await?
            .into_iter()
            .find(|queue| queue.consumer == *name);
        let mut position = reports.position(queue.as_ref().is_some_and(|q| q.waiting > 0));
        // A relay adds a message to a queue before it marks it as sent.
        let has_destination = queue.is_some_and(|queue| queue.has_destination);
        if has_destination && self.is_fed_directly {
            (position.passed, position.waiting) = (Some(now), 0);
        } else if has_destination && reports.source().is_none_or(|source| source == "inbox") {
            (position.passed, position.waiting) = (now.checked_sub_signed(self.late), 0);
            position.reported = None;
        } else if (inbox.overview().await?.iter())
            .any(|c| c.consumer == *name && c.paused_at.is_some())
        {
            position = Position {
                activity: Activity::Paused,
                ..Position::default()
            };
        }
        Ok(position)
    }
}

#[async_trait]
impl Tracker for InboxTracker {
    async fn position(&mut self, now: DateTime<Utc>) -> Result<Position, LedgerError> {
        self.read(now).await.map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use outbox_core::{OnDead, Order, RetryPolicy, Start};

    use super::*;

    #[test]
    fn consumer_belongs_to_the_only_destination_that_can_feed_it() {
        let all = [
            ("events", "kafka://k", "orders.*"),
            ("jobs", "amqp://r", "jobs"),
            ("crm", "https://crm", "orders.paid"),
            ("mail", "inbox:mail", "*"),
        ]
        .map(|(name, broker, topics)| Destination {
            name: name.into(),
            patterns: vec![topics.parse().expect("a pattern")],
            broker: broker.into(),
            order: Order::Key,
            on_dead: OnDead::BlockKey,
            retry: RetryPolicy::default(),
            start: Start::Beginning,
            paused: false,
        });
        use Feeds::{No, Or, Yes};
        for (consumer, source, expected) in [
            ("billing", Some("kafka"), [Yes, No, No, No]),
            ("billing", Some("rabbitmq"), [No, Yes, No, No]),
            ("billing", None, [Or("crm"), Yes, Or("events"), No]),
            ("mail", Some("inbox"), [No, No, No, No]),
            ("mail", None, [No, No, No, No]),
        ] {
            let found = all.each_ref().map(|one| feeds(one, &all, consumer, source));
            assert_eq!(found, expected, "{consumer} on {source:?}");
        }
    }
}
