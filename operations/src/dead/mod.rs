//! Messages that did not go through: list, group, retry, resend, discard, unblock and edit them.

pub mod edit;
pub mod repair;
pub mod retry;
pub mod trial;

mod filter;
pub(crate) mod groups;
mod numbers;
pub(crate) mod order;
pub(crate) mod patch;

use chrono::{DateTime, Utc};
use outbox_core::{
    Admin, Edited, ExceptionCursor, ExceptionFilter, ExceptionRow, Headers, MessageDetail,
    RequestAction, Selection, Seq,
};
use serde::Serialize;
use serde_json::Value;
use uuid::Uuid;

use crate::repair::destination::{Destination, Target};
use crate::repair::detail::Tally;
pub use crate::repair::select::{Filter, Page};
use crate::repair::select::{Records, Source};
use crate::repair::watch::seqs;
use crate::request::unknown;
use crate::text::payload;
use crate::{Error, Requested};
pub use filter::{Messages, page};
pub use groups::{Group, Grouped, Place, groups};
pub use order::reordered;

/// A resend, discard or unblock that has not been requested yet.
#[derive(Debug)]
pub struct RequestPlan {
    destination: String,
    action: RequestAction,
    target: Target,
    unknown: Vec<Uuid>,
    tally: Tally,
}

/// Plans `action` for `messages`. The plan of a discard never includes a message that is
/// dead-lettered after this call.
pub async fn plan(
    admin: &dyn Admin,
    destination: &str,
    action: RequestAction,
    messages: &Messages,
) -> Result<RequestPlan, Error> {
    let mut tally = None;
    let target = match messages {
        Messages::Ids(ids) if action == RequestAction::Resend => {
            Target::Selected(Selection::Ids(ids.clone()))
        }
        // A sent message can only be resent, so other actions skip it.
        Messages::Ids(ids) => Target::Selected(Selection::Open(ids.clone())),
        // A discard must not include messages that die while the user is confirming it.
        Messages::Matching(filter)
            if filter.is_retrying() || filter.needs_scan() || action == RequestAction::Discard =>
        {
            let (picked, causes) = filter::picked(admin, destination, filter).await?;
            tally = Some(causes);
            Target::of(filter.is_retrying(), seqs(&picked))
        }
        Messages::Matching(filter) => Target::Selected(Selection::Dead {
            since: filter.since,
            until: filter.until,
            expired: filter.expired,
        }),
    };
    Ok(RequestPlan {
        destination: destination.to_owned(),
        action,
        unknown: unknown(admin, destination, &target.selection()).await?,
        target,
        tally: match tally {
            Some(tally) => tally,
            None => filter::sampled(admin, destination, messages).await?,
        },
    })
}

impl RequestPlan {
    /// Counts the messages that would be requested.
    ///
    /// # Errors
    /// [`Error::NoMatch`] if there are none.
    pub async fn preview(&self, admin: &dyn Admin) -> Result<Requested, Error> {
        let count = admin
            .count(&self.destination, &self.target.selection())
            .await?;
        Ok(Requested {
            dry_run: true,
            unknown: self.unknown.clone(),
            ..Requested::new(&self.destination, self.action, count)?
        })
    }

    /// Stores the request. The relay that leads the destination carries it out.
    ///
    /// # Errors
    /// [`Error::NoMatch`] if it selects no message.
    pub async fn execute(self, admin: &dyn Admin) -> Result<Requested, Error> {
        let destination = Destination::new(admin, &self.destination, &self.tally, None);
        let messages = destination.request(self.action, &self.target, None).await?;
        Ok(Requested {
            unknown: self.unknown,
            ..Requested::new(&self.destination, self.action, messages)?
        })
    }
}

/// One page of [`list`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Listed {
    /// The delivery records, by seq and destination.
    pub exceptions: Vec<ExceptionRow>,
    /// Pass it to --after for the next page; null at the end.
    pub next: Option<ExceptionCursor>,
}

/// Returns up to `filter.limit` delivery records, even if the store's own pages are smaller.
pub async fn list(admin: &dyn Admin, filter: &ExceptionFilter) -> Result<Listed, Error> {
    let limit = filter.limit;
    let (mut exceptions, mut next) = (Vec::new(), filter.after.clone());
    // A store may return a smaller page.
    while exceptions.len() < limit {
        let filter = ExceptionFilter {
            destination: filter.destination.clone(),
            state: filter.state,
            after: next,
            limit: limit - exceptions.len(),
        };
        let page = admin.exceptions(&filter).await?;
        exceptions.extend(page.rows);
        next = page.next;
        if next.is_none() {
            break;
        }
    }
    Ok(Listed { exceptions, next })
}

/// The result of [`show`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Shown {
    /// The message as it was committed.
    #[serde(flatten)]
    pub message: MessageDetail,
    /// JSON as it is, other text as a string, bytes as `{"hex": "…"}`.
    pub payload: Value,
    /// Its delivery records, with their attempts and errors.
    pub failures: Vec<ExceptionRow>,
    /// The edited copies that destinations get instead.
    pub edits: Vec<ShownEdit>,
}

/// What one destination receives instead of the committed payload and headers.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct ShownEdit {
    /// The destination.
    pub destination: String,
    /// When the message was last edited.
    pub at: DateTime<Utc>,
    /// The login that edited it, if the store has logins.
    pub by: Option<String>,
    /// Encoded like [`Shown::payload`].
    pub payload: Value,
    /// All headers.
    pub headers: Headers,
}

impl From<Edited> for ShownEdit {
    fn from(edited: Edited) -> Self {
        Self {
            destination: edited.destination,
            at: edited.at,
            by: edited.by,
            payload: payload(&edited.payload),
            headers: edited.headers,
        }
    }
}

/// Returns one message with its state, failures and edits at every destination.
pub async fn show(admin: &dyn Admin, id: Uuid) -> Result<Shown, Error> {
    let mut message = admin.message(id).await?.ok_or(Error::UnknownMessage(id))?;
    let payload = payload(&message.payload);
    let edits = std::mem::take(&mut message.edits);
    let edits = edits.into_iter().map(ShownEdit::from).collect();
    let mut failures = Vec::new();
    for (destination, _) in &message.statuses {
        failures.extend(record(admin, destination, message.seq).await?);
    }
    Ok(Shown {
        failures,
        message,
        payload,
        edits,
    })
}

/// Returns the word for the state of `message` at `destination`.
pub(crate) fn state_at<'a>(message: &'a MessageDetail, destination: &str) -> &'a str {
    let mut statuses = message.statuses.iter();
    let status = statuses.find(|(name, _)| name == destination);
    status.map_or("unrouted", |(_, state)| state)
}

fn wrong_state(action: &'static str, message: &MessageDetail, destination: &str) -> Error {
    Error::WrongState {
        action,
        id: message.id,
        destination: destination.to_owned(),
        state: state_at(message, destination).replace("parked_from", "parked"),
    }
}

/// Returns the delivery record of one message at `destination`.
pub(crate) async fn record(
    admin: &dyn Admin,
    destination: &str,
    seq: Seq,
) -> Result<Option<ExceptionRow>, Error> {
    let (rows, _) = Records(admin, destination, None).after(seq - 1, 1).await?;
    Ok(rows.into_iter().find(|row| row.seq == seq))
}
