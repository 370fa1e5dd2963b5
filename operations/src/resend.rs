//! Sends messages again, whatever became of them.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use outbox_core::{
    Admin, Counting, DeliveryState, ExceptionCursor, ExceptionFilter, ExceptionRow, RequestAction,
    Selection, Seq,
};
use serde::Serialize;
use uuid::Uuid;

use crate::repair::select::PAGE_ROWS;
use crate::request::unknown;
use crate::{Error, OnProgress, Requested, Stage};

/// The interval between polls of the relay's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// After a message is parked for this long, the wait checks whether a dead message blocks its key.
const PARKED_FOR: Duration = Duration::from_secs(10);

/// Beyond this many ids, one pass over the message table is cheaper than a search for each.
const SEARCHED_IDS_MAX: usize = 32;

/// Returns those of `ids` that the store has, for a caller that does not know which store has each.
pub async fn retained(
    admin: &dyn Admin,
    destination: &str,
    ids: &[Uuid],
) -> Result<Vec<Uuid>, Error> {
    let (mut found, all) = (ids.to_vec(), Selection::Ids(ids.to_vec()));
    if ids.len() <= SEARCHED_IDS_MAX {
        let unknown = unknown(admin, destination, &all).await?;
        found.retain(|id| !unknown.contains(id));
        return Ok(found);
    }
    if admin.count(destination, &all).await? == 0 {
        return Ok(Vec::new());
    }
    // The store's clock may be ahead of this one.
    let until = Utc::now() + chrono::TimeDelta::days(1);
    let extent = admin.extent(DateTime::UNIX_EPOCH, until).await?;
    let (mut from, mut absent) = (extent.from, HashSet::<&Uuid>::from_iter(ids));
    while !absent.is_empty() {
        let rows = outbox_reconcile::limits::PAGE_ROWS;
        let page = admin.committed(destination, from, extent.to, until, rows);
        let page = page.await?;
        let Some(last) = page.last() else { break };
        from = last.seq + 1;
        for message in &page {
            absent.remove(&message.id);
        }
    }
    found.retain(|id| !absent.contains(id));
    Ok(found)
}

/// A resend that has not been requested yet.
#[derive(Debug)]
pub struct ResendPlan {
    selection: Selection,
    preview: Requested,
}

/// Plans to resend `selection`. A time range can select far more messages than expected, so show
/// the preview first.
///
/// # Errors
/// [`Error::NoMatch`] if no message is selected.
pub async fn plan(
    admin: &dyn Admin,
    destination: &str,
    selection: Selection,
) -> Result<ResendPlan, Error> {
    let count = admin.count(destination, &selection).await?;
    let preview = Requested {
        dry_run: true,
        ..Requested::new(destination, RequestAction::Resend, count)?
    };
    let unknown = unknown(admin, destination, &selection).await?;
    let preview = Requested { unknown, ..preview };
    Ok(ResendPlan { selection, preview })
}

impl ResendPlan {
    /// Returns what would be requested.
    pub fn preview(&self) -> &Requested {
        &self.preview
    }

    /// Requests the resend, at most `rate` messages per second, and returns without waiting.
    pub async fn execute(&self, admin: &dyn Admin, rate: Option<u32>) -> Result<Requested, Error> {
        let destination = &self.preview.destination;
        Ok(Requested {
            messages: admin.resend(destination, &self.selection, rate).await?,
            dry_run: false,
            ..self.preview.clone()
        })
    }

    /// Like [`ResendPlan::execute`], and waits for the relay. Dropping the future does not cancel
    /// the resend.
    ///
    /// # Errors
    /// [`Error::NotDelivered`] or [`Error::KeyBlocked`] if a message that was selected by
    /// [`Selection::Ids`] or [`Selection::Window`] cannot be delivered.
    pub async fn execute_and_wait(
        &self,
        admin: &dyn Admin,
        rate: Option<u32>,
        progress: OnProgress<'_>,
    ) -> Result<Requested, Error> {
        let mut requested = self.execute(admin, rate).await?;
        wait(&requested, &self.selection, admin, progress).await?;
        requested.done = true;
        Ok(requested)
    }
}

/// Waits until the relay has applied the resends of all operators, and `selection` is delivered.
async fn wait(
    requested: &Requested,
    selection: &Selection,
    admin: &dyn Admin,
    progress: OnProgress<'_>,
) -> Result<(), Error> {
    let (destination, messages) = (&requested.destination, requested.messages);
    let enqueued = enqueued(selection, admin).await?;
    loop {
        let left = admin.resends(destination).await?;
        progress(Stage::Sending.at(messages.saturating_sub(left), messages));
        if left == 0 {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    // A message that was never sent is delivered when the cursor reaches it.
    while !has_passed(enqueued, destination, admin).await? {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    arrived(destination, selection, admin).await
}

/// When the last of these messages was enqueued, or may have been; `None` if there is none.
async fn enqueued(
    selection: &Selection,
    admin: &dyn Admin,
) -> Result<Option<DateTime<Utc>>, Error> {
    let ids = match selection {
        Selection::Window { until, .. } => return Ok(Some(*until)),
        Selection::Ids(ids) => ids,
        _ => return Ok(None),
    };
    let mut last = None;
    for id in ids {
        last = last.max(admin.message(*id).await?.map(|message| message.created_at));
    }
    Ok(last)
}

/// Whether everything that was enqueued until then was sent, or has a delivery record.
async fn has_passed(
    enqueued: Option<DateTime<Utc>>,
    destination: &str,
    admin: &dyn Admin,
) -> Result<bool, Error> {
    let reading = admin.reading(Counting::Bounded).await?;
    let served = reading.tally(destination);
    let age = served.and_then(|served| served.oldest_pending_seconds);
    let oldest = age.and_then(|age| Duration::try_from_secs_f64(age).ok());
    let oldest = oldest.map(|age| Utc::now() - age);
    Ok(oldest.is_none_or(|oldest| enqueued.is_none_or(|enqueued| oldest > enqueued)))
}

/// Whether a dead message holds up the key of `row`.
async fn is_blocked(row: &ExceptionRow, admin: &dyn Admin) -> Result<bool, Error> {
    let mut dead = ExceptionFilter {
        destination: Some(row.destination.clone()),
        state: Some(DeliveryState::Dead),
        limit: PAGE_ROWS,
        ..ExceptionFilter::default()
    };
    loop {
        let page = admin.exceptions(&dead).await?;
        let blocks = |one: &ExceptionRow| one.blocks_key && one.key == row.key;
        if page.rows.iter().any(blocks) {
            return Ok(true);
        }
        if page.next.is_none() {
            return Ok(false);
        }
        dead.after = page.next;
    }
}

/// Waits until all selected messages are delivered, or one has failed permanently. The relay has
/// already written their delivery records, and a delivered one does not return, so one pass is
/// enough.
async fn arrived(destination: &str, selection: &Selection, admin: &dyn Admin) -> Result<(), Error> {
    let mut filter = ExceptionFilter {
        destination: Some(destination.to_owned()),
        limit: PAGE_ROWS,
        ..ExceptionFilter::default()
    };
    let mut parked: Option<(Seq, Instant)> = None;
    loop {
        let page = admin.exceptions(&filter).await?;
        let mut named = page.rows.iter().filter(|row| names(selection, row));
        match named.find(|row| is_left(row.state)) {
            Some(row) if row.state == DeliveryState::Parked => {
                let since = match parked {
                    Some((seq, since)) if seq == row.seq => since,
                    _ => Instant::now(),
                };
                parked = Some((row.seq, since));
                if since.elapsed() > PARKED_FOR && is_blocked(row, admin).await? {
                    return Err(Error::KeyBlocked {
                        destination: destination.to_owned(),
                        id: row.id,
                    });
                }
                filter.after = Some(ExceptionCursor {
                    seq: row.seq - 1,
                    destination: None,
                });
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Some(row) if row.state == DeliveryState::Retrying => {
                filter.after = Some(ExceptionCursor {
                    seq: row.seq - 1,
                    destination: None,
                });
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Some(row) => {
                return Err(Error::NotDelivered {
                    destination: destination.to_owned(),
                    id: row.id,
                    state: row.state,
                    last_error: row.last_error.clone().unwrap_or_default(),
                });
            }
            None if page.next.is_none() => return Ok(()),
            None => filter.after = page.next,
        }
    }
}

/// Whether a message that was sent again and has a row in `state` is still on its way, or will not arrive.
fn is_left(state: DeliveryState) -> bool {
    use DeliveryState::{Dead, Expired, Parked, Retrying};
    matches!(state, Retrying | Parked | Dead | Expired)
}

/// Whether `selection`, by id or time, names the message of `row`.
fn names(selection: &Selection, row: &ExceptionRow) -> bool {
    match selection {
        Selection::Ids(ids) => ids.contains(&row.id),
        Selection::Window {
            since,
            until,
            topic,
            key,
        } => {
            (*since..*until).contains(&row.created_at)
                && topic.as_ref().is_none_or(|topic| topic.matches(&row.topic))
                && (key.is_none() || *key == row.key)
        }
        _ => false,
    }
}

/// The result of [`cancel`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Cancelled {
    /// The destination.
    pub destination: String,
    /// Messages that are not sent again after all.
    pub cancelled: u64,
}

/// Cancels every resend of `destination` that the relay has not started yet.
pub async fn cancel(admin: &dyn Admin, destination: &str) -> Result<Cancelled, Error> {
    Ok(Cancelled {
        destination: destination.to_owned(),
        cancelled: admin.cancel_resends(destination).await?,
    })
}
