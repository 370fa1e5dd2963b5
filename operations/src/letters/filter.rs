//! Selects dead letters by id, or by consumer, cause, topic, text and time.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use chrono::{DateTime, Utc};
use outbox_core::{DeadLetter, DeadLetterFilter, InboxAdmin, TopicPattern};

use super::content;
use crate::Error;
use crate::dead::cause::{cause, group};
use crate::dead::detail::Tally;
use crate::dead::filter::{Page, Window, window};

/// Letters per query.
const PAGE_ROWS: u32 = 2_000;

/// The dead letters that an operation applies to.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Letters {
    /// These letters. An empty list selects none.
    Ids(Vec<i64>),
    /// The letters that match. The default filter matches all whose message is still unapplied.
    Matching(Filter),
}

/// Selects dead letters. A letter must match every field that is set.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Filter {
    /// The consumer that dead-lettered the record.
    pub consumer: Option<String>,
    /// The name of a [`Group`](crate::dead::Group).
    pub group: Option<String>,
    /// A pattern that the topic matches.
    pub topic: Option<TopicPattern>,
    /// Text that the error contains.
    pub error: Option<String>,
    /// When the record was dead-lettered, both ends included. An end without a fraction includes
    /// that entire second.
    pub failed_between: Option<(DateTime<Utc>, DateTime<Utc>)>,
    /// Also those whose message was applied since.
    pub applied_since: bool,
    /// The letter's id is one of these.
    pub ids: Option<BTreeSet<i64>>,
}

/// A validated filter.
pub(super) struct Matcher<'a> {
    filter: &'a Filter,
    failed: Option<Window>,
}

impl<'a> Matcher<'a> {
    pub fn new(filter: &'a Filter) -> Result<Self, Error> {
        let failed = window(filter.failed_between)?;
        Ok(Self { filter, failed })
    }

    /// Passes each letter after the id `after` to `take`, oldest first, until it has enough.
    pub async fn each(
        &self,
        inbox: &dyn InboxAdmin,
        after: i64,
        mut take: impl FnMut(DeadLetter) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let mut page = DeadLetterFilter {
            consumer: self.filter.consumer.clone(),
            applied_since: self.filter.applied_since,
            after,
            limit: PAGE_ROWS,
        };
        loop {
            let letters = inbox.dead_letters(&page).await?;
            let Some(last) = letters.last() else {
                return Ok(());
            };
            page.after = last.id;
            let mut wanted = letters.into_iter().filter(|letter| self.matches(letter));
            if wanted.try_for_each(&mut take).is_break() {
                return Ok(());
            }
        }
    }

    fn matches(&self, letter: &DeadLetter) -> bool {
        let filter = self.filter;
        let of_group = |wanted: &String| {
            *wanted == group(&letter.consumer, &letter.topic, &cause(&letter.error))
        };
        let of_topic = |topic: &TopicPattern| topic.matches(&letter.topic);
        let then = |(from, to)| (from..to).contains(&letter.dead_at);
        filter.topic.as_ref().is_none_or(of_topic)
            && filter
                .error
                .as_ref()
                .is_none_or(|text| letter.error.contains(text))
            && filter
                .ids
                .as_ref()
                .is_none_or(|ids| ids.contains(&letter.id))
            && self.failed.is_none_or(then)
            && filter.group.as_ref().is_none_or(of_group)
    }
}

/// The ids that `letters` names, and their causes. One that is not there is reported before
/// anything is done.
pub(super) async fn selected(
    inbox: &dyn InboxAdmin,
    letters: &Letters,
) -> Result<(Vec<i64>, Tally), Error> {
    let (mut selected, mut tally) = (Vec::new(), Tally::default());
    let mut take = |letter: DeadLetter| {
        tally.count(&letter.topic, Some(&letter.error));
        selected.push(letter.id);
        ControlFlow::Continue(())
    };
    match letters {
        Letters::Ids(ids) => {
            for &id in ids {
                let _ = take(content(inbox, id).await?.letter);
            }
        }
        Letters::Matching(filter) => Matcher::new(filter)?.each(inbox, 0, take).await?,
    }
    Ok((selected, tally))
}

/// Like [`list`](super::list), but examines about 10,000 letters at most.
pub async fn page(
    inbox: &dyn InboxAdmin,
    filter: &Filter,
    after: i64,
    limit: usize,
) -> Result<Page<DeadLetter>, Error> {
    let (wanted, mut page) = (Matcher::new(filter)?, Page::after(after));
    while let Some((after, rows)) = page.wants(limit) {
        let next = DeadLetterFilter {
            consumer: filter.consumer.clone(),
            applied_since: filter.applied_since,
            after,
            limit: rows as u32,
        };
        let letters = inbox.dead_letters(&next).await?;
        let is_last = letters.len() < rows;
        let letters = letters.into_iter();
        let letters = letters.map(|letter| (letter.id, wanted.matches(&letter).then_some(letter)));
        page.take(letters.collect(), is_last, limit);
    }
    Ok(page)
}
