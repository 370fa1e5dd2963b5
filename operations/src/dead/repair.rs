//! Resends, edits or discards messages, and follows the relay until it has processed them.

use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::{
    Admin, DeliveryState, Edit, ExceptionCursor, ExceptionFilter, ExceptionRow, MessageDetail,
    RequestAction, Selection, Seq,
};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::detail::Tally;
use super::edit::{self, Patch};
use super::wanted::{Filter, PAGE_ROWS, picked};
use crate::repair::{Action, Content, Options, Preview, Repaired};
use crate::{Error, OnProgress, Stage};

/// The shortest pause between two checks of the relay's progress.
const POLL: Duration = Duration::from_millis(250);
/// Messages are read in parts that can have this many bytes of payload.
const READ_BYTES: usize = 100 << 20;
/// Edits are stored when they are this many, or have this many bytes. Each batch is one transaction
/// and one record in the audit log.
const EDITS_MAX: (usize, usize) = (1_000, 8 << 20);

/// A repair that has changed nothing yet. It never includes a message that fails later.
#[derive(Debug)]
pub struct RepairPlan {
    destination: String,
    action: Action,
    /// Ascending. Each has the time of its delivery record, if it has one.
    messages: Vec<Selected>,
    /// The messages must still be dead or expired when the plan is executed.
    only_dead: bool,
    /// The messages were selected as retrying, and must still be.
    only_retrying: bool,
    preview: Preview,
    tally: Tally,
}

type Selected = (Seq, Option<DateTime<Utc>>);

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
    let of = |row: &ExceptionRow| (row.seq, row.updated_at);
    let (mut messages, tally) = picked(admin, destination, filter, of).await?;
    messages.sort_unstable();
    let plan = RepairPlan {
        only_retrying: filter.retrying,
        tally,
        ..RepairPlan::new(destination, action, messages, !filter.retrying)
    };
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
    let status = message
        .statuses
        .iter()
        .find(|(name, _)| name == destination);
    let state = status.map_or("unrouted", |(_, state)| state);
    let is_dead = matches!(state, "dead" | "expired");
    let is_allowed = match action {
        Action::Resend => matches!(state, "sent" | "discarded" | "retrying"),
        Action::Discard => matches!(state, "retrying" | "parked" | "scheduled") && record.is_some(),
        Action::Edit(_) => false,
    };
    if !is_dead && !is_allowed {
        return Err(Error::WrongState {
            action: action.verb(),
            id: message.id,
            destination: destination.to_owned(),
            state: state.replace("parked_from", "parked"),
        });
    }
    let (at, error) = record.map_or((None, None), |row| (row.updated_at, row.last_error));
    let mut plan = RepairPlan::new(destination, action, vec![(message.seq, at)], is_dead);
    plan.tally.count(&message.topic, error.as_deref());
    plan.checked(admin, &|_| {}).await
}

impl RepairPlan {
    fn new(destination: &str, action: Action, messages: Vec<Selected>, only_dead: bool) -> Self {
        Self {
            destination: destination.to_owned(),
            action,
            messages,
            only_dead,
            only_retrying: false,
            preview: Preview::default(),
            tally: Tally::default(),
        }
    }

    /// Applies a patch to every message in memory. Messages with an unsent edit are left out, so
    /// that repeating a repair does not patch them twice.
    async fn checked(mut self, admin: &dyn Admin, progress: OnProgress<'_>) -> Result<Self, Error> {
        if let Action::Edit(patch) = &self.action {
            let (all, mut done) = (std::mem::take(&mut self.messages), 0);
            let payload_max = payload_max(admin).await;
            for part in all.chunks(READ_BYTES / payload_max) {
                let edits = edits(admin, &self.destination, part, patch, payload_max).await?;
                let has_edit = |one: &&Selected| edits.iter().any(|(_, edit)| edit.seq == one.0);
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
    /// handed to the relay, and count as [`Repaired::queued`].
    ///
    /// # Errors
    /// [`Error::RelayIdle`] if the relay makes no progress within the timeout.
    pub async fn execute(
        self,
        admin: &dyn Admin,
        options: &Options,
        stop: &CancellationToken,
        progress: OnProgress<'_>,
    ) -> Result<Repaired, Error> {
        let audited = self.tally.audited(admin, self.action.patch());
        let admin = audited.as_deref().unwrap_or(admin);
        if self.only_retrying {
            return self.request_retrying(admin, options).await;
        }
        let is_trial = options.try_first && !matches!(self.action, Action::Discard);
        let (first, rest) = self.messages.split_at(usize::from(is_trial));
        let mut result = Repaired::default();
        for (part, stage) in [(first, Stage::Trying), (rest, Stage::Sending)] {
            if part.is_empty() || result.failed > 0 || stop.is_cancelled() {
                result.untouched += part.len() as u64;
                continue;
            }
            let total = part.len() as u64;
            progress(stage.at(0, total));
            let requested = self.request(admin, part, options, stop, progress).await?;
            // Another operator has handled them since the plan was made.
            if requested.is_empty() && result.done == 0 && !stop.is_cancelled() {
                return Err(self.no_match());
            }
            result.untouched += total - requested.len() as u64;
            let report = |done| progress(stage.at(done, total));
            let waiting = self.wait(admin, &requested, options, stop, &report);
            result.add(waiting.await?);
        }
        Ok(result)
    }

    /// Leaves out the messages that the relay has sent since the plan was made. Their outcome is not
    /// awaited: a held message uses no attempts, so a failure cannot be told from a wait.
    async fn request_retrying(
        &self,
        admin: &dyn Admin,
        options: &Options,
    ) -> Result<Repaired, Error> {
        let filter = Filter {
            retrying: true,
            seqs: Some(self.messages.iter().map(|one| one.0).collect()),
            ..Filter::default()
        };
        let name = &self.destination;
        let open = Selection::Seqs(picked(admin, name, &filter, |row| row.seq).await?.0);
        let queued = match self.action {
            Action::Discard => admin.request(name, RequestAction::Discard, &open).await?,
            _ => admin.resend(name, &open, options.rate).await?,
        };
        match queued {
            0 => Err(self.no_match()),
            _ => Ok(Repaired {
                queued,
                untouched: self.preview.messages.saturating_sub(queued),
                ..Repaired::default()
            }),
        }
    }

    /// Stores the request, and returns the messages to wait for.
    async fn request(
        &self,
        admin: &dyn Admin,
        part: &[Selected],
        options: &Options,
        stop: &CancellationToken,
        progress: OnProgress<'_>,
    ) -> Result<Vec<Selected>, Error> {
        let (name, seqs) = (&self.destination, part.iter().map(|one| one.0).collect());
        let selection = match self.only_dead {
            true => Selection::Still(seqs),
            false => Selection::Seqs(seqs),
        };
        let (mut requested, mut count) = (part.len(), 0);
        match &self.action {
            Action::Resend => count = admin.resend(name, &selection, options.rate).await?,
            Action::Discard => {
                let action = RequestAction::Discard;
                count = admin.request(name, action, &selection).await?;
            }
            Action::Edit(patch) => {
                let payload_max = payload_max(admin).await;
                let (mut batch, mut parts) = (Vec::new(), part.chunks(READ_BYTES / payload_max));
                requested = 0;
                while let Some(read) = parts.next().filter(|_| !stop.is_cancelled()) {
                    let edits = edits(admin, name, read, patch, payload_max).await?;
                    batch.extend(edits.into_iter().map(|(_, edit)| edit));
                    let bytes: usize = batch.iter().map(|edit| edit.payload.len()).sum();
                    if batch.len() >= EDITS_MAX.0 || bytes >= EDITS_MAX.1 || parts.len() == 0 {
                        count += admin.edit(name, &std::mem::take(&mut batch)).await?;
                        requested = part.partition_point(|one| Some(one) <= read.last());
                        progress(Stage::Editing.at(requested as u64, part.len() as u64));
                    }
                }
            }
        }
        Ok(part[..if count == 0 { 0 } else { requested }].to_vec())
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
                    let seqs: Vec<Seq> = part.iter().map(|one| one.0).collect();
                    let cancelled = admin.take_back(&self.destination, &seqs).await?;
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
        let (Some(first), Some(last)) = (part.first(), part.last()) else {
            return Ok(seen);
        };
        // A message that was sent before has no record until the relay reads the request.
        if !self.only_dead && first.1.is_none() && admin.resends(&self.destination).await? > 0 {
            seen.queued = part.len() as u64;
            return Ok(seen);
        }
        let mut filter = ExceptionFilter {
            destination: Some(self.destination.clone()),
            state: None,
            after: Some(ExceptionCursor {
                seq: first.0 - 1,
                destination: None,
            }),
            limit: PAGE_ROWS.min(first.0.abs_diff(last.0) as usize + 1),
        };
        while filter.after.as_ref().is_some_and(|at| at.seq < last.0) {
            let page = admin.exceptions(&filter).await?;
            for row in page.rows {
                if let Ok(at) = part.binary_search_by_key(&row.seq, |one| one.0) {
                    self.count(row, part[at].1, &mut seen);
                }
            }
            filter.after = page.next;
        }
        seen.done = part.len() as u64 - seen.queued - seen.failed - seen.untouched;
        Ok(seen)
    }

    fn count(&self, row: ExceptionRow, before: Option<DateTime<Utc>>, seen: &mut Repaired) {
        let has_changed = row.updated_at != before;
        match (&self.action, row.state) {
            (_, DeliveryState::ParkedFrom) | (Action::Discard, DeliveryState::Discarded) => {}
            (Action::Discard, _) => seen.queued += 1,
            (_, DeliveryState::Discarded) if has_changed => seen.untouched += 1,
            (_, DeliveryState::Expired) if has_changed => seen.fail(row.id, "it has expired"),
            _ if has_changed && row.attempts > 0 => {
                seen.fail(row.id, &row.last_error.unwrap_or_default());
            }
            _ => seen.queued += 1,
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

/// Patches the messages that are still dead, and returns each with its content before the patch.
async fn edits(
    admin: &dyn Admin,
    destination: &str,
    part: &[Selected],
    patch: &Patch,
    payload_max: usize,
) -> Result<Vec<(Content, Edit)>, Error> {
    let seqs: Vec<Seq> = part.iter().map(|one| one.0).collect();
    let mut edits = Vec::new();
    for message in crate::inspect(admin)?.messages(&seqs, u32::MAX).await? {
        let message = message.detail;
        let mut statuses = message.statuses.iter();
        let is_dead = statuses.any(|(d, s)| d == destination && matches!(&**s, "dead" | "expired"));
        let before = match message.edits.iter().find(|e| e.destination == destination) {
            _ if !is_dead => continue,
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

/// Returns the store's payload limit. A role from before the limit cannot read it, and gets the
/// default.
async fn payload_max(admin: &dyn Admin) -> usize {
    let limit = admin.payload_limit().await;
    limit.unwrap_or(outbox_core::limits::PAYLOAD_BYTES_MAX)
}
