//! Searches, timelines and history.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use async_trait::async_trait;
use chrono::{DateTime, Timelike, Utc};
use outbox_core::store_rules::Interner;
use outbox_core::{Admin, DeliveryEvent, Inspect, Scan, Scanned, Seq, StoreError, StoredMessage};
use serde_json::Value;

use super::audit::{self, AuditedTransaction};
use super::messages;
use crate::connect::pool::Db;
use crate::handle::MySqlStore;
use crate::schema::routes::Routes;
use crate::schema::runs::{self, BLOCK, SEQ};
use crate::sequencer::provisional::Provisional;
use crate::sql::row::{MESSAGE, PAYLOAD, get, pending};
use crate::sql::{Sql, sql};

const SEARCH: &str = "search the message table";

#[async_trait]
#[outbox_macros::outline]
impl Inspect for MySqlStore {
    async fn seqs_between(
        &self,
        since: Option<DateTime<Utc>>,
        until: Option<DateTime<Utc>>,
    ) -> Result<RangeInclusive<Seq>, StoreError> {
        let mut db = self.read(SEARCH).await?;
        let newest = Provisional::read(&mut db, Seq::MAX).await?;
        let (mut from, mut through) = (0, newest.stored);
        if let Some(since) = since {
            from = runs::search(&mut db, "r.sequenced_at", since, through).await?;
        }
        if let Some(until) = until {
            through = runs::search(&mut db, "m.created_at", until, through).await? - 1;
        }
        if through == newest.stored {
            let last = sql!(
                "select max({SEQ}) from {messages} and ({until} is null or m.created_at < {until})",
                SEQ,
                messages = newest.between(0, Seq::MAX),
                until
            );
            through = db.one::<Option<Seq>>(last).await?.unwrap_or(through);
        }
        Ok(from..=through)
    }

    async fn scan(&self, scan: &Scan) -> Result<Scanned, StoreError> {
        let mut db = self.read(SEARCH).await?;
        let examined = match scan.state {
            None => scan_messages(&mut db, scan).await?,
            Some(state) => scan_records(&mut db, scan, state.as_str()).await?,
        };
        let matches = examined.iter().filter(|(_, matches)| *matches);
        let mut scanned = Scanned::default();
        scanned.matches = matches
            .map(|(seq, _)| *seq)
            .take(scan.limit as usize)
            .collect();
        scanned.examined = examined.len() as u64;
        scanned.lowest = examined.last().map(|(seq, _)| *seq);
        Ok(scanned)
    }

    async fn messages(
        &self,
        seqs: &[Seq],
        payload_max: u32,
    ) -> Result<Vec<StoredMessage>, StoreError> {
        let mut db = self.read("read messages").await?;
        let (routes, mut strings) = (Routes::read(&mut db).await?, Interner::default());
        let seqs = outbox_core::store_rules::selected(seqs.to_vec());
        let newest = Provisional::read(&mut db, seqs.last().copied().unwrap_or(0)).await?;
        let queries = newest.all_among(&seqs).map(|messages| {
            sql!(
                "select j.seq, {MESSAGE}, m.headers, left(m.payload, {payload_max}), \
                        length(m.payload) from {messages}",
                MESSAGE,
                payload_max,
                messages
            )
        });
        let found = db.map(Sql::join(queries, "; ", ""), |row| {
            Ok((pending(row, &mut strings)?, get(row, PAYLOAD + 1)?))
        });
        let mut messages = Vec::new();
        for (found, bytes) in found.await? {
            let times = (found.deliver_after, found.expires_at);
            let mut detail = messages::detail(&mut db, &routes, found).await?;
            for edit in &mut detail.edits {
                edit.payload.truncate(payload_max as usize);
            }
            let mut message = StoredMessage::new(detail, bytes);
            (message.deliver_after, message.expires_at) = times;
            messages.push(message);
        }
        messages.sort_by_key(|message| message.detail.seq);
        Ok(messages)
    }

    /// The latest 200 failed attempts, then when each destination passed the message: out of turn,
    /// or else with its cursor.
    async fn delivery_events(&self, seq: Seq) -> Result<Vec<DeliveryEvent>, StoreError> {
        let queries = sql!(
            "select a.destination, a.failed_at, a.number, a.error \
               from outbox_destination d straight_join outbox_attempt a force index (primary) \
                 on a.destination = d.name and a.seq = {seq} \
              order by a.failed_at desc limit 200; \
             select p.destination, coalesce( \
                    (select sent_at from outbox_sent_late \
                      where destination = p.destination and seq = {seq}), \
                    (select min(settled_at) from outbox_progress_history \
                      where destination = p.destination and cursor_seq >= {seq}), \
                    p.settled_at), null, null \
               from outbox_progress p \
              where p.cursor_seq >= {seq} and (select count(*) from {message}) > 0",
            seq,
            message = runs::between(seq, seq)
        );
        let mut db = self.db("read a message's attempts").await?;
        let events: Vec<(_, _, Option<u32>, Option<String>)> = db.all(queries).await?;
        let events = events.into_iter();
        Ok(events
            .map(|(name, at, number, error)| DeliveryEvent::new(name, at, number.zip(error)))
            .collect())
    }

    async fn add_sample(&self, at: DateTime<Utc>, sample: &Value) -> Result<(), StoreError> {
        let statements = sql!(
            "insert ignore into outbox_sample (minute, figures) values ({minute}, {figures}); \
             delete from outbox_sample where minute < utc_timestamp(6) - interval 72 hour",
            minute = at.with_second(0).and_then(|at| at.with_nanosecond(0)),
            figures = sample.to_string()
        );
        self.db("record the history")
            .await?
            .run(statements)
            .await
            .map(drop)
    }

    async fn samples(
        &self,
        since: DateTime<Utc>,
    ) -> Result<Vec<(DateTime<Utc>, Value)>, StoreError> {
        let query = sql!(
            "select minute, figures from outbox_sample where minute >= {since} order by minute",
            since
        );
        let mut db = self.db("read the history").await?;
        db.map(query, |row| {
            let figures = serde_json::from_str(&get::<String>(row, 1)?);
            Ok((get(row, 0)?, figures.unwrap_or_default()))
        })
        .await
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
        audit::details(&mut self.db("read the audit log").await?, ids).await
    }

    async fn audit_letters(
        &self,
        action: &'static str,
        consumer: &str,
        letters: u64,
    ) -> Result<(), StoreError> {
        let mut tx = AuditedTransaction::begin(self, "write an audit record").await?;
        tx.note(action, consumer, letters).await?;
        tx.commit().await
    }

    async fn audit_users(
        &self,
        ids: RangeInclusive<i64>,
    ) -> Result<BTreeMap<i64, String>, StoreError> {
        let query = sql!(
            "select id, actor from outbox_audit where id between {from} and {to} and actor is not null",
            from = ids.start(),
            to = ids.end()
        );
        let users: Vec<(i64, String)> = self.db("read the audit log").await?.all(query).await?;
        Ok(users.into_iter().collect())
    }
}

/// Returns the condition that the message `m` passes the filters of a scan.
fn filters(scan: &Scan) -> Sql {
    let like =
        |pattern: &outbox_core::TopicPattern| sql!("m.topic like {like}", like = pattern.to_like());
    let text = scan.text.as_ref().map(|text| {
        sql!(
            "instr(left(m.payload, {bytes}), {text}) > 0",
            bytes = Scan::TEXT_BYTES,
            text
        )
    });
    let tests = [
        scan.id.map(|id| sql!("m.id = {id}", id)),
        scan.topic.as_ref().map(like),
        scan.key
            .as_ref()
            .map(|key| sql!("m.message_key <=> {key}", key)),
        scan.since
            .map(|since| sql!("m.created_at >= {since}", since)),
        scan.until
            .map(|until| sql!("m.created_at < {until}", until)),
        text,
    ];
    let except = scan
        .except_topics
        .iter()
        .map(|pattern| sql!("not ({test})", test = like(pattern)));
    Sql::join(tests.into_iter().flatten().chain(except), " and ", "true")
}

/// Returns the highest seqs of the range, descending, and whether each matches.
async fn scan_messages(db: &mut Db, scan: &Scan) -> Result<Vec<(Seq, bool)>, StoreError> {
    // The rows of a run ascend, so the limit could cut off the highest ones of the last run.
    let newest = Provisional::read(db, scan.through).await?;
    let queries = newest.all_between(scan.from, scan.through).map(|messages| {
        sql!(
            "select {SEQ}, {filters} from {messages} \
              order by r.seq_block desc, r.first_seq desc limit {rows}",
            SEQ,
            filters = filters(scan),
            messages,
            rows = i64::from(scan.rows) + BLOCK
        )
    });
    let mut examined: Vec<(Seq, bool)> = db.all(Sql::join(queries, "; ", "")).await?;
    examined.sort_unstable_by(|a, b| b.cmp(a));
    examined.truncate(scan.rows as usize);
    Ok(examined)
}

/// The same for the seqs that have a delivery record.
async fn scan_records(
    db: &mut Db,
    scan: &Scan,
    state: &str,
) -> Result<Vec<(Seq, bool)>, StoreError> {
    let records = sql!(
        "select seq, max(state = {state}) from outbox_delivery force index (seq) \
          where seq between {from} and {through} and ({name} is null or destination = {name}) \
          group by seq order by seq desc limit {rows}",
        state,
        from = scan.from,
        through = scan.through,
        name = scan.destination,
        rows = scan.rows
    );
    let records: Vec<(Seq, bool)> = db.all(records).await?;
    let in_state = records.iter().filter(|(_, in_state)| *in_state);
    let in_state: Vec<Seq> = in_state.map(|(seq, _)| *seq).collect();
    let matching = sql!(
        "select j.seq from {messages} where {filters} order by j.seq",
        messages = runs::among(&in_state),
        filters = filters(scan)
    );
    let matching: Vec<Seq> = db.all(matching).await?;
    let examined = records
        .into_iter()
        .map(|(seq, _)| (seq, matching.binary_search(&seq).is_ok()));
    Ok(examined.collect())
}
