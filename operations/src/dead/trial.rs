//! A trial resend: one message first. The others follow once it has arrived, slowly, and only for as long as the
//! error does not return.

use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::{Admin, DeliveryState, ExceptionRow, InboxAdmin, Selection, Seq};
use serde::Serialize;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::detail::Tally;
use super::wanted::{Filter, each, picked};
use crate::{Error, OnProgress, Stage, visits};

/// How often the store is looked at.
const LOOK: Duration = Duration::from_millis(500);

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
    first: Failed,
    /// By seq.
    rest: Vec<Failed>,
    tally: Tally,
}

/// A message that is dead, as it was before it was sent again.
#[derive(Debug)]
struct Failed {
    seq: Seq,
    id: Uuid,
    updated_at: Option<DateTime<Utc>>,
}

impl Failed {
    fn of(row: &ExceptionRow) -> Self {
        Self {
            seq: row.seq,
            id: row.id,
            updated_at: row.updated_at,
        }
    }

    /// Whether its row says that it was sent again, and failed again. Until then it waits for the relay, or for its place.
    fn failed_again(&self, row: &ExceptionRow) -> bool {
        row.updated_at != self.updated_at && row.attempts > 0
    }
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

/// Plans a trial of the dead messages that match `filter`, oldest first.
///
/// # Errors
/// [`Error::NothingToTry`] if none matches.
pub async fn plan(
    admin: &dyn Admin,
    destination: &str,
    filter: &Filter,
) -> Result<TrialPlan, Error> {
    let (mut rest, tally) = picked(admin, destination, filter, Failed::of).await?;
    rest.sort_by_key(|failed| failed.seq);
    let destination = destination.to_owned();
    if rest.is_empty() {
        return Err(Error::NothingToTry { destination });
    }
    let first = rest.remove(0);
    Ok(TrialPlan {
        destination,
        first,
        rest,
        tally,
    })
}

impl TrialPlan {
    /// Returns the result that a successful trial would have.
    pub fn preview(&self) -> Tried {
        Tried {
            destination: self.destination.clone(),
            trial: self.first.id,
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
        let (destination, id) = (self.destination.clone(), self.first.id);
        // When the error returns ours are taken back, and nobody else must have asked for the same ones.
        let others = admin.resends(&destination).await?;
        if others > 0 {
            return Err(Error::ResendsQueued {
                destination,
                others,
            });
        }
        let only = Selection::Still(vec![self.first.seq]);
        admin.resend(&destination, &only, None).await?;
        let deadline = Instant::now() + options.timeout;
        let trial = std::slice::from_ref(&self.first);
        if arrived(trial, &destination, admin, |_| deadline).await? > 0 {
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
        let (destination, rest) = (&self.destination, &self.rest);
        let seqs: Vec<Seq> = rest.iter().map(|failed| failed.seq).collect();
        let others = Selection::Still(seqs.clone());
        let asked = admin
            .resend(destination, &others, Some(options.rate))
            .await?;
        let mut before = usize::MAX;
        // As long as some arrive, the others have their time.
        let moves = |left: usize| {
            progress(Stage::Sending.at((rest.len() - left) as u64, rest.len() as u64));
            if left < before {
                (before, deadline) = (left, Instant::now() + options.timeout);
            }
            deadline
        };
        match arrived(rest, destination, admin, moves).await {
            Ok(given_up) => Ok(asked.saturating_sub(given_up)),
            Err(cause) => Err(Error::TrialStopped {
                cause: Box::new(cause),
                left: admin.take_back(destination, &seqs).await?,
            }),
        }
    }
}

/// Waits until none of `all`, which stand by seq, has a row any more, but for those that somebody has given up meanwhile;
/// answers how many these are. `deadline` is told how many are left.
async fn arrived(
    all: &[Failed],
    destination: &str,
    admin: &dyn Admin,
    mut deadline: impl FnMut(usize) -> Instant,
) -> Result<u64, Error> {
    let mut is_first = true;
    loop {
        let (mut left, mut given_up, mut again) = (0, 0, None);
        let take = |row: ExceptionRow| {
            let Ok(at) = all.binary_search_by_key(&row.seq, |failed| failed.seq) else {
                return;
            };
            if row.state == DeliveryState::Discarded {
                given_up += 1;
                return;
            }
            left += 1;
            if all[at].failed_again(&row) {
                again.get_or_insert(row);
            }
        };
        each(admin, destination, None, take).await?;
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
        sleep(LOOK).await;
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
        sleep(LOOK).await;
    }
    Ok(())
}
