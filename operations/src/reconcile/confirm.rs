//! Follows a resend until the relay has sent each message, and the consumers have applied it.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use chrono::Utc;
use outbox_core::{Admin, Fate, InboxAdmin, InboxQuery, MessageState, Seq};
use outbox_reconcile::limits::PAGE_ROWS;
use outbox_reconcile::{Lacking, Missing, ReconcileError};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::{Error, OnProgress, Stage};

/// Messages that are followed together.
const AT_ONCE: usize = 1_000;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Where a resend has made no progress.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stalled {
    /// The relay has not sent a message.
    Relay,
    /// This consumer has not applied one.
    Consumer(String),
}

/// A resend that was requested.
pub struct Resent<'a> {
    /// The store.
    pub admin: &'a dyn Admin,
    /// The destination.
    pub destination: &'a str,
    /// As in [`Comparison`](super::Comparison).
    pub consumers: &'a [Option<(Arc<dyn InboxAdmin>, String)>],
    /// The longest wait without progress.
    pub timeout: Duration,
    /// Gets the messages that were sent, and then those that were applied.
    pub progress: OnProgress<'a>,
}

impl Resent<'_> {
    /// Waits until each of `missing` has arrived or has failed permanently. A new comparison shows
    /// which.
    ///
    /// # Errors
    /// Those of the store, the inboxes and the disk.
    pub async fn wait(&self, missing: &Missing) -> Result<Option<Stalled>, Error> {
        let total = missing.count();
        for stage in [Stage::Sending, Stage::Applying] {
            let (mut rows, mut done) = (missing.clone(), 0);
            loop {
                let mut page = next_page(&mut rows)?;
                if page.is_empty() {
                    break;
                }
                done += messages(&page);
                let (mut moved, mut left) = (Instant::now(), usize::MAX);
                while !page.is_empty() {
                    match stage {
                        Stage::Sending => self.drop_sent(&mut page).await?,
                        _ => self.drop_applied(&mut page).await?,
                    }
                    (self.progress)(stage.at(done - messages(&page), total));
                    if std::mem::replace(&mut left, page.len()) > page.len() {
                        moved = Instant::now();
                    } else if moved.elapsed() > self.timeout {
                        return Ok(Some(self.stalled(stage, &page[0])));
                    }
                    if !page.is_empty() {
                        sleep(POLL_INTERVAL).await;
                    }
                }
            }
        }
        Ok(None)
    }

    fn stalled(&self, stage: Stage, row: &Lacking) -> Stalled {
        match (stage, &self.consumers[row.ledger]) {
            (Stage::Applying, Some((_, name))) => Stalled::Consumer(name.clone()),
            _ => Stalled::Relay,
        }
    }

    async fn drop_sent(&self, page: &mut Vec<Lacking>) -> Result<(), Error> {
        let mut unread: BTreeSet<Seq> = page.iter().map(|row| row.seq).collect();
        let mut waiting = HashSet::new();
        while let Some((&from, &to)) = unread.first().zip(unread.last()) {
            let found = self
                .admin
                .committed(self.destination, from, to, Utc::now(), PAGE_ROWS);
            let found = found.await?;
            waiting.extend(
                found
                    .iter()
                    .filter(|m| m.fate == Fate::Waiting)
                    .map(|m| m.seq),
            );
            unread = unread.split_off(&(found.last().map_or(to, |last| last.seq) + 1));
        }
        page.retain(|row| waiting.contains(&row.seq));
        Ok(())
    }

    async fn drop_applied(&self, page: &mut Vec<Lacking>) -> Result<(), Error> {
        let mut by_ledger: BTreeMap<usize, Vec<Uuid>> = BTreeMap::new();
        for row in &*page {
            by_ledger.entry(row.ledger).or_default().push(row.id);
        }
        for (ledger, ids) in by_ledger {
            let mut open = HashSet::new();
            if let Some((inbox, name)) = &self.consumers[ledger] {
                open.extend(&ids);
                for applied in inbox.applied_among(name, &ids).await? {
                    open.remove(&applied.id);
                }
                // An inbox or a login without this read leaves dead messages to the timeout.
                let ids = Vec::from_iter(open.iter().copied());
                let known = inbox
                    .messages(name, InboxQuery::Ids(&ids))
                    .await
                    .unwrap_or_default();
                let dead = known
                    .into_iter()
                    .filter(|one| one.state == MessageState::Dead);
                for id in dead.filter_map(|one| one.id) {
                    open.remove(&id);
                }
            }
            page.retain(|row| row.ledger != ledger || open.contains(&row.id));
        }
        Ok(())
    }
}

fn next_page(rows: &mut Missing) -> Result<Vec<Lacking>, ReconcileError> {
    let rows = std::iter::from_fn(|| rows.next_row().transpose());
    Ok(rows.take(AT_ONCE).collect::<Result<_, _>>()?)
}

fn messages(page: &[Lacking]) -> u64 {
    page.iter().filter(|row| row.is_first).count() as u64
}
