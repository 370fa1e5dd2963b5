//! Resends, edits or discards messages, and follows the relay until it has processed them.

use std::time::Duration;

use outbox_core::{
    Admin, DeliveryState, Edit, ExceptionRow, MessageDetail, RequestAction, Selection,
};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::detail::Tally;
use super::edit::{self, Patch, READ_BYTES, payload_max};
use super::filter::{Filter, Messages, picked};
use super::watch::{Change, Selected, changes, refreshed, seqs};
use crate::repair::{Action, Content, Options, Preview, Repaired};
use crate::{Error, OnProgress, Stage};

/// The shortest pause between two checks of the relay's progress.
const POLL: Duration = Duration::from_millis(250);
/// Edits are stored when they are this many, or have this many bytes. Each batch is one transaction
/// and one record in the audit log.
const EDITS_MAX: (usize, usize) = (1_000, 8 << 20);

/// A repair that has changed nothing yet. It never includes a message that fails later.
#[derive(Debug)]
pub struct RepairPlan {
    destination: String,
    action: Action,
    /// Ascending.
    messages: Vec<Selected>,
    origin: Origin,
    /// The outcome is awaited of all messages, and not only of a trial's first one.
    awaits_all: bool,
    preview: Preview,
    tally: Tally,
}

/// The state in which messages were selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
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
    let (mut messages, tally) = picked(admin, destination, filter, Selected::of).await?;
    messages.sort_unstable_by_key(|one| one.seq);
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
        None => (Selected::without_record(message.seq), None),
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
            let (all, mut done) = (std::mem::take(&mut self.messages), 0);
            let payload_max = payload_max(admin).await;
            for part in all.chunks(READ_BYTES / payload_max) {
                let edits = edits(admin, &self.destination, part, patch, payload_max).await?;
                let has_edit = |one: &&Selected| edits.iter().any(|(_, edit)| edit.seq == one.seq);
                self.messages.extend(part.iter().filter(has_edit));
                if let (None, Some((before, edit))) = (&self.preview.change, edits.first()) {
                    let after = Content::new(&edit.payload, &edit.headers);
                    self.preview.change = Some((before.clone(), after));
                }
                done += part.len() as u64;
                progress(Stage::Checking.at(done, all.len() as u64));
            }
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
        let audited = self.tally.audited(admin, self.action.patch());
        let admin = audited.as_deref().unwrap_or(admin);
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
            let total = part.len() as u64;
            progress(stage.at(0, total));
            let (requested, count) = self.request(admin, part, options, stop, progress).await?;
            // Another operator has handled them since the plan was made.
            if count == 0 && result.done == 0 && !stop.is_cancelled() {
                return Err(self.no_match());
            }
            if count == 0 || (stage == Stage::Sending && !self.awaits_all) {
                result.queued += count;
                result.untouched += total - count;
                continue;
            }
            result.untouched += total - requested as u64;
            let report = |done| progress(stage.at(done, total));
            let waiting = self.wait(admin, &part[..requested], options, stop, &report);
            result.add(waiting.await?);
        }
        Ok(result)
    }

    /// Stores the request. Returns how far into `part` it got, and how many messages it names.
    async fn request(
        &self,
        admin: &dyn Admin,
        part: &[Selected],
        options: &Options,
        stop: &CancellationToken,
        progress: OnProgress<'_>,
    ) -> Result<(usize, u64), Error> {
        let name = &self.destination;
        let selection = match self.origin {
            Origin::Dead => Selection::Still(seqs(part)),
            _ => Selection::Seqs(seqs(part)),
        };
        let (mut requested, mut count) = (part.len(), 0);
        match &self.action {
            Action::Resend if self.origin == Origin::Retrying => {
                admin.retry(name, &seqs(part), options.rate).await?;
                count = part.len() as u64;
            }
            Action::Resend => count = admin.resend(name, &selection, options.rate).await?,
            Action::Discard => {
                let action = RequestAction::Discard;
                count = admin.request(name, action, &selection).await?;
            }
            Action::Edit(patch) => {
                let payload_max = payload_max(admin).await;
                let (mut batch, mut parts) = (Vec::new(), part.chunks(READ_BYTES / payload_max));
                let mut passed = 0;
                requested = 0;
                while let Some(read) = parts.next().filter(|_| !stop.is_cancelled()) {
                    let edits = edits(admin, name, read, patch, payload_max).await?;
                    batch.extend(edits.into_iter().map(|(_, edit)| edit));
                    passed += read.len();
                    let bytes: usize = batch.iter().map(|edit| edit.payload.len()).sum();
                    if batch.len() >= EDITS_MAX.0 || bytes >= EDITS_MAX.1 || parts.len() == 0 {
                        count += admin.edit(name, &std::mem::take(&mut batch)).await?;
                        requested = passed;
                        progress(Stage::Editing.at(requested as u64, part.len() as u64));
                    }
                }
            }
        }
        Ok((requested, count))
    }

    async fn wait(
        &self,
        admin: &dyn Admin,
        part: &[Selected],
        options: &Options,
        stop: &CancellationToken,
        report: &(dyn Fn(u64) + Sync),
    ) -> Result<Repaired, Error> {
        let timeout = options.timeout + crate::visits::delay(admin).await?;
        let (mut fewest, mut moved) = (u64::MAX, Instant::now());
        loop {
            let began = Instant::now();
            let mut seen = self.observe(admin, part).await?;
            report(seen.done + seen.failed);
            if seen.queued == 0 {
                return Ok(seen);
            }
            if stop.is_cancelled() || (options.try_first && seen.failed > 0) {
                if !matches!(self.action, Action::Discard) {
                    let cancelled = admin.take_back(&self.destination, &seqs(part)).await?;
                    seen.untouched += cancelled.min(seen.queued);
                    seen.queued -= cancelled.min(seen.queued);
                }
                return Ok(seen);
            }
            if seen.queued < fewest {
                (fewest, moved) = (seen.queued, Instant::now());
            } else if moved.elapsed() > timeout {
                let (destination, left) = (self.destination.clone(), seen.queued);
                return Err(Error::RelayIdle { destination, left });
            }
            let pause = sleep(POLL.max(began.elapsed() * 4));
            stop.run_until_cancelled(pause).await;
        }
    }

    /// Counts what became of `part` so far. A message without a delivery record was sent.
    async fn observe(&self, admin: &dyn Admin, part: &[Selected]) -> Result<Repaired, Error> {
        let mut seen = Repaired::default();
        // A message that was sent before has no record until the relay reads the request.
        let was_sent = part.iter().any(|one| one.state.is_none());
        if was_sent && admin.resends(&self.destination).await? > 0 {
            seen.queued = part.len() as u64;
            return Ok(seen);
        }
        let count = |row, change| self.count(row, change, &mut seen);
        changes(admin, &self.destination, part, count).await?;
        seen.done = part.len() as u64 - seen.queued - seen.failed - seen.untouched;
        Ok(seen)
    }

    fn count(&self, row: ExceptionRow, change: Change, seen: &mut Repaired) {
        match (&self.action, row.state, change) {
            (Action::Discard, DeliveryState::Discarded, _) => {}
            (Action::Discard, ..) | (.., Change::None) => seen.queued += 1,
            (_, DeliveryState::Discarded, _) => seen.untouched += 1,
            (_, DeliveryState::Expired, _) => seen.fail(row.id, "it has expired"),
            (.., Change::FailedAgain) => seen.fail(row.id, &row.last_error.unwrap_or_default()),
            (.., Change::Written) => seen.queued += 1,
        }
    }

    fn no_match(&self) -> Error {
        let destination = self.destination.clone();
        let action = match self.action {
            Action::Edit(_) => return Error::NothingToEdit { destination },
            Action::Resend => RequestAction::Resend,
            Action::Discard => RequestAction::Discard,
        };
        Error::NoMatch {
            action,
            destination,
        }
    }
}

/// Patches the messages that can still be edited, and returns each with its content before the patch.
async fn edits(
    admin: &dyn Admin,
    destination: &str,
    part: &[Selected],
    patch: &Patch,
    payload_max: usize,
) -> Result<Vec<(Content, Edit)>, Error> {
    let (store, mut edits) = (crate::inspect(admin)?, Vec::new());
    for message in store.messages(&seqs(part), u32::MAX).await? {
        let message = message.detail;
        let before = match message.edits.iter().find(|e| e.destination == destination) {
            _ if !edit::is_editable(&message, destination) => continue,
            Some(edited) if edited.waits => continue,
            Some(edited) => Content::new(&edited.payload, &edited.headers),
            None => Content::new(&message.payload, &message.headers),
        };
        let after = edit::apply_within(message.id, &before, patch, payload_max)?;
        let edit = Edit {
            seq: message.seq,
            payload: after.payload.into(),
            headers: after.headers,
        };
        edits.push((before, edit));
    }
    Ok(edits)
}
