//! Resends, edits or discards messages, and follows the relay until it has processed them.

use outbox_core::{Admin, MessageDetail, RequestAction, Selection};
use tokio_util::sync::CancellationToken;

use super::Filter;
use super::filter::{Messages, picked};
use crate::repair::destination::{Destination, Target};
use crate::repair::detail::Tally;
use crate::repair::watch::{Selected, refreshed, seqs};
use crate::repair::{Action, Options, Preview, Repaired};
use crate::{Error, OnProgress, Stage};

/// A repair that has changed nothing yet. It never includes a message that fails later.
#[derive(Debug)]
pub struct RepairPlan {
    pub(super) destination: String,
    action: Action,
    /// Ascending.
    pub(super) messages: Vec<Selected>,
    pub(super) origin: Origin,
    /// The outcome is awaited of all messages, and not only of a trial's first one.
    pub(super) awaits_all: bool,
    preview: Preview,
    tally: Tally,
}

/// The state in which messages were selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// Dead or expired, as they must still be when the plan is executed.
    Dead,
    /// Retrying. They may have died since.
    Retrying,
    Other,
}

/// Plans `action` for the dead or retrying messages at `destination` that match `filter`. A resend
/// of retrying messages moves their next attempt to now, and restarts their count of attempts.
///
/// # Errors
/// [`Error::NoMatch`] if there are none, and [`Error::Uneditable`] if a patch does not apply to one.
pub async fn plan(
    admin: &dyn Admin,
    destination: &str,
    filter: &Filter,
    action: Action,
    progress: OnProgress<'_>,
) -> Result<RepairPlan, Error> {
    let (messages, tally) = picked(admin, destination, filter).await?;
    let origin = match filter.is_retrying() {
        true => Origin::Retrying,
        false => Origin::Dead,
    };
    let mut plan = RepairPlan {
        awaits_all: origin == Origin::Dead,
        tally,
        ..RepairPlan::new(destination, action, messages, origin)
    };
    plan.check_order(admin, &Messages::Matching(filter.clone()))
        .await?;
    plan.checked(admin, progress).await
}

/// Plans `action` for one message. A resend is also possible for one that was sent or discarded.
///
/// # Errors
/// [`Error::WrongState`] if the message's state at `destination` does not allow `action`.
pub async fn plan_one(
    admin: &dyn Admin,
    destination: &str,
    message: &MessageDetail,
    action: Action,
) -> Result<RepairPlan, Error> {
    let record = super::record(admin, destination, message.seq).await?;
    let origin = match (super::state_at(message, destination), &action) {
        ("dead" | "expired", _) => Origin::Dead,
        ("retrying", _) => Origin::Retrying,
        ("sent" | "discarded", Action::Resend) => Origin::Other,
        ("parked" | "scheduled", Action::Discard) if record.is_some() => Origin::Other,
        _ => return Err(super::wrong_state(action.verb(), message, destination)),
    };
    let (selected, error) = match record {
        Some(row) => (Selected::of(&row), row.last_error),
        None => (Selected::without_record(message), None),
    };
    let mut plan = RepairPlan::new(destination, action, vec![selected], origin);
    plan.tally.count(&message.topic, error.as_deref());
    plan.check_order(admin, &Messages::Ids(vec![message.id]))
        .await?;
    plan.checked(admin, &|_| {}).await
}

impl RepairPlan {
    fn new(destination: &str, action: Action, messages: Vec<Selected>, origin: Origin) -> Self {
        Self {
            destination: destination.to_owned(),
            action,
            messages,
            origin,
            awaits_all: true,
            preview: Preview::default(),
            tally: Tally::default(),
        }
    }

    async fn check_order(&mut self, admin: &dyn Admin, messages: &Messages) -> Result<(), Error> {
        if !matches!(self.action, Action::Discard) {
            self.preview.reordered = super::reordered(admin, &self.destination, messages).await?;
        }
        Ok(())
    }

    /// Applies a patch to every message in memory. Messages with an unsent edit are left out, so
    /// that repeating a repair does not patch them twice.
    async fn checked(mut self, admin: &dyn Admin, progress: OnProgress<'_>) -> Result<Self, Error> {
        if let Action::Edit(patch) = &self.action {
            let destination = Destination::new(admin, &self.destination, &self.tally, None);
            let checked = destination.check(&self.messages, patch, progress).await?;
            (self.messages, self.preview.change) = (checked.messages, checked.change);
        }
        self.preview.messages = self.messages.len() as u64;
        match self.messages.is_empty() {
            true => Err(self.no_match()),
            false => Ok(self),
        }
    }

    /// Returns what would change.
    pub fn preview(&self) -> &Preview {
        &self.preview
    }

    /// Makes the change and waits for the relay. `stop` cancels the resends that the relay has not
    /// started. Dropping the future leaves them queued. The retrying messages of a filter are only
    /// handed to the relay, after a trial's first one, and count as [`Repaired::queued`]: held
    /// messages use no attempts, so among many a failure cannot be distinguished from a wait.
    ///
    /// # Errors
    /// [`Error::RelayIdle`] if the relay makes no progress within the timeout.
    pub async fn execute(
        mut self,
        admin: &dyn Admin,
        options: &Options,
        stop: &CancellationToken,
        progress: OnProgress<'_>,
    ) -> Result<Repaired, Error> {
        let mut result = Repaired::default();
        if self.origin == Origin::Retrying {
            self.messages = refreshed(admin, &self.destination, &self.messages).await?;
            result.untouched = self.preview.messages - self.messages.len() as u64;
        }
        if self.messages.is_empty() {
            return Err(self.no_match());
        }
        let is_trial = options.try_first && !matches!(self.action, Action::Discard);
        let (first, rest) = self.messages.split_at(usize::from(is_trial));
        for (part, stage) in [(first, Stage::Trying), (rest, Stage::Sending)] {
            if part.is_empty() || result.failed > 0 || stop.is_cancelled() {
                result.untouched += part.len() as u64;
                continue;
            }
            match self
                .run(admin, (part, stage), options, stop, progress)
                .await?
            {
                // Another operator has handled them since the plan was made.
                None if result.done == 0 && !stop.is_cancelled() => return Err(self.no_match()),
                None => result.untouched += part.len() as u64,
                Some(seen) => result.add(seen),
            }
        }
        Ok(result)
    }

    /// Requests a part of the messages, and follows it. `None`: the request named none of them.
    pub(super) async fn run(
        &self,
        admin: &dyn Admin,
        (part, stage): (&[Selected], Stage),
        options: &Options,
        stop: &CancellationToken,
        progress: OnProgress<'_>,
    ) -> Result<Option<Repaired>, Error> {
        let at = Destination::new(admin, &self.destination, &self.tally, self.action.patch());
        let (total, action) = (part.len() as u64, self.request_action());
        progress(stage.at(0, total));
        let target = match self.origin {
            Origin::Other => Target::Selected(Selection::Seqs(seqs(part))),
            origin => Target::of(origin == Origin::Retrying, seqs(part)),
        };
        let (requested, count) = match &self.action {
            Action::Edit(patch) => at.edit(part, patch, stop, progress).await?,
            _ => (part.len(), at.request(action, &target, options.rate).await?),
        };
        let mut seen = Repaired::default();
        if count == 0 || (stage == Stage::Sending && !self.awaits_all) {
            (seen.queued, seen.untouched) = (count, total - count);
            return Ok((count > 0).then_some(seen));
        }
        let report = |done| progress(stage.at(done, total));
        seen = at
            .follow(&part[..requested], action, options, stop, &report)
            .await?;
        seen.untouched += total - requested as u64;
        Ok(Some(seen))
    }

    fn request_action(&self) -> RequestAction {
        match self.action {
            Action::Discard => RequestAction::Discard,
            _ => RequestAction::Resend,
        }
    }

    fn no_match(&self) -> Error {
        let (destination, action) = (self.destination.clone(), self.request_action());
        match self.action {
            Action::Edit(_) => Error::NothingToEdit { destination },
            _ => Error::NoMatch {
                action,
                destination,
            },
        }
    }
}
