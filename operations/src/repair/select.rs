//! Selects failures. Every command's filter becomes one [`Filter`], which reads either a
//! destination's delivery records or an inbox's dead letters.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};
use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::{
    Admin, DeadLetter, DeadLetterFilter, DeliveryState, ExceptionCursor, ExceptionFilter,
    ExceptionRow, InboxAdmin, Seq, TopicPattern,
};

use super::cause::{cause, group};
use crate::Error;

/// Rows per query.
pub(crate) const PAGE_ROWS: usize = 2_000;

/// How the name of a group of retrying messages starts. The rest is that of the dead ones.
pub(crate) const RETRYING_GROUP: &str = "r-";

type Time = DateTime<Utc>;

/// What is known of a failure.
#[derive(Default)]
pub(crate) struct Facts<'a> {
    pub position: i64,
    pub topic: &'a str,
    pub key: Option<&'a str>,
    pub error: &'a str,
    pub failed_at: Option<Time>,
    pub created_at: Option<Time>,
    pub is_untried: bool,
}

/// A delivery record, a dead letter, or the entry for either.
pub(crate) trait Failure {
    fn facts(&self) -> Facts<'_>;

    fn is_in_group(&self, name: &str) -> bool;
}

/// Reads failures in the order of their positions.
pub(crate) trait Source {
    type Row: Failure;

    /// Returns up to `limit` rows after a position, and where to continue unless they are the last.
    async fn after(
        &self,
        position: i64,
        limit: usize,
    ) -> Result<(Vec<Self::Row>, Option<i64>), Error>;

    /// Returns the first `limit` rows, and one more if there is one.
    async fn first(&self, limit: usize) -> Result<Vec<Self::Row>, Error> {
        let (mut all, mut next) = (Vec::new(), Some(0));
        while let Some(position) = next.filter(|_| all.len() <= limit) {
            let rows;
            (rows, next) = (self.after(position, PAGE_ROWS.min(limit + 1 - all.len()))).await?;
            all.extend(rows);
        }
        Ok(all)
    }
}

/// One step of a bounded search among failures.
#[derive(Debug)]
#[non_exhaustive]
pub struct Page<T> {
    /// The matches, oldest first.
    pub rows: Vec<T>,
    /// How many failures were examined.
    pub examined: u64,
    /// The seq or id after which to continue. `None`: there are no more.
    pub next: Option<i64>,
}

/// The most failures that one page examines.
const EXAMINED_MAX: u64 = 10_000;

/// Selects dead messages, or retrying ones. A message must match every field that is set. An
/// empty text matches nothing, because it is usually a script's unset variable.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Filter {
    /// The name of a [`Group`](crate::dead::Group). That of retrying messages implies `retrying`.
    pub group: Option<String>,
    /// A pattern that the topic matches.
    pub topic: Option<TopicPattern>,
    /// The exact key.
    pub key: Option<String>,
    /// Text that the last error contains.
    pub error: Option<String>,
    /// When the message was dead-lettered or last deferred, both ends included. An end without a
    /// fraction includes that entire second.
    pub failed_between: Option<(DateTime<Utc>, DateTime<Utc>)>,
    /// The message was enqueued at or after this time.
    pub since: Option<DateTime<Utc>>,
    /// The message was enqueued before this time.
    pub until: Option<DateTime<Utc>>,
    /// Selects expired messages too.
    pub expired: bool,
    /// Selects retrying messages instead of dead ones.
    pub retrying: bool,
    /// Leaves out the retrying messages that [only wait](ExceptionRow::is_untried) for their target.
    pub rejected_only: bool,
    /// The message's seq is one of these.
    pub seqs: Option<BTreeSet<Seq>>,
}

impl Filter {
    /// Returns whether it selects retrying messages, by `retrying` or by the name of its group.
    pub fn is_retrying(&self) -> bool {
        let group = self.group.as_deref();
        self.retrying || group.is_some_and(|name| name.starts_with(RETRYING_GROUP))
    }

    /// Returns whether a field is set that [`outbox_core::Selection::Dead`] cannot express.
    pub(crate) fn needs_scan(&self) -> bool {
        let texts = [&self.group, &self.key, &self.error];
        self.topic.is_some()
            || self.failed_between.is_some()
            || self.seqs.is_some()
            || texts.iter().any(|text| text.is_some())
    }

    pub(crate) fn state(&self) -> DeliveryState {
        match self.is_retrying() {
            true => DeliveryState::Retrying,
            false => DeliveryState::Dead,
        }
    }

    /// Returns `failed_between` as a range that excludes its end.
    fn window(&self) -> Result<Option<Range<Time>>, Error> {
        let Some((from, to)) = self.failed_between else {
            return Ok(None);
        };
        // Include the end's entire second or microsecond, so that the time that `outbox dead groups`
        // shows for the last failure matches it.
        let to = match to.timestamp_subsec_nanos() {
            0 => to + Duration::from_secs(1),
            _ => to + Duration::from_micros(1),
        };
        if from >= to {
            return Err(Error::EmptyWindow { from, to });
        }
        Ok(Some(from..to))
    }

    /// `failed` is the result of [`Self::window`].
    pub(crate) fn matches(&self, failure: &impl Failure, failed: Option<&Range<Time>>) -> bool {
        let facts = failure.facts();
        let is_key = |key: &str| !key.is_empty() && facts.key == Some(key);
        let has = |text: &str| !text.trim().is_empty() && facts.error.contains(text);
        self.topic.as_ref().is_none_or(|t| t.matches(facts.topic))
            && self.key.as_deref().is_none_or(is_key)
            && self.error.as_deref().is_none_or(has)
            && (self.seqs.as_ref()).is_none_or(|all| all.contains(&facts.position))
            && (self.since.is_none() || facts.created_at >= self.since)
            && (self.until.is_none() || facts.created_at < self.until)
            && failed.is_none_or(|range| facts.failed_at.is_some_and(|at| range.contains(&at)))
            && !(self.rejected_only && facts.is_untried)
            && (self.group.as_ref()).is_none_or(|name| failure.is_in_group(name))
    }

    /// Passes every matching record at `destination` to `take`.
    pub(crate) async fn each_record(
        &self,
        admin: &dyn Admin,
        destination: &str,
        mut take: impl FnMut(ExceptionRow),
    ) -> Result<(), Error> {
        let expired = self.expired.then_some(DeliveryState::Expired);
        for state in [self.state()].into_iter().chain(expired) {
            let records = Records(admin, destination, Some(state));
            let take = |row| {
                take(row);
                ControlFlow::Continue(())
            };
            self.each(&records, 0, take).await?;
        }
        Ok(())
    }

    /// Passes each match after a position to `take`, until that has enough.
    pub(crate) async fn each<S: Source>(
        &self,
        source: &S,
        after: i64,
        mut take: impl FnMut(S::Row) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let (failed, mut next) = (self.window()?, Some(after));
        while let Some(position) = next {
            let rows;
            (rows, next) = source.after(position, PAGE_ROWS).await?;
            let mut matches = rows
                .into_iter()
                .filter(|row| self.matches(row, failed.as_ref()));
            if matches.try_for_each(&mut take).is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Returns up to `limit` matches after a position, among about 10,000 failures at most.
    pub(crate) async fn page<S: Source>(
        &self,
        source: &S,
        after: i64,
        limit: usize,
    ) -> Result<Page<S::Row>, Error> {
        let failed = self.window()?;
        let (mut rows, mut examined, mut next) = (Vec::new(), 0, Some(after));
        while let Some(position) = next.filter(|_| rows.len() < limit && examined < EXAMINED_MAX) {
            let (mut last, size, read);
            (last, size) = (position, (examined as usize).clamp(200, PAGE_ROWS));
            (read, next) = source.after(position, size).await?;
            for row in read {
                if rows.len() == limit {
                    next = Some(last);
                    break;
                }
                (examined, last) = (examined + 1, row.facts().position);
                rows.extend(self.matches(&row, failed.as_ref()).then_some(row));
            }
        }
        Ok(Page {
            rows,
            examined,
            next,
        })
    }
}

/// The delivery records of one state at a destination.
pub(crate) struct Records<'a>(pub &'a dyn Admin, pub &'a str, pub Option<DeliveryState>);

impl Source for Records<'_> {
    type Row = ExceptionRow;

    async fn after(
        &self,
        seq: i64,
        limit: usize,
    ) -> Result<(Vec<ExceptionRow>, Option<i64>), Error> {
        let &Self(admin, destination, state) = self;
        let filter = ExceptionFilter {
            destination: Some(destination.to_owned()),
            state,
            after: Some(ExceptionCursor {
                seq,
                destination: None,
            }),
            limit,
        };
        let page = admin.exceptions(&filter).await?;
        Ok((page.rows, page.next.map(|next| next.seq)))
    }
}

impl Failure for ExceptionRow {
    fn facts(&self) -> Facts<'_> {
        Facts {
            position: self.seq,
            topic: &self.topic,
            key: self.key.as_deref(),
            error: self.last_error.as_deref().unwrap_or_default(),
            failed_at: self.updated_at,
            created_at: Some(self.created_at),
            is_untried: self.is_untried(),
        }
    }

    fn is_in_group(&self, name: &str) -> bool {
        let name = name.strip_prefix(RETRYING_GROUP).unwrap_or(name);
        !self.is_untried()
            && name == group(&self.destination, &self.topic, &cause(self.facts().error))
    }
}

/// The dead letters of one consumer or of all, and whether those that were applied since count.
pub(crate) struct DeadLetters<'a>(pub &'a dyn InboxAdmin, pub Option<String>, pub bool);

impl Source for DeadLetters<'_> {
    type Row = DeadLetter;

    async fn after(
        &self,
        after: i64,
        limit: usize,
    ) -> Result<(Vec<DeadLetter>, Option<i64>), Error> {
        let filter = DeadLetterFilter {
            after,
            limit: limit as u32,
            consumer: self.1.clone(),
            applied_since: self.2,
        };
        let letters = self.0.dead_letters(&filter).await?;
        let next = letters.get(limit - 1).map(|last| last.id);
        Ok((letters, next))
    }
}

impl Failure for DeadLetter {
    fn facts(&self) -> Facts<'_> {
        Facts {
            position: self.id,
            topic: &self.topic,
            error: &self.error,
            failed_at: Some(self.dead_at),
            ..Facts::default()
        }
    }

    fn is_in_group(&self, name: &str) -> bool {
        name == group(&self.consumer, &self.topic, &cause(&self.error))
    }
}
