//! Records that a consumer dead-lettered. They are in the inbox, in the consumer's own database.

pub mod redrive;
pub mod repair;

mod audit;
mod filter;

use std::ops::ControlFlow;

use outbox_core::{DeadLetter, DeadLetterContent, InboxAdmin};
use serde::Serialize;
use serde_json::{Value, json};

use crate::Error;
use crate::dead::groups::{Counter, Grouped, Place};
use crate::repair::select::Failure;
use crate::text::payload;
use filter::selected;
pub use filter::{Filter, Letters, page};

/// One page of [`list`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Listed {
    /// The dead letters, oldest first.
    pub letters: Vec<DeadLetter>,
    /// Pass it to --after for the next page; null at the end.
    pub next: Option<i64>,
}

/// The result of [`show`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Shown {
    /// The dead letter.
    #[serde(flatten)]
    pub letter: DeadLetter,
    /// JSON as it is, other text as a string, bytes as `{"hex": "…"}`; null when there is none.
    pub key: Option<Value>,
    /// The record's content type, if it had one.
    pub content_type: Option<String>,
    /// The record's headers, as an object.
    pub headers: Value,
    /// As `key`.
    pub payload: Value,
}

/// What would be done.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Planned {
    /// How many dead letters are selected.
    pub letters: usize,
    /// Always `true`.
    pub dry_run: bool,
}

/// The result of [`ForgetPlan::execute`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Forgotten {
    /// The ids of the deleted dead letters.
    pub forgotten: Vec<i64>,
}

/// Dead letters that are selected for deletion.
#[derive(Debug)]
pub struct ForgetPlan {
    letters: audit::Selected,
}

/// Returns up to `limit` matching letters with an id greater than `after`. A limit of 0 counts
/// as 1.
pub async fn list(
    inbox: &dyn InboxAdmin,
    filter: &Filter,
    after: i64,
    limit: usize,
) -> Result<Listed, Error> {
    let mut letters = Vec::new();
    let take = |letter| {
        letters.push(letter);
        match letters.len() < limit {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    };
    filter.each(inbox, after, take).await?;
    let full = letters.len() >= limit;
    let next = letters.last().filter(|_| full).map(|letter| letter.id);
    Ok(Listed { letters, next })
}

/// Groups the matching letters by cause.
pub async fn groups(inbox: &dyn InboxAdmin, filter: &Filter) -> Result<Grouped, Error> {
    let mut counter = Counter::default();
    let take = |letter: DeadLetter| {
        let place = Place::Consumer(letter.consumer.clone());
        counter.count(place, letter.facts(), json!(letter.id));
        ControlFlow::Continue(())
    };
    filter.each(inbox, 0, take).await?;
    Ok(counter.grouped())
}

/// Returns one letter with its key, headers and payload.
pub async fn show(inbox: &dyn InboxAdmin, id: i64) -> Result<Shown, Error> {
    content(inbox, id).await.map(Shown::from)
}

/// Plans to delete `letters` without applying their records.
///
/// # Errors
/// [`Error::UnknownLetter`] if an id does not exist.
pub async fn plan_forget(inbox: &dyn InboxAdmin, letters: &Letters) -> Result<ForgetPlan, Error> {
    let letters = selected(inbox, letters).await?;
    Ok(ForgetPlan { letters })
}

impl ForgetPlan {
    /// Returns how many letters would be deleted.
    pub fn preview(&self) -> Planned {
        Planned::of(&self.letters.ids)
    }

    /// Deletes the letters permanently, one transaction each.
    pub async fn execute(self, inbox: &dyn InboxAdmin) -> Result<Forgotten, Error> {
        repair::delete(inbox, &self.letters.ids).await?;
        Ok(Forgotten {
            forgotten: self.letters.ids,
        })
    }
}

impl Planned {
    fn of(ids: &[i64]) -> Self {
        Self {
            letters: ids.len(),
            dry_run: true,
        }
    }
}

/// Returns one letter with its content.
async fn content(inbox: &dyn InboxAdmin, id: i64) -> Result<DeadLetterContent, Error> {
    inbox
        .dead_letter_content(id)
        .await?
        .ok_or(Error::UnknownLetter(id))
}

impl From<DeadLetterContent> for Shown {
    fn from(content: DeadLetterContent) -> Self {
        Self {
            letter: content.letter,
            key: content.key.as_deref().map(payload),
            content_type: content.content_type,
            headers: serde_json::from_str(&content.headers).unwrap_or_default(),
            payload: payload(&content.payload),
        }
    }
}
