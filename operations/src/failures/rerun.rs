//! Has one consumer apply messages again. They go from the store to its queue, past any broker.

use std::collections::{BTreeSet, HashSet};

use chrono::DateTime;
use outbox_core::{
    Admin, AppendRecord, InboxAdmin, MessageDetail, Selection, Seq, Status, StoredMessage,
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::PAGE_ROWS;
use super::entry::event_type;
use super::repair::Preview;
use crate::repair::Repaired;
use crate::search::{Query, search};
use crate::{Error, OnProgress, Stage};

/// The payloads of one transaction, unless a single one is larger. MySQL limits a statement's size.
const BATCH_BYTES: u64 = 1 << 20;

/// The messages of one transaction, which locks their keys.
const BATCH_ROWS: usize = 100;

/// Converts a message to what its consumer received. That depends on the relay's configuration.
pub trait Encode: Send + Sync {
    /// Returns the queue's row for `message`, or why there is none.
    fn encode(&self, message: &MessageDetail) -> Result<AppendRecord, String>;
}

/// A rerun that has changed nothing yet.
#[derive(Debug)]
pub struct Plan {
    consumer: String,
    /// Each message's seq, id and payload size, in the order of their commits.
    messages: BTreeSet<(Seq, Uuid, u64)>,
    preview: Preview,
}

/// Plans to rerun those messages of `selection` that `consumer` has applied, and that are not
/// erased. The plan is empty unless `selection` has ids or a window.
pub async fn plan(
    admin: &dyn Admin,
    inbox: &dyn InboxAdmin,
    consumer: &str,
    selection: &Selection,
    of_type: Option<&str>,
) -> Result<Plan, Error> {
    let (mut messages, mut preview, mut before) = (BTreeSet::new(), Preview::default(), None);
    loop {
        let (mut page, next) = page(admin, selection, before).await?;
        page.retain(|one| of_type.is_none_or(|name| name == event_type(&one.detail)));
        let ids: Vec<Uuid> = page.iter().map(|one| one.detail.id).collect();
        let applied = inbox.applied_among(consumer, &ids).await?;
        let applied: HashSet<Uuid> = applied.into_iter().map(|one| one.id).collect();
        page.retain(|one| applied.contains(&one.detail.id) && !is_erased(one));
        for one in page {
            let is_new = messages.insert((one.detail.seq, one.detail.id, one.payload_bytes));
            preview.reordered += u64::from(is_new && one.detail.key.is_some());
        }
        before = next;
        if next.is_none() {
            preview.messages = messages.len() as u64;
            return Ok(Plan {
                consumer: consumer.to_owned(),
                messages,
                preview,
            });
        }
    }
}

/// Returns up to 1,000 ids of `selection`, at a bounded cost.
pub async fn sample(admin: &dyn Admin, selection: &Selection) -> Result<Vec<Uuid>, Error> {
    if let Selection::Ids(ids) = selection {
        return Ok(ids.iter().take(PAGE_ROWS).copied().collect());
    }
    let (page, _) = page(admin, selection, None).await?;
    Ok(page.iter().map(|one| one.detail.id).collect())
}

/// Returns the selected messages before a seq, or an index of its ids, and where to continue.
async fn page(
    admin: &dyn Admin,
    selection: &Selection,
    before: Option<Seq>,
) -> Result<(Vec<StoredMessage>, Option<Seq>), Error> {
    match selection {
        Selection::Ids(ids) => {
            let (mut seqs, end) = (Vec::new(), before.map_or(ids.len(), |end| end as usize));
            let start = end.saturating_sub(PAGE_ROWS);
            for &id in &ids[start..end] {
                seqs.extend(admin.message(id).await?.map(|message| message.seq));
            }
            let page = crate::inspect(admin)?.messages(&seqs, 0).await?;
            Ok((page, (start > 0).then_some(start as Seq)))
        }
        Selection::Window {
            since,
            until,
            topic,
            key,
        } => {
            let query = Query {
                since: Some(DateTime::UNIX_EPOCH.max(*since)),
                until: Some(*until),
                topic: topic.clone(),
                key: key.clone(),
                before,
                limit: PAGE_ROWS as u32,
                ..Query::default()
            };
            let found = search(admin, &Status::default(), &query).await?;
            Ok((found.messages, found.next))
        }
        _ => Ok((Vec::new(), None)),
    }
}

fn is_erased(message: &StoredMessage) -> bool {
    message.detail.content_type == "application/x-outbox-erased"
}

impl Plan {
    /// Returns what would change.
    pub fn preview(&self) -> &Preview {
        &self.preview
    }

    /// Returns the ids of its messages.
    pub fn ids(&self) -> impl Iterator<Item = Uuid> {
        self.messages.iter().map(|(_, id, _)| *id)
    }

    /// Audits the rerun in `admin`, and queues the messages. It does not wait for the handler.
    pub async fn execute(
        self,
        admin: &dyn Admin,
        inbox: &dyn InboxAdmin,
        encoder: &dyn Encode,
        stop: &CancellationToken,
        progress: OnProgress<'_>,
    ) -> Result<Repaired, Error> {
        let (mut result, total) = (Repaired::default(), self.preview.messages);
        // An inbox without a queue, or a login without the role, fails before the audit.
        inbox.rerun(&self.consumer, &[]).await?;
        let (store, mut is_audited) = (crate::inspect(admin)?, false);
        for seqs in self.batches() {
            if stop.is_cancelled() {
                break;
            }
            let mut records = Vec::new();
            for message in store.messages(&seqs, u32::MAX).await? {
                match encoder.encode(&message.detail) {
                    _ if is_erased(&message) => {}
                    Ok(record) => records.push(record),
                    Err(why) => result.fail(message.detail.id, &why),
                }
            }
            if !records.is_empty() {
                if !std::mem::replace(&mut is_audited, true) {
                    store.audit_letters("rerun", &self.consumer, total).await?;
                }
                result.done += inbox.rerun(&self.consumer, &records).await?.len() as u64;
            }
            progress(Stage::Redriving.at(result.done + result.failed, total));
        }
        result.untouched = total.saturating_sub(result.done + result.failed);
        Ok(result)
    }

    fn batches(&self) -> Vec<Vec<Seq>> {
        let (mut batches, mut bytes) = (Vec::<Vec<Seq>>::new(), 0);
        for &(seq, _, size) in &self.messages {
            bytes += size;
            match batches.last_mut() {
                Some(last) if last.len() < BATCH_ROWS && bytes <= BATCH_BYTES => last.push(seq),
                _ => {
                    batches.push(vec![seq]);
                    bytes = size;
                }
            }
        }
        batches
    }
}
