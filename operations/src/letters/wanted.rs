//! Which dead letters are meant: by id, or by their consumer, cause, topic, text and time.

use std::ops::ControlFlow;

use chrono::Utc;
use outbox_core::{DeadLetter, DeadLetterFilter, InboxAdmin};

use super::content;
use crate::args::{LetterFilter, LetterSelection};
use crate::commands::dead::cause::{cause, group};
use crate::commands::dead::wanted::{Window, window};
use crate::exit::Problem;

/// Letters that are asked for at a time.
const PAGE_ROWS: u32 = 2_000;

/// A filter whose times are known.
pub(super) struct Wanted<'a> {
    filter: &'a LetterFilter,
    failed: Option<Window>,
    /// Also those whose message was applied since.
    pub applied_since: bool,
}

impl<'a> Wanted<'a> {
    pub fn new(filter: &'a LetterFilter, applied_since: bool) -> Result<Self, Problem> {
        let failed = window(&filter.failed_between, Utc::now())?;
        Ok(Self {
            filter,
            failed,
            applied_since,
        })
    }

    /// Tells `take` of every letter behind the id `after`, oldest first, until it has enough.
    pub async fn each(
        &self,
        inbox: &dyn InboxAdmin,
        after: i64,
        mut take: impl FnMut(DeadLetter) -> ControlFlow<()>,
    ) -> Result<(), Problem> {
        let mut page = DeadLetterFilter {
            consumer: self.filter.consumer.clone(),
            applied_since: self.applied_since,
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
        let of_topic = |topic: &outbox_core::TopicPattern| topic.matches(&letter.topic);
        let then = |(from, to)| (from..to).contains(&letter.dead_at);
        filter.topic.as_ref().is_none_or(of_topic)
            && filter
                .error
                .as_ref()
                .is_none_or(|text| letter.error.contains(text))
            && self.failed.is_none_or(then)
            && filter.group.as_ref().is_none_or(of_group)
    }
}

/// The ids that `args` names. One that is not there is told before anything is done.
pub(super) async fn selected(
    args: &LetterSelection,
    applied_since: bool,
    inbox: &dyn InboxAdmin,
) -> Result<Vec<i64>, Problem> {
    for id in &args.ids {
        content(inbox, *id).await?;
    }
    let mut ids = args.ids.clone();
    if ids.is_empty() {
        let take = |letter: DeadLetter| {
            ids.push(letter.id);
            ControlFlow::Continue(())
        };
        let wanted = Wanted::new(&args.filter, applied_since)?;
        wanted.each(inbox, 0, take).await?;
    }
    Ok(ids)
}
