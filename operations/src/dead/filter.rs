//! Selects failures by cause, topic, key, text and time.

use std::collections::BTreeSet;
use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::{
    Admin, DeliveryState, ExceptionCursor, ExceptionFilter, ExceptionRow, Seq, TopicPattern,
};
use uuid::Uuid;

use super::cause::{cause, group};
use super::detail::Tally;
use crate::Error;

/// Rows per query.
pub(crate) const PAGE_ROWS: usize = 2_000;

/// How the name of a group of retrying messages starts. The rest is that of the dead ones.
pub(super) const RETRYING_GROUP: &str = "r-";

/// The messages that an operation applies to.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Messages {
    /// These messages. An empty list selects none.
    Ids(Vec<Uuid>),
    /// The messages that match. The default filter matches all dead ones.
    Matching(Filter),
}

/// Selects dead messages, or retrying ones. A message must match every field that is set.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Filter {
    /// The name of a [`Group`](super::Group). That of retrying messages implies `retrying`.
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
    pub(super) fn needs_scan(&self) -> bool {
        let texts = [&self.group, &self.key, &self.error];
        self.topic.is_some()
            || self.failed_between.is_some()
            || self.seqs.is_some()
            || texts.iter().any(|text| text.is_some())
    }

    pub(super) fn state(&self) -> DeliveryState {
        match self.is_retrying() {
            true => DeliveryState::Retrying,
            false => DeliveryState::Dead,
        }
    }
}

/// A validated filter.
pub(super) struct Matcher<'a> {
    filter: &'a Filter,
    failed: Option<Window>,
}

/// A start and an end time.
pub(crate) type Window = (DateTime<Utc>, DateTime<Utc>);

/// Converts a filter's `failed_between` to a range that excludes its end.
pub(crate) fn window(failed_between: Option<Window>) -> Result<Option<Window>, Error> {
    let Some((from, to)) = failed_between else {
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
    Ok(Some((from, to)))
}

impl<'a> Matcher<'a> {
    pub fn new(filter: &'a Filter) -> Result<Self, Error> {
        let failed = window(filter.failed_between)?;
        Ok(Self { filter, failed })
    }

    /// Passes every matching row at `destination` to `take`.
    pub async fn each(
        &self,
        admin: &dyn Admin,
        destination: &str,
        mut take: impl FnMut(ExceptionRow),
    ) -> Result<(), Error> {
        let mut states = vec![self.filter.state()];
        states.extend(self.filter.expired.then_some(DeliveryState::Expired));
        for state in states {
            let matching = |row| {
                if self.matches(&row) {
                    take(row);
                }
            };
            each(admin, destination, state, matching).await?;
        }
        Ok(())
    }

    fn matches(&self, row: &ExceptionRow) -> bool {
        let filter = self.filter;
        let error = row.last_error.as_deref().unwrap_or_default();
        let failed_then = |(from, to)| row.updated_at.is_some_and(|at| (from..to).contains(&at));
        let is_in_group = |name: &str| {
            let name = name.strip_prefix(RETRYING_GROUP).unwrap_or(name);
            !row.is_untried() && name == group(&row.destination, &row.topic, &cause(error))
        };
        filter
            .topic
            .as_ref()
            .is_none_or(|topic| topic.matches(&row.topic))
            && filter
                .key
                .as_ref()
                .is_none_or(|key| row.key.as_ref() == Some(key))
            && filter
                .error
                .as_ref()
                .is_none_or(|text| error.contains(text))
            && filter.seqs.as_ref().is_none_or(|s| s.contains(&row.seq))
            && filter.since.is_none_or(|since| row.created_at >= since)
            && filter.until.is_none_or(|until| row.created_at < until)
            && self.failed.is_none_or(failed_then)
            && !(filter.rejected_only && row.is_untried())
            && filter.group.as_deref().is_none_or(is_in_group)
    }
}

/// Passes every row of one state at a destination to `take`, by seq.
async fn each(
    admin: &dyn Admin,
    destination: &str,
    state: DeliveryState,
    mut take: impl FnMut(ExceptionRow),
) -> Result<(), Error> {
    let mut filter = ExceptionFilter {
        destination: Some(destination.to_owned()),
        state: Some(state),
        after: None,
        limit: PAGE_ROWS,
    };
    loop {
        let page = admin.exceptions(&filter).await?;
        page.rows.into_iter().for_each(&mut take);
        if page.next.is_none() {
            return Ok(());
        }
        filter.after = page.next;
    }
}

/// Returns `of` for every message at `destination` that matches `filter`, and their causes.
pub(super) async fn picked<T>(
    admin: &dyn Admin,
    destination: &str,
    filter: &Filter,
    of: impl Fn(&ExceptionRow) -> T,
) -> Result<(Vec<T>, Tally), Error> {
    let (mut picked, mut tally) = (Vec::new(), Tally::default());
    let take = |row: ExceptionRow| {
        tally.count(&row.topic, row.last_error.as_deref());
        picked.push(of(&row));
    };
    Matcher::new(filter)?.each(admin, destination, take).await?;
    Ok((picked, tally))
}

/// Returns the causes of the first of `messages`, without reading all of them.
pub(super) async fn sampled(
    admin: &dyn Admin,
    destination: &str,
    messages: &Messages,
) -> Result<Tally, Error> {
    let (rows, is_partial) = match messages {
        Messages::Matching(filter) => {
            let page = page(admin, destination, filter, 0, PAGE_ROWS).await?;
            (page.rows, page.next.is_some() || filter.expired)
        }
        Messages::Ids(ids) => {
            let mut rows = Vec::new();
            if let Some(id) = ids.first()
                && let Some(message) = admin.message(*id).await?
            {
                rows.extend(super::record(admin, destination, message.seq).await?);
            }
            (rows, ids.len() > 1)
        }
    };
    let mut tally = Tally::default();
    tally.is_mixed = is_partial;
    for row in rows {
        tally.count(&row.topic, row.last_error.as_deref());
    }
    Ok(tally)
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

impl<T> Page<T> {
    /// The most failures that one call examines.
    const EXAMINED_MAX: u64 = 10_000;

    pub(crate) fn after(position: i64) -> Self {
        Self {
            rows: Vec::new(),
            examined: 0,
            next: Some(position),
        }
    }

    /// Returns where to read next and how many rows, or `None` if the page is complete.
    pub(crate) fn wants(&self, limit: usize) -> Option<(i64, usize)> {
        let has_room = self.rows.len() < limit && self.examined < Self::EXAMINED_MAX;
        let rows = (self.examined as usize).clamp(200, PAGE_ROWS);
        self.next.filter(|_| has_room).map(|next| (next, rows))
    }

    /// Takes the matches among `rows`, each with its position, until there are `limit`.
    pub(crate) fn take(&mut self, rows: Vec<(i64, Option<T>)>, is_last: bool, limit: usize) {
        for (position, row) in rows {
            if self.rows.len() == limit {
                return;
            }
            self.rows.extend(row);
            (self.examined, self.next) = (self.examined + 1, Some(position));
        }
        self.next = self.next.filter(|_| !is_last);
    }
}

/// Returns up to `limit` messages at `destination` that match `filter` and come after the seq
/// `after`. It examines about 10,000 dead or retrying messages at most.
pub async fn page(
    admin: &dyn Admin,
    destination: &str,
    filter: &Filter,
    after: Seq,
    limit: usize,
) -> Result<Page<ExceptionRow>, Error> {
    let (wanted, mut page) = (Matcher::new(filter)?, Page::after(after));
    while let Some((seq, rows)) = page.wants(limit) {
        let next = ExceptionFilter {
            destination: Some(destination.to_owned()),
            state: Some(filter.state()),
            after: Some(ExceptionCursor {
                seq,
                destination: None,
            }),
            limit: rows,
        };
        let read = admin.exceptions(&next).await?;
        let rows = read.rows.into_iter();
        let rows = rows.map(|row| (row.seq, wanted.matches(&row).then_some(row)));
        page.take(rows.collect(), read.next.is_none(), limit);
    }
    Ok(page)
}
