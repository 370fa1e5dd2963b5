//! Republishes, edits or deletes the dead letters of one consumer, and audits that in the store.

use outbox_core::{Admin, Broker, InboxAdmin};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::content;
use super::filter::{Letters, selected};
use super::redrive::{PutBack, RedrivePlan, patch_letter};
use crate::dead::edit;
use crate::repair::detail::Tally;
use crate::repair::watch::still_unapplied;
use crate::repair::{Action, Options, Preview, Repaired};
use crate::{Error, OnProgress, Stage};

/// Letters between two checks for cancellation.
const BATCH: usize = 32;

/// A repair that has changed nothing yet. It never includes a record that fails later.
#[derive(Debug)]
pub struct RepairPlan {
    consumer: String,
    action: Action,
    ids: Vec<i64>,
    preview: Preview,
    tally: Tally,
}

/// Where a repair of dead letters takes effect.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Ports<'a> {
    /// The store with the audit log.
    pub admin: &'a dyn Admin,
    /// The inbox with the letters.
    pub inbox: &'a dyn InboxAdmin,
    /// The broker that the consumer reads. A discard needs none, nor does a consumer that reads
    /// its queue.
    pub broker: Option<&'a dyn Broker>,
}

impl<'a> Ports<'a> {
    /// Returns these ports.
    pub fn new(
        admin: &'a dyn Admin,
        inbox: &'a dyn InboxAdmin,
        broker: Option<&'a dyn Broker>,
    ) -> Self {
        Self {
            admin,
            inbox,
            broker,
        }
    }
}

/// Plans `action` for `letters`, which all belong to `consumer`.
///
/// # Errors
/// [`Error::NoLetters`] if there are none, and [`Error::Uneditable`] if a patch does not apply to
/// one.
pub async fn plan(
    inbox: &dyn InboxAdmin,
    consumer: &str,
    letters: &Letters,
    action: Action,
    progress: OnProgress<'_>,
) -> Result<RepairPlan, Error> {
    let (mut selected, consumer) = (selected(inbox, letters).await?, consumer.to_owned());
    let ids = std::mem::take(&mut selected.ids);
    if ids.is_empty() {
        return Err(Error::NoLetters { consumer });
    }
    let mut preview = Preview {
        messages: ids.len() as u64,
        reordered: match action {
            Action::Discard => 0,
            _ => selected.reordered(inbox).await,
        },
        change: None,
    };
    if let Action::Edit(patch) = &action {
        for (done, &id) in (1..).zip(&ids) {
            let change = patch_letter(&mut content(inbox, id).await?, patch)?;
            preview.change.get_or_insert(change);
            progress(Stage::Checking.at(done, preview.messages));
        }
    }
    Ok(RepairPlan {
        consumer,
        action,
        ids,
        preview,
        tally: selected.consumers.pop_first().unwrap_or_default().1.1,
    })
}

impl RepairPlan {
    /// Returns what would change.
    pub fn preview(&self) -> &Preview {
        &self.preview
    }

    /// Makes the change. It waits for the consumer only for the first record of a trial.
    ///
    /// # Errors
    /// [`Error::NotApplied`] if the consumer does not apply that record within the timeout.
    pub async fn execute(
        self,
        ports: Ports<'_>,
        options: &Options,
        stop: &CancellationToken,
        progress: OnProgress<'_>,
    ) -> Result<Repaired, Error> {
        let is_trial = options.try_first && !matches!(self.action, Action::Discard);
        let (first, rest) = self.ids.split_at(usize::from(is_trial));
        let (inbox, broker, patch) = (ports.inbox, ports.broker, self.action.patch());
        let mut result = Repaired::default();
        // Fails before anything is audited if another operator was faster.
        content(ports.inbox, self.ids[0]).await?;
        if is_trial {
            progress(Stage::Trying.at(0, 1));
            self.audit(ports, first).await?;
            for record in redrive(inbox, broker, first, patch, &mut result).await? {
                self.wait(ports.inbox, &record, options, stop, &mut result)
                    .await?;
            }
        }
        if !rest.is_empty() && (!is_trial || result.done == 1) {
            self.audit(ports, rest).await?;
            for part in rest.chunks(BATCH) {
                if stop.is_cancelled() {
                    break;
                }
                let done = match self.action {
                    Action::Discard => delete(ports.inbox, part).await?,
                    _ => redrive(inbox, broker, part, patch, &mut result)
                        .await?
                        .len() as u64,
                };
                result.done += done;
                progress(Stage::Redriving.at(result.done + result.failed, self.preview.messages));
            }
        }
        result.untouched = self.preview.messages - result.done - result.failed - result.queued;
        Ok(result)
    }

    async fn audit(&self, ports: Ports<'_>, ids: &[i64]) -> Result<(), Error> {
        let action = match self.action {
            Action::Resend => "redrive",
            Action::Edit(_) => "edit_letters",
            Action::Discard => "forget",
        };
        let (consumer, count, patch) = (&self.consumer, ids.len(), self.action.patch());
        self.tally
            .record(ports.admin, action, consumer, count, patch)
            .await
    }

    /// Waits until the consumer has applied `record`, or has dead-lettered it again.
    async fn wait(
        &self,
        inbox: &dyn InboxAdmin,
        record: &PutBack,
        options: &Options,
        stop: &CancellationToken,
        result: &mut Repaired,
    ) -> Result<(), Error> {
        let (consumer, id) = (&self.consumer, record.message_id);
        let deadline = Instant::now() + options.timeout;
        while still_unapplied(inbox, consumer, id, deadline).await? {
            let letters = inbox.dead_letters_of(consumer, id).await?;
            let is_new = |id: &i64| *id > record.id && self.ids.binary_search(id).is_err();
            if let Some(again) = letters.iter().find(|letter| is_new(&letter.id)) {
                result.fail(id, &again.error);
                return Ok(());
            } else if stop.is_cancelled() {
                result.queued += 1;
                return Ok(());
            }
        }
        result.done += 1;
        Ok(())
    }
}

/// Queues the letters, and publishes to `broker` those whose consumer reads no queue.
pub(crate) async fn redrive(
    inbox: &dyn InboxAdmin,
    broker: Option<&dyn Broker>,
    ids: &[i64],
    patch: Option<&edit::Patch>,
    result: &mut Repaired,
) -> Result<Vec<PutBack>, Error> {
    let (mut done, rest) = RedrivePlan::of(ids, patch).enqueue(inbox, &|_| {}).await?;
    let rest: Vec<i64> = rest.ids().collect();
    if let Some(&id) = rest.first() {
        let Some(broker) = broker else {
            let reason = "no broker was given".to_owned();
            return Err(Error::Unredrivable { id, reason });
        };
        let plan = RedrivePlan::of(&rest, patch);
        done.extend(plan.execute(inbox, broker, &|_| {}).await?);
    }
    for left in &done.left {
        result.fail(None, &left.reason);
    }
    Ok(done.redriven)
}

pub(crate) async fn delete(inbox: &dyn InboxAdmin, ids: &[i64]) -> Result<u64, Error> {
    let mut deleted = 0;
    for &id in ids {
        deleted += u64::from(inbox.remove_dead_letter(id).await?);
    }
    Ok(deleted)
}
