//! Repairs at a destination. Every command stores its requests here, and follows the relay here.

use std::sync::Arc;
use std::time::Duration;

use outbox_core::{Admin, DeliveryState, Edit, MessageDetail, RequestAction, Selection, Seq};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::detail::Tally;
use super::watch::{Change, Selected, changes, seqs};
use super::{Content, Options, Repaired};
use crate::dead::edit::{self, Patch};
use crate::{Error, OnProgress, Stage};

/// The shortest pause between two checks of a repair's progress.
pub(super) const POLL: Duration = Duration::from_millis(250);

/// Edits are stored when they are this many, or have this many bytes. Each batch is one transaction
/// and one record in the audit log.
const EDITS_MAX: (usize, usize) = (1_000, 8 << 20);

/// Messages are read in parts that can have this many bytes of payload.
const READ_BYTES: usize = 100 << 20;

/// What a request applies to.
#[derive(Clone, Debug)]
pub(crate) enum Target {
    /// Messages that the relay may deliver before it reads the request. A resend makes them due.
    Retrying(Vec<Seq>),
    Selected(Selection),
}

/// A destination in a store that audits each change with its causes.
pub(crate) struct Destination<'a> {
    plain: &'a dyn Admin,
    audited: Option<Arc<dyn Admin>>,
    pub name: &'a str,
}

/// The result of applying a patch in memory.
#[derive(Default)]
pub(crate) struct Checked {
    /// The messages that can be edited.
    pub messages: Vec<Selected>,
    /// Those with an edit that the relay has not sent. A repeated repair must not patch them twice.
    pub waiting: u64,
    /// The first message before and after the patch.
    pub change: Option<(Content, Content)>,
}

impl<'a> Destination<'a> {
    pub fn new(admin: &'a dyn Admin, name: &'a str, tally: &Tally, patch: Option<&Patch>) -> Self {
        Self {
            plain: admin,
            audited: tally.audited(admin, patch),
            name,
        }
    }

    pub fn admin(&self) -> &dyn Admin {
        self.audited.as_deref().unwrap_or(self.plain)
    }

    /// Stores a request for the relay, and returns how many messages it names.
    pub async fn request(
        &self,
        action: RequestAction,
        target: &Target,
        rate: Option<u32>,
    ) -> Result<u64, Error> {
        let (admin, name, is_resend) = (self.admin(), self.name, action == RequestAction::Resend);
        Ok(match target {
            Target::Retrying(seqs) if is_resend && !seqs.is_empty() => admin
                .retry(name, seqs, rate)
                .await
                .map(|()| seqs.len() as u64)?,
            _ if is_resend && rate.is_some() => {
                admin.resend(name, &target.selection(), rate).await?
            }
            _ => admin.request(name, action, &target.selection()).await?,
        })
    }

    /// Makes `retrying` messages due, after ending the destination's own backoff if asked to.
    pub async fn retry(&self, ends_backoff: bool, retrying: &[Seq]) -> Result<(), Error> {
        if ends_backoff {
            self.admin().retry(self.name, &[], None).await?;
        }
        if !retrying.is_empty() {
            self.admin().retry(self.name, retrying, None).await?;
        }
        Ok(())
    }

    /// Applies `patch` to each of `messages` in memory.
    pub async fn check(
        &self,
        messages: &[Selected],
        patch: &Patch,
        progress: OnProgress<'_>,
    ) -> Result<Checked, Error> {
        let (mut checked, mut done, payload_max) =
            (Checked::default(), 0, self.payload_max().await);
        for part in messages.chunks(READ_BYTES / payload_max) {
            for message in self.read(part).await? {
                if let Some((before, after)) = self.patched(&message, patch, payload_max)? {
                    checked
                        .messages
                        .extend(part.iter().find(|one| one.seq == message.seq));
                    checked.change.get_or_insert((before, after));
                } else {
                    let mut edits = message.edits.iter();
                    checked.waiting +=
                        u64::from(edits.any(|e| e.destination == self.name && e.waits));
                }
                done += 1;
                progress(Stage::Checking.at(done, messages.len() as u64));
            }
        }
        Ok(checked)
    }

    /// Patches and resends those of `messages` that can still be edited. Returns how far into them
    /// it got before `stop`, and how many it edited.
    pub async fn edit(
        &self,
        messages: &[Selected],
        patch: &Patch,
        stop: &CancellationToken,
        progress: OnProgress<'_>,
    ) -> Result<(usize, u64), Error> {
        let (payload_max, mut passed, mut count) = (self.payload_max().await, 0, 0);
        let (mut batch, mut bytes, mut read) = (Vec::new(), 0, 0);
        for part in messages.chunks(READ_BYTES / payload_max) {
            if stop.is_cancelled() {
                break;
            }
            for (done, message) in (read as u64 + 1..).zip(self.read(part).await?) {
                progress(Stage::Editing.at(done, messages.len() as u64));
                if let Some((_, after)) = self.patched(&message, patch, payload_max)? {
                    bytes += after.payload.len();
                    batch.push(Edit {
                        seq: message.seq,
                        payload: after.payload.into(),
                        headers: after.headers,
                    });
                }
            }
            read += part.len();
            if batch.len() >= EDITS_MAX.0 || bytes >= EDITS_MAX.1 || read == messages.len() {
                count += self
                    .admin()
                    .edit(self.name, &std::mem::take(&mut batch))
                    .await?;
                (passed, bytes) = (read, 0);
            }
        }
        Ok((passed, count))
    }

    /// A role from before the payload limit cannot read it, and gets the default.
    async fn payload_max(&self) -> usize {
        let limit = self.plain.payload_limit().await;
        limit.unwrap_or(outbox_core::limits::PAYLOAD_BYTES_MAX)
    }

    /// Reads by seq where possible, because a search for an id may read the message table.
    async fn read(&self, part: &[Selected]) -> Result<Vec<MessageDetail>, Error> {
        if let Some(store) = self.plain.inspect() {
            let stored = store.messages(&seqs(part), u32::MAX).await?;
            return Ok(stored.into_iter().map(|message| message.detail).collect());
        }
        let mut messages = Vec::new();
        for one in part {
            messages.push(edit::message(self.plain, one.id).await?);
        }
        Ok(messages)
    }

    /// Returns a message before and after `patch`, unless it cannot be edited now.
    fn patched(
        &self,
        message: &MessageDetail,
        patch: &Patch,
        payload_max: usize,
    ) -> Result<Option<(Content, Content)>, Error> {
        let state = crate::dead::state_at(message, self.name);
        let waits = message
            .edits
            .iter()
            .any(|e| e.destination == self.name && e.waits);
        if waits || !matches!(state, "dead" | "expired" | "retrying") {
            return Ok(None);
        }
        let before = Content::at(message, self.name);
        let after = edit::apply(message.id, &before, patch, payload_max)?;
        Ok(Some((before, after)))
    }

    /// Waits until the relay has processed `messages`, which are sorted by seq. After `stop` or a
    /// trial's first failure, it cancels the resends that are left. `report` gets the number of
    /// messages that are done or have failed.
    pub async fn follow(
        &self,
        messages: &[Selected],
        action: RequestAction,
        options: &Options,
        stop: &CancellationToken,
        report: &(dyn Fn(u64) + Sync),
    ) -> Result<Repaired, Error> {
        let timeout = options.timeout + crate::visits::delay(self.plain).await?;
        let (mut fewest, mut moved) = (u64::MAX, Instant::now());
        loop {
            let (began, is_discard) = (Instant::now(), action == RequestAction::Discard);
            let mut seen = self.observe(messages, is_discard).await?;
            report(seen.done + seen.failed);
            if seen.queued == 0 || stop.is_cancelled() || (options.try_first && seen.failed > 0) {
                if seen.queued > 0 && !is_discard {
                    let cancelled = self.admin().take_back(self.name, &seqs(messages)).await?;
                    seen.untouched += cancelled.min(seen.queued);
                    seen.queued -= cancelled.min(seen.queued);
                }
                return Ok(seen);
            } else if seen.queued < fewest {
                (fewest, moved) = (seen.queued, Instant::now());
            } else if moved.elapsed() > timeout {
                let (destination, left) = (self.name.to_owned(), seen.queued);
                return Err(Error::RelayIdle { destination, left });
            }
            let pause = sleep(POLL.max(began.elapsed() * 4));
            stop.run_until_cancelled(pause).await;
        }
    }

    /// Counts what became of `messages` so far. A message without a delivery record was sent.
    async fn observe(&self, messages: &[Selected], is_discard: bool) -> Result<Repaired, Error> {
        let mut seen = Repaired::default();
        // A message that was sent before has no record until the relay reads the request.
        let was_sent = messages.iter().any(|one| one.state.is_none());
        if was_sent && self.plain.resends(self.name).await? > 0 {
            seen.queued = messages.len() as u64;
            return Ok(seen);
        }
        changes(self.plain, self.name, messages, |row, change| {
            match (is_discard, row.state, change) {
                (true, DeliveryState::Discarded, _) => {}
                (false, DeliveryState::Discarded, Change::Written | Change::FailedAgain) => {
                    seen.untouched += 1
                }
                (true, ..) | (.., Change::None) => seen.queued += 1,
                (_, DeliveryState::Expired, _) => seen.fail(row.id, "it has expired"),
                (.., Change::FailedAgain) => seen.fail(row.id, &row.last_error.unwrap_or_default()),
                (.., Change::Written) => seen.queued += 1,
            }
        })
        .await?;
        seen.done = messages.len() as u64 - seen.queued - seen.failed - seen.untouched;
        Ok(seen)
    }
}

impl Target {
    /// Returns the target for messages that were selected while retrying, or else while dead.
    pub fn of(is_retrying: bool, seqs: Vec<Seq>) -> Self {
        match is_retrying {
            true => Self::Retrying(seqs),
            false => Self::Selected(Selection::Still(seqs)),
        }
    }

    pub fn selection(&self) -> Selection {
        match self {
            Self::Retrying(seqs) => Selection::Seqs(seqs.clone()),
            Self::Selected(selection) => selection.clone(),
        }
    }
}
