//! A trial resend: one message first. The others follow once it has arrived, slowly, and only for
//! as long as the error does not return.

use std::sync::Arc;
use std::time::Duration;

use outbox_core::{Admin, InboxAdmin};
use serde::Serialize;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::Filter;
use super::repair::{self, Origin, RepairPlan};
use crate::repair::watch::{Selected, refreshed, seqs, still_unapplied};
use crate::repair::{Action, Options};
use crate::{Error, OnProgress, Stage, visits};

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
    plan: RepairPlan,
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
    match repair::plan(admin, destination, filter, Action::Resend, &|_| {}).await {
        Ok(mut plan) => {
            plan.awaits_all = true;
            Ok(TrialPlan { plan })
        }
        Err(Error::NoMatch { destination, .. }) => Err(Error::NothingToTry { destination }),
        Err(error) => Err(error),
    }
}

impl TrialPlan {
    /// Returns the result that a successful trial would have.
    pub fn preview(&self) -> Tried {
        Tried {
            destination: self.plan.destination.clone(),
            trial: self.plan.messages[0].id,
            messages: self.plan.messages.len() as u64,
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
        let (destination, (first, rest)) = (
            self.plan.destination.clone(),
            self.plan.messages.split_at(1),
        );
        // A failed trial cancels its resends, which must not cancel another operator's.
        let others = admin.resends(&destination).await?;
        if others > 0 {
            return Err(Error::ResendsQueued {
                destination,
                others,
            });
        }
        let deadline = Instant::now() + options.timeout + visits::delay(admin).await?;
        let mut how = Options {
            timeout: options.timeout,
            try_first: true,
            rate: None,
        };
        let id = first[0].id;
        if self.send(admin, first, &how, &|_| {}).await?.0? == 0 {
            return Err(Error::TrialDiscarded { destination, id });
        }
        if let Some((inbox, consumer)) = &options.applied_by {
            while still_unapplied(&**inbox, consumer, id, deadline).await? {}
        }
        how.rate = Some(options.rate);
        let (sent, cancelled) = self.send(admin, rest, &how, progress).await?;
        let messages = match sent.map_err(Box::new) {
            Ok(sent) => 1 + sent,
            Err(cause) => {
                let left = cancelled + admin.take_back(&destination, &seqs(rest)).await?;
                return Err(Error::TrialStopped { cause, left });
            }
        };
        Ok(Tried {
            messages,
            ..self.preview()
        })
    }

    /// Returns how many of `part` were delivered, or why that stopped, and how many were not sent.
    async fn send(
        &self,
        admin: &dyn Admin,
        part: &[Selected],
        how: &Options,
        progress: OnProgress<'_>,
    ) -> Result<(Result<u64, Error>, u64), Error> {
        let (destination, never) = (self.plan.destination.clone(), CancellationToken::new());
        // The relay has continued to try them, and only what fails from now on stops the trial.
        let left = match self.plan.origin {
            Origin::Retrying => refreshed(admin, &destination, part).await?,
            _ => part.to_vec(),
        };
        let run = self
            .plan
            .run(admin, (&left, Stage::Sending), how, &never, progress);
        let seen = match run.await {
            Err(Error::RelayIdle { left, .. }) => {
                return Ok((Err(Error::Stalled { destination, left }), 0));
            }
            seen => seen?.unwrap_or_default(),
        };
        let sent = match seen.failure {
            None => Ok(part.len() as u64 - seen.untouched),
            Some((id, last_error)) => Err(Error::FailedAgain {
                destination,
                id: id.unwrap_or_default(),
                last_error,
            }),
        };
        Ok((sent, seen.untouched))
    }
}
