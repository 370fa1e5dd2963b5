//! "Retry now": makes retrying messages due, and ends the backoff of their targets.

use outbox_core::{Admin, RequestAction, Seq, store_rules};
use serde::Serialize;
use uuid::Uuid;

use super::Filter;
use super::filter::{Messages, picked, sampled};
use crate::Error;
use crate::repair::destination::Destination;
use crate::repair::detail::Tally;
use crate::repair::watch;

/// The result of a retry, or its preview.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Retried {
    /// The destination.
    pub destination: String,
    /// Always `retry`.
    pub action: &'static str,
    /// How many retrying messages become due. Their count of attempts restarts.
    pub messages: u64,
    /// Every backoff of the destination ends, so messages without a record are tried too.
    pub entire_destination: bool,
    /// Nothing was requested.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// A retry that has not been requested yet.
#[derive(Debug)]
pub struct RetryPlan {
    seqs: Vec<Seq>,
    preview: Retried,
    tally: Tally,
}

/// Plans to retry `messages`, or with `None` everything that waits for `destination`. A filter
/// selects among the retrying messages. An id may also be that of a pending one.
///
/// # Errors
/// [`Error::NoMatch`] if `messages` selects none, and [`Error::WrongState`] or
/// [`Error::UnknownMessage`] if an id is not that of a retrying or pending message.
pub async fn plan(
    admin: &dyn Admin,
    destination: &str,
    messages: Option<&Messages>,
) -> Result<RetryPlan, Error> {
    let all = Messages::Matching(Filter::default());
    let (seqs, tally, entire_destination) = match messages.unwrap_or(&all) {
        named @ Messages::Ids(ids) => {
            let tally = sampled(admin, destination, named).await?;
            let (seqs, has_pending) = by_id(admin, destination, ids).await?;
            (seqs, tally, has_pending)
        }
        Messages::Matching(filter) => {
            let filter = Filter {
                retrying: true,
                ..filter.clone()
            };
            let (picked, tally) = picked(admin, destination, &filter).await?;
            (watch::seqs(&picked), tally, messages.is_none())
        }
    };
    let destination = destination.to_owned();
    if seqs.is_empty() && !entire_destination {
        return Err(Error::NoMatch {
            action: RequestAction::Resend,
            destination,
        });
    }
    let preview = Retried {
        destination,
        action: "retry",
        messages: seqs.len() as u64,
        entire_destination,
        dry_run: true,
    };
    Ok(RetryPlan {
        seqs,
        preview,
        tally,
    })
}

/// Returns the seqs of the retrying messages, and whether one is pending. That has no record which
/// a request could name.
async fn by_id(
    admin: &dyn Admin,
    destination: &str,
    ids: &[Uuid],
) -> Result<(Vec<Seq>, bool), Error> {
    let (mut seqs, mut has_pending) = (Vec::new(), false);
    for &id in ids {
        let message = admin.message(id).await?.ok_or(Error::UnknownMessage(id))?;
        match super::state_at(&message, destination) {
            "retrying" => seqs.push(message.seq),
            "pending" => has_pending = true,
            _ => return Err(super::wrong_state("retry", &message, destination)),
        }
    }
    Ok((store_rules::selected(seqs), has_pending))
}

impl RetryPlan {
    /// Returns what would be requested.
    pub fn preview(&self) -> &Retried {
        &self.preview
    }

    /// Stores the request, and returns without waiting for the relay.
    pub async fn execute(self, admin: &dyn Admin) -> Result<Retried, Error> {
        let destination = Destination::new(admin, &self.preview.destination, &self.tally, None);
        destination
            .retry(self.preview.entire_destination, &self.seqs)
            .await?;
        Ok(Retried {
            dry_run: false,
            ..self.preview
        })
    }
}
