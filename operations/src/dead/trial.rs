//! A trial resend: one message first. The others follow once it has arrived, slowly, and only for as long as the
//! error does not return.

use std::sync::Arc;
use std::time::Duration;

use outbox_core::{Admin, DeliveryState, ExceptionRow, InboxAdmin, Selection};
use serde::Serialize;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::detail::Tally;
use super::filter::{Filter, picked};
use super::watch::{Change, Selected, changes, refreshed, seqs};
use crate::{Error, OnProgress, Stage, visits};

/// The interval between polls of the store.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How a trial runs.
#[derive(Clone)]
#[non_exhaustive]
pub struct TrialOptions {
    /// Messages per second after the first one. Default: 100.
    pub rate: u32,
    /// The trial stops if no message is delivered for this long, not counting the wait for a
    /// [visit](visits::delay). Default: 5 minutes.
    pub timeout: Duration,
    /// An inbox and the name of a consumer that must apply the first message before the others
    /// are sent. Default: none, so delivery to the broker is enough.
    pub applied_by: Option<(Arc<dyn InboxAdmin>, String)>,
}

impl Default for TrialOptions {
    fn default() -> Self {
        Self {
            rate: 100,
            timeout: Duration::from_secs(300),
            applied_by: None,
        }
    }
}

/// A trial that has not started yet.
#[derive(Debug)]
pub struct TrialPlan {
    destination: String,
    first: (Selected, Uuid),
    /// By seq.
    rest: Vec<Selected>,
    is_retrying: bool,
    tally: Tally,
}

/// The result of a trial.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Tried {
    /// The destination.
    pub destination: String,
    /// The message that was sent first.
    pub trial: Uuid,
    /// All that were sent again, that one included.
    pub messages: u64,
}

/// Plans a trial of the messages that match `filter`, oldest first.
///
/// # Errors
/// [`Error::NothingToTry`] if none matches.
pub async fn plan(
    admin: &dyn Admin,
    destination: &str,
    filter: &Filter,
) -> Result<TrialPlan, Error> {
    let of = |row: &ExceptionRow| (Selected::of(row), row.id);
    let (mut all, tally) = picked(admin, destination, filter, of).await?;
    all.sort_by_key(|(one, _)| one.seq);
    let destination = destination.to_owned();
    let Some((first, rest)) = all.split_first() else {
        return Err(Error::NothingToTry { destination });
    };
    Ok(TrialPlan {
        destination,
        first: *first,
        rest: rest.iter().map(|(one, _)| *one).collect(),
        is_retrying: filter.is_retrying(),
        tally,
    })
}

impl TrialPlan {
    /// Returns the result that a successful trial would have.
    pub fn preview(&self) -> Tried {
        Tried {
            destination: self.destination.clone(),
            trial: self.first.1,
            messages: 1 + self.rest.len() as u64,
        }
    }

    /// Resends the first message, then the others, and waits until all are delivered.
    ///
    /// # Errors
    /// [`Error::TrialStopped`] if one of the others fails or stalls. Their queued resends are then
    /// cancelled. Dropping the future leaves them queued.
    pub async fn execute(
        self,
        admin: &dyn Admin,
        options: &TrialOptions,
        progress: OnProgress<'_>,
    ) -> Result<Tried, Error> {
        let audited = self.tally.audited(admin, None);
        let admin = audited.as_deref().unwrap_or(admin);
        let options = &TrialOptions {
            timeout: options.timeout + visits::delay(admin).await?,
            ..options.clone()
        };
        let deadline = self.send_first(admin, options).await?;
        let others = self.send_rest(admin, options, deadline, progress).await?;
        Ok(Tried {
            messages: 1 + others,
            ..self.preview()
        })
    }

    /// Returns the deadline that the first message had.
    async fn send_first(
        &self,
        admin: &dyn Admin,
        options: &TrialOptions,
    ) -> Result<Instant, Error> {
        let (destination, id) = (self.destination.clone(), self.first.1);
        // A failed trial cancels its resends, which must not cancel another operator's.
        let others = admin.resends(&destination).await?;
        if others > 0 {
            return Err(Error::ResendsQueued {
                destination,
                others,
            });
        }
        let (trial, _) = self.request(admin, &[self.first.0], None).await?;
        let deadline = Instant::now() + options.timeout;
        if arrived(&trial, &destination, admin, |_| deadline).await? > 0 {
            return Err(Error::TrialDiscarded { destination, id });
        }
        if let Some((inbox, consumer)) = &options.applied_by {
            applied(&**inbox, consumer, id, deadline).await?;
        }
        Ok(deadline)
    }

    /// Returns how many were delivered.
    async fn send_rest(
        &self,
        admin: &dyn Admin,
        options: &TrialOptions,
        mut deadline: Instant,
        progress: OnProgress<'_>,
    ) -> Result<u64, Error> {
        let destination = &self.destination;
        let (rest, asked) = self.request(admin, &self.rest, Some(options.rate)).await?;
        let mut before = usize::MAX;
        // Each delivery extends the deadline.
        let moves = |left: usize| {
            progress(Stage::Sending.at((rest.len() - left) as u64, rest.len() as u64));
            if left < before {
                (before, deadline) = (left, Instant::now() + options.timeout);
            }
            deadline
        };
        match arrived(&rest, destination, admin, moves).await {
            Ok(given_up) => Ok(asked.saturating_sub(given_up)),
            Err(cause) => Err(Error::TrialStopped {
                cause: Box::new(cause),
                left: admin.take_back(destination, &seqs(&rest)).await?,
            }),
        }
    }

    /// Requests `messages`. Returns those to wait for, and how many will count as sent.
    async fn request(
        &self,
        admin: &dyn Admin,
        messages: &[Selected],
        rate: Option<u32>,
    ) -> Result<(Vec<Selected>, u64), Error> {
        let (name, mut messages) = (&self.destination, messages.to_vec());
        if !self.is_retrying {
            let dead = Selection::Still(seqs(&messages));
            return Ok((messages, admin.resend(name, &dead, rate).await?));
        }
        // The relay has continued to try them, and only what fails from now on stops the trial.
        for now in refreshed(admin, name, &messages).await? {
            if let Ok(at) = messages.binary_search_by_key(&now.seq, |one| one.seq) {
                messages[at] = now;
            }
        }
        if !messages.is_empty() {
            admin.retry(name, &seqs(&messages), rate).await?;
        }
        let count = messages.len() as u64;
        Ok((messages, count))
    }
}

/// Waits until every message of `all`, which is sorted by seq, is sent or discarded. Returns the
/// number of discarded ones. `deadline` receives the number that are left.
async fn arrived(
    all: &[Selected],
    destination: &str,
    admin: &dyn Admin,
    mut deadline: impl FnMut(usize) -> Instant,
) -> Result<u64, Error> {
    let mut is_first = true;
    loop {
        let (mut left, mut given_up, mut again) = (0, 0, None);
        let take = |row: ExceptionRow, change| {
            if row.state == DeliveryState::Discarded {
                given_up += 1;
                return;
            }
            left += 1;
            if change == Change::FailedAgain {
                again.get_or_insert(row);
            }
        };
        changes(admin, destination, all, take).await?;
        if let Some(row) = again {
            return Err(Error::FailedAgain {
                destination: destination.to_owned(),
                id: row.id,
                last_error: row.last_error.unwrap_or_default(),
            });
        }
        if left == 0 {
            return Ok(given_up);
        }
        if !std::mem::take(&mut is_first) && deadline(left) <= Instant::now() {
            return Err(Error::Stalled {
                destination: destination.to_owned(),
                left: left as u64,
            });
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until a consumer has applied the message.
async fn applied(
    inbox: &dyn InboxAdmin,
    consumer: &str,
    id: Uuid,
    deadline: Instant,
) -> Result<(), Error> {
    while !inbox.has_applied(consumer, id).await? {
        if Instant::now() >= deadline {
            let consumer = consumer.to_owned();
            return Err(Error::NotApplied { consumer, id });
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
