//! Searches, timelines and history.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::store_rules::Interner;
use outbox_core::{
    Admin, DeliveryEvent, DeliveryState, Inspect, Scan, Scanned, Seq, StoreError, StoredMessage,
};
use serde_json::Value;
use sqlx::{AssertSqlSafe, SqliteConnection};

use super::{audit, messages};
use crate::error::failed;
use crate::handle::{SqliteStore, commit};
use crate::schema::audit::note;
use crate::schema::routes::Routes;
use crate::schema::row::{from_micros, get, message_columns, now, pending, to_micros};
use crate::schema::sequence::last_seq;

const SEARCH: &str = "search the message table";

/// In microseconds.
const MINUTE: i64 = 60_000_000;
const HISTORY: i64 = 72 * 60 * MINUTE;

/// The first message of a range of seqs.
const NEXT: &str =
    "SELECT seq, created_at FROM outbox_message WHERE seq >= ? AND seq < ? ORDER BY seq LIMIT 1";

/// Whether the message `m` passes the filters of a scan.
const MATCHES: &str = "?4 > 0 AND (?7 IS NULL OR m.id = ?7) AND (?8 IS NULL OR m.topic GLOB ?8) \
     AND (?9 = '[]' OR NOT EXISTS (SELECT 1 FROM json_each(?9) p WHERE m.topic GLOB p.value)) \
     AND (?10 IS NULL OR m.key = ?10) \
     AND (?11 IS NULL OR m.created_at >= ?11) AND (?12 IS NULL OR m.created_at < ?12) \
     AND (?13 IS NULL OR instr(substr(m.payload, 1, ?14), ?13) > 0)";

/// The seqs with a delivery record, and whether one of those has the wanted state.
const RECORDS: &str = "SELECT seq, max(state = ?5) AS in_state FROM outbox_delivery \
     WHERE seq BETWEEN ?1 AND ?2 AND (?6 IS NULL OR destination = ?6) \
     GROUP BY seq ORDER BY seq DESC LIMIT ?3";

const MESSAGES: &str = concat!(
    "SELECT ",
    message_columns!(),
    ", coalesce(substr(m.payload, 1, ?2), x''), length(m.payload) FROM outbox_message m \
     WHERE m.seq IN (SELECT value FROM json_each(?1)) ORDER BY m.seq"
);

/// Selects a message's latest 200 failed attempts, and when each destination finished with it: by a
/// retry or resend, or else when its cursor passed.
const EVENTS: &str = "SELECT * FROM (SELECT d.name, a.failed_at, a.number, a.error \
         FROM outbox_destination d CROSS JOIN outbox_attempt a \
         WHERE a.destination = d.name AND a.seq = ?1 ORDER BY a.failed_at DESC LIMIT 200) \
     UNION ALL SELECT p.destination, coalesce( \
         (SELECT sent_at FROM outbox_sent_late WHERE destination = p.destination AND seq = ?1), \
         (SELECT settled_at FROM outbox_progress_history WHERE destination = p.destination \
              AND settled_at >= m.created_at AND cursor >= ?1 ORDER BY settled_at LIMIT 1), \
         p.settled_at), NULL, NULL \
     FROM outbox_progress p, outbox_message m WHERE m.seq = ?1 AND p.cursor >= ?1";

#[async_trait]
#[outbox_macros::outline]
impl Inspect for SqliteStore {
    async fn seqs_between(
        &self,
        since: Option<DateTime<Utc>>,
        until: Option<DateTime<Utc>>,
    ) -> Result<RangeInclusive<Seq>, StoreError> {
        let mut tx = self.read().await?;
        let (mut from, mut through) = (0, last_seq(&mut tx).await?);
        if let Some(since) = since {
            from = seq_at(&mut tx, since, through).await?;
        }
        if let Some(until) = until {
            through = seq_at(&mut tx, until, through).await? - 1;
        }
        Ok(from..=through)
    }

    async fn scan(&self, scan: &Scan) -> Result<Scanned, StoreError> {
        let examined = match scan.state {
            None => format!(
                "SELECT m.seq, {MATCHES} AS matches FROM outbox_message m \
                 WHERE m.seq BETWEEN ?1 AND ?2 ORDER BY m.seq DESC LIMIT ?3"
            ),
            Some(_) => format!(
                "SELECT r.seq, r.in_state AND (SELECT {MATCHES} FROM outbox_message m \
                 WHERE m.seq = r.seq) AS matches FROM ({RECORDS}) r"
            ),
        };
        let sql = format!(
            "SELECT count(*), min(seq), json_group_array(seq) FILTER (WHERE matches) \
             FROM ({examined})"
        );
        let row = sqlx::query(AssertSqlSafe(sql))
            .bind(scan.from)
            .bind(scan.through)
            .bind(scan.rows)
            .bind(scan.limit)
            .bind(scan.state.map(DeliveryState::as_str))
            .bind(scan.destination.clone())
            .bind(scan.id.map(|id| id.as_bytes().to_vec()))
            .bind(scan.topic.as_ref().map(ToString::to_string))
            .bind(serde_json::json!(scan.except_topics).to_string())
            .bind(scan.key.clone())
            .bind(scan.since.map(to_micros))
            .bind(scan.until.map(to_micros))
            .bind(scan.text.clone().map(String::into_bytes))
            .bind(Scan::TEXT_BYTES)
            .fetch_one(self.readers())
            .await
            .map_err(|e| failed(SEARCH, e))?;
        let mut scanned = Scanned::default();
        scanned.examined = get(&row, 0)?;
        scanned.lowest = get(&row, 1)?;
        scanned.matches = serde_json::from_str(get(&row, 2)?).unwrap_or_default();
        scanned.matches.sort_unstable_by(|a, b| b.cmp(a));
        scanned.matches.truncate(scan.limit as usize);
        Ok(scanned)
    }

    async fn messages(
        &self,
        seqs: &[Seq],
        payload_max: u32,
    ) -> Result<Vec<StoredMessage>, StoreError> {
        let mut tx = self.read().await?;
        let routes = Routes::read(&mut tx, 0).await?;
        let query = sqlx::query(MESSAGES).bind(serde_json::json!(seqs).to_string());
        let query = query.bind(payload_max.min(i32::MAX.cast_unsigned()));
        let rows = query.fetch_all(&mut *tx).await;
        let (mut messages, mut strings) = (Vec::new(), Interner::default());
        for row in rows.map_err(|e| failed("read messages", e))? {
            let found = pending(&row, &mut strings)?;
            let times = (found.deliver_after, found.expires_at);
            let mut detail = messages::detail(&mut tx, &routes, found).await?;
            for edit in &mut detail.edits {
                edit.payload.truncate(payload_max as usize);
            }
            let mut message = StoredMessage::new(detail, get(&row, 10)?);
            (message.deliver_after, message.expires_at) = times;
            messages.push(message);
        }
        Ok(messages)
    }

    async fn delivery_events(&self, seq: Seq) -> Result<Vec<DeliveryEvent>, StoreError> {
        let rows = sqlx::query(EVENTS).bind(seq).fetch_all(self.readers());
        let rows = rows
            .await
            .map_err(|e| failed("read a message's attempts", e))?;
        let events = rows.iter().map(|row| {
            let failure = get::<Option<u32>>(row, 2)?.zip(get(row, 3)?);
            let at = from_micros(get(row, 1)?)?;
            Ok(DeliveryEvent::new(get(row, 0)?, at, failure))
        });
        events.collect()
    }

    async fn add_sample(&self, at: DateTime<Utc>, sample: &Value) -> Result<(), StoreError> {
        const ADD: &str = "INSERT OR IGNORE INTO outbox_sample (minute, figures) VALUES (?, ?)";
        const PRUNE: &str = "DELETE FROM outbox_sample WHERE minute < ?";
        let minute = to_micros(at) / MINUTE * MINUTE;
        let add = sqlx::query(ADD).bind(minute).bind(sample.to_string());
        let mut tx = self.write().await?;
        for query in [add, sqlx::query(PRUNE).bind(now() - HISTORY)] {
            let done = query.execute(&mut *tx).await;
            done.map_err(|e| failed("record the history", e))?;
        }
        commit(tx).await
    }

    async fn samples(
        &self,
        since: DateTime<Utc>,
    ) -> Result<Vec<(DateTime<Utc>, Value)>, StoreError> {
        const READ: &str =
            "SELECT minute, figures FROM outbox_sample WHERE minute >= ? ORDER BY minute";
        let query = sqlx::query(READ).bind(to_micros(since));
        let rows = query.fetch_all(self.readers()).await;
        let rows = rows.map_err(|e| failed("read the history", e))?;
        let samples = rows.iter().map(|row| {
            let figures = serde_json::from_str(get(row, 1)?).unwrap_or_default();
            Ok((from_micros(get(row, 0)?)?, figures))
        });
        samples.collect()
    }

    fn acting_as(&self, user: &str) -> Arc<dyn Admin> {
        let mut store = self.clone();
        store.actor = Some(user.into());
        Arc::new(store)
    }

    fn with_audit_detail(&self, detail: &str) -> Option<Arc<dyn Admin>> {
        let mut store = self.clone();
        store.audit_detail = Some(detail.into());
        Some(Arc::new(store))
    }

    async fn audit_details(
        &self,
        ids: RangeInclusive<i64>,
    ) -> Result<BTreeMap<i64, String>, StoreError> {
        const READ: &str =
            "SELECT id, detail FROM outbox_audit WHERE id BETWEEN ? AND ? AND detail IS NOT NULL";
        let query = sqlx::query_as(READ).bind(*ids.start()).bind(*ids.end());
        let rows = query.fetch_all(self.readers()).await;
        let rows = rows.map_err(|e| failed("read the audit log", e))?;
        Ok(rows.into_iter().collect())
    }

    async fn audit_letters(
        &self,
        action: &'static str,
        consumer: &str,
        letters: u64,
    ) -> Result<(), StoreError> {
        let mut tx = audit::AuditedTransaction::begin(self).await?;
        note(&mut tx, action, consumer, letters).await?;
        tx.commit().await
    }

    async fn audit_users(
        &self,
        ids: RangeInclusive<i64>,
    ) -> Result<BTreeMap<i64, String>, StoreError> {
        const READ: &str =
            "SELECT id, actor FROM outbox_audit WHERE id BETWEEN ? AND ? AND actor IS NOT NULL";
        let query = sqlx::query_as(READ).bind(*ids.start()).bind(*ids.end());
        let rows = query.fetch_all(self.readers()).await;
        let rows = rows.map_err(|e| failed("read the audit log", e))?;
        Ok(rows.into_iter().collect())
    }
}

/// Returns the first seq from which on no message is older than `time`, by binary search.
async fn seq_at(
    tx: &mut SqliteConnection,
    time: DateTime<Utc>,
    last: Seq,
) -> Result<Seq, StoreError> {
    let (mut low, mut high) = (1, last + 1);
    while low < high {
        let middle = low + (high - low) / 2;
        let next = sqlx::query_as::<_, (Seq, i64)>(NEXT)
            .bind(middle)
            .bind(high);
        let next = next.fetch_optional(&mut *tx).await;
        match next.map_err(|e| failed(SEARCH, e))? {
            Some((seq, created_at)) if created_at < to_micros(time) => low = seq + 1,
            _ => high = middle,
        }
    }
    Ok(low)
}
