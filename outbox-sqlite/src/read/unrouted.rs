//! Counts each message that no route covers, once.
//!
//! Every session sees them. A watermark in the store records the last seq that was counted. A
//! settle that moves a cursor past it counts the messages in between and advances it, in the same
//! transaction. Only one destination, the first that is not paused, reports them in its pages.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use outbox_core::{Seq, StoreError, Unrouted};
use sqlx::SqliteConnection;

use crate::error::failed;
use crate::schema::row::get;

/// The unrouted messages that a session has read and not settled.
#[derive(Debug)]
pub(crate) struct UnroutedMessages {
    seen: VecDeque<(Seq, Arc<str>)>,
    /// The cursor at which the session opened. It has read nothing at or below this seq.
    opened_at: Seq,
    /// This destination reports in its pages.
    reports: bool,
    /// The store's watermark.
    counted: Seq,
    page: BTreeMap<Arc<str>, Unrouted>,
}

impl UnroutedMessages {
    /// Returns the state of a session that opens at `cursor`.
    pub(crate) fn after(cursor: Seq) -> Self {
        Self {
            seen: VecDeque::new(),
            opened_at: cursor,
            reports: false,
            counted: 0,
            page: BTreeMap::new(),
        }
    }

    /// Reads the watermark in the page's snapshot.
    pub(crate) async fn begin_page(
        &mut self,
        tx: &mut SqliteConnection,
        reports: bool,
    ) -> Result<(), StoreError> {
        self.counted = watermark(tx).await?;
        self.reports = reports;
        Ok(())
    }

    /// Records an unrouted message of the current page.
    pub(crate) fn record(&mut self, seq: Seq, topic: Arc<str>) {
        if seq <= self.counted {
            return;
        }
        if self.reports {
            add(&mut self.page, seq, &topic);
        }
        self.seen.push_back((seq, topic));
    }

    /// What the page reports.
    pub(crate) fn end_page(&mut self) -> Vec<Unrouted> {
        std::mem::take(&mut self.page).into_values().collect()
    }

    /// Counts what the cursor passes, unless another destination is behind and will.
    pub(crate) async fn settle(
        &self,
        tx: &mut SqliteConnection,
        through: Seq,
    ) -> Result<(), StoreError> {
        const MOVE: &str = "UPDATE outbox_store SET unrouted_through = ?";
        const COUNT: &str = "INSERT INTO outbox_unrouted (topic, count, first, last) \
             VALUES (?, ?, ?, ?) ON CONFLICT (topic) DO UPDATE SET count = count + excluded.count, \
             first = min(first, excluded.first), last = max(last, excluded.last)";
        let counted = watermark(tx).await?;
        let may_count = self.opened_at <= counted || self.reports;
        if through <= counted || !may_count {
            return Ok(());
        }
        let mut topics = BTreeMap::new();
        for (seq, topic) in self.seen.iter().take_while(|(seq, _)| *seq <= through) {
            if *seq > counted {
                add(&mut topics, *seq, topic);
            }
        }
        for unrouted in topics.into_values() {
            let count = sqlx::query(COUNT)
                .bind(unrouted.topic)
                .bind(i64::try_from(unrouted.count).unwrap_or(i64::MAX))
                .bind(unrouted.first)
                .bind(unrouted.last);
            count
                .execute(&mut *tx)
                .await
                .map_err(|e| failed("count unrouted messages", e))?;
        }
        let moved = sqlx::query(MOVE).bind(through).execute(tx).await;
        moved
            .map(drop)
            .map_err(|e| failed("count unrouted messages", e))
    }

    /// Drops the messages up to `through`, after their settlement has committed.
    pub(crate) fn settled(&mut self, through: Seq) {
        while self.seen.front().is_some_and(|(seq, _)| *seq <= through) {
            self.seen.pop_front();
        }
    }
}

fn add(topics: &mut BTreeMap<Arc<str>, Unrouted>, seq: Seq, topic: &Arc<str>) {
    let one = topics.entry(topic.clone()).or_insert_with(|| Unrouted {
        topic: topic.to_string(),
        count: 0,
        first: seq,
        last: seq,
    });
    one.count += 1;
    one.last = seq;
}

async fn watermark(tx: &mut SqliteConnection) -> Result<Seq, StoreError> {
    let row = sqlx::query("SELECT unrouted_through FROM outbox_store")
        .fetch_one(tx)
        .await;
    get(&row.map_err(|e| failed("count unrouted messages", e))?, 0)
}
