//! The targets within a broker, and what a publish reports about them.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::broker::{Answer, Loss};
use crate::message::{Pending, Seq};

/// Returns the target of a topic and key.
type Naming = dyn Fn(&Arc<str>, Option<&str>) -> Arc<str> + Send + Sync;

/// Returns the partition of a message.
type Partitioning = dyn Fn(&Pending) -> usize + Send + Sync;

/// How a broker's messages divide into targets.
///
/// A target is the smallest part of a broker that can fail or be slow alone: a partition, a queue,
/// a webhook's URL. The relay keeps one window and one backoff for each. A failure counts against a
/// message only if other messages succeed at the same target.
#[derive(Clone, Default)]
pub struct Targets {
    division: Division,
    is_independent: bool,
    partitioning: Option<Arc<Partitioning>>,
    max_hold: Option<Duration>,
}

#[derive(Clone, Default)]
enum Division {
    One,
    #[default]
    ByTopic,
    Named(Arc<Naming>),
}

impl Targets {
    /// Each topic is a target. This is the default.
    pub fn by_topic() -> Self {
        Self::default()
    }

    /// All messages go to the same target. While it is slow or unavailable, they wait at the cursor
    /// and get no delivery records.
    pub fn one() -> Self {
        Self {
            division: Division::One,
            ..Self::default()
        }
    }

    /// `name` returns the target of a topic and key. It must be quick, and always return the same
    /// name for the same arguments. The relay never shows a name, so it may contain a secret.
    pub fn named(
        name: impl Fn(&Arc<str>, Option<&str>) -> Arc<str> + Send + Sync + 'static,
    ) -> Self {
        Self {
            division: Division::Named(Arc::new(name)),
            ..Self::default()
        }
    }

    /// Declares that calls may run concurrently, and that none waits for another target.
    ///
    /// Each batch then has the messages of one target. A target has at most one call of each
    /// [`Attempt`] in progress, and those two never share an ordered key. Without this, the relay
    /// makes one call at a time for all targets, so the slowest one sets the pace.
    #[must_use]
    pub fn independent(mut self) -> Self {
        (self.is_independent, self.partitioning) = (true, None);
        self
    }

    /// Declares that calls may run concurrently if they share no partition. Otherwise the targets
    /// are like serial ones: a call has messages of any of them, and the slowest sets the pace.
    ///
    /// `partition` must be quick, and return the same number for all messages of one topic and key.
    /// Consecutive numbers overlap best. To change it, set [`Response::targets`].
    #[must_use]
    pub fn pipelined(
        mut self,
        partition: impl Fn(&Pending) -> usize + Send + Sync + 'static,
    ) -> Self {
        self.is_independent = false;
        self.partitioning = Some(Arc::new(partition));
        self
    }

    /// Returns the same targets with one call at a time, for a wrapper that needs that.
    #[must_use]
    pub fn serial(mut self) -> Self {
        (self.is_independent, self.partitioning) = (false, None);
        self
    }

    /// Lets a [`crate::Class::Transient`] failure use an attempt although nothing succeeds at its
    /// target, once the message has been held for `limit`. The relay reads it with
    /// [`crate::Broker::targets`], and ignores it in a [`Response`].
    #[must_use]
    pub fn with_max_hold(mut self, limit: Duration) -> Self {
        self.max_hold = Some(limit);
        self
    }

    /// Returns the [limit](Self::with_max_hold) on holding a rejected message, if there is one.
    pub fn max_hold(&self) -> Option<Duration> {
        self.max_hold
    }

    /// Returns whether the targets are [independent](Self::independent).
    pub fn is_independent(&self) -> bool {
        self.is_independent
    }

    /// Returns whether the targets are [pipelined](Self::pipelined).
    pub fn is_pipelined(&self) -> bool {
        self.partitioning.is_some()
    }

    /// Returns the partition of `message`, which is 0 unless the targets are
    /// [pipelined](Self::pipelined).
    pub fn partition(&self, message: &Pending) -> usize {
        self.partitioning.as_ref().map_or(0, |of| of(message))
    }

    /// Returns whether there is only [one](Self::one) target.
    pub fn is_one(&self) -> bool {
        matches!(self.division, Division::One)
    }

    /// Returns the name of the target for a topic and key.
    pub fn of(&self, topic: &Arc<str>, key: Option<&str>) -> Arc<str> {
        match &self.division {
            Division::One => Arc::default(),
            Division::ByTopic => topic.clone(),
            Division::Named(name) => name(topic, key),
        }
    }
}

impl PartialEq for Targets {
    /// Named and pipelined targets equal only their clones.
    fn eq(&self, other: &Self) -> bool {
        let is_same = match (&self.division, &other.division) {
            (Division::Named(own), Division::Named(other)) => Arc::ptr_eq(own, other),
            (own, other) => std::mem::discriminant(own) == std::mem::discriminant(other),
        };
        let has_same_partitions = match (&self.partitioning, &other.partitioning) {
            (Some(own), Some(other)) => Arc::ptr_eq(own, other),
            (own, other) => own.is_none() && other.is_none(),
        };
        is_same
            && has_same_partitions
            && (self.is_independent, self.max_hold) == (other.is_independent, other.max_hold)
    }
}

impl fmt::Debug for Targets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Targets")
            .field("is_one", &self.is_one())
            .field("is_independent", &self.is_independent)
            .field("is_pipelined", &self.is_pipelined())
            .finish_non_exhaustive()
    }
}

/// What a call of [`crate::Broker::deliver`] contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Attempt {
    /// Messages that are expected to succeed. With serial [`Targets`], retries can follow them.
    First,
    /// Only messages that have failed before. The call must leave a part of the target's
    /// concurrency to first attempts.
    Retry,
}

/// An [`Answer`], and what else the broker has reported.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Response {
    /// What became of each message.
    pub answer: Answer,
    /// How long the broker wants no requests. It applies to the targets of the messages that failed
    /// with [`crate::Class::Outage`], and to all targets after [`crate::Stopped::Outage`].
    /// Without it, a serial target that fails also waits four times as long as its call took.
    pub retry_after: Option<Duration>,
    /// Messages that failed with [`crate::Class::Transient`] and that no retry can help, if the
    /// failure is their own. HTTP 422 is an example. They are dead at their first used attempt.
    pub invalid: Vec<Seq>,
    /// What [`crate::Broker::targets`] returns from now on, if this call has changed that: it may
    /// have found that a part of a target fails alone. The outcomes count for the new targets.
    /// Independent targets cannot change.
    pub targets: Option<Targets>,
    /// The losses that this call has revealed. Each is reported once, so a wrapper that builds its
    /// own response must carry them over.
    pub losses: Vec<Loss>,
}

impl From<Answer> for Response {
    fn from(answer: Answer) -> Self {
        Self {
            answer,
            retry_after: None,
            invalid: Vec::new(),
            targets: None,
            losses: Vec::new(),
        }
    }
}
