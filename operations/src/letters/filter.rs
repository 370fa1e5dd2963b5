//! Selects dead letters by id, or by consumer, cause, topic, text and time.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use chrono::{DateTime, Utc};
use outbox_core::{DeadLetter, InboxAdmin, TopicPattern};

use super::audit::Selected;
use super::content;
use crate::Error;
use crate::repair::select::{self, DeadLetters, Page};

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

impl Filter {
    fn search<'a>(&self, inbox: &'a dyn InboxAdmin) -> (select::Filter, DeadLetters<'a>) {
        let filter = select::Filter {
            group: self.group.clone(),
            topic: self.topic.clone(),
            error: self.error.clone(),
            failed_between: self.failed_between,
            seqs: self.ids.clone(),
            ..select::Filter::default()
        };
        (
            filter,
            DeadLetters(inbox, self.consumer.clone(), self.applied_since),
        )
    }

    /// Passes each letter after the id `after` to `take`, oldest first, until it has enough.
    pub(super) async fn each(
        &self,
        inbox: &dyn InboxAdmin,
        after: i64,
        take: impl FnMut(DeadLetter) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let (filter, letters) = self.search(inbox);
        filter.each(&letters, after, take).await
    }
}

/// Returns the letters that `letters` names. One that is not there is reported before anything is
/// done.
pub(super) async fn selected(inbox: &dyn InboxAdmin, letters: &Letters) -> Result<Selected, Error> {
    let mut selected = Selected::default();
    let mut take = |letter| {
        selected.add(letter);
        ControlFlow::Continue(())
    };
    match letters {
        Letters::Ids(ids) => {
            for &id in ids {
                let _ = take(content(inbox, id).await?.letter);
            }
        }
        Letters::Matching(filter) => filter.each(inbox, 0, take).await?,
    }
    Ok(selected)
}

/// Like [`list`](super::list), but examines about 10,000 letters at most.
pub async fn page(
    inbox: &dyn InboxAdmin,
    filter: &Filter,
    after: i64,
    limit: usize,
) -> Result<Page<DeadLetter>, Error> {
    let (filter, letters) = filter.search(inbox);
    filter.page(&letters, after, limit).await
}
