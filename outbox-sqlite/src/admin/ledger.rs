//! The outbox as a ledger of a reconciliation: what was committed, and what became of it.

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::store_rules::Interner;
use outbox_core::{
    BrokerChange, CommitLedger, Committed, Extent, Fate, Inspect, ReconciledRun, Seq, StoreError,
};
use sqlx::sqlite::SqliteRow;
use sqlx::{AssertSqlSafe, SqliteConnection};

use super::request::check_name;
use crate::error::{corrupt, failed, other};
use crate::handle::{SqliteStore, commit};
use crate::schema::erased::IS_ERASED;
use crate::schema::routes::Routes;
use crate::schema::row::{from_micros, get, lossy_text, to_micros, uuid};
use crate::schema::sequence::last_seq;

const CONTEXT: &str = "read committed messages";

/// The first message after the last one that was created before a time.
const AFTER: &str = "SELECT min(seq) FROM outbox_message WHERE seq > \
     coalesce((SELECT seq FROM outbox_message WHERE created_at < ? ORDER BY seq DESC LIMIT 1), 0)";

const NOT_DUE: &str =
    "SELECT seq FROM outbox_message WHERE seq BETWEEN ? AND ? AND deliver_after > ?";

/// The first message after retention's cutoff, and how many there are up to it. Earlier releases
/// store no cutoff, and then it is the first message that no record or marker keeps.
const OLDEST: &str = "SELECT o.seq, o.created_at, \
     (SELECT count(*) FROM outbox_message c WHERE c.seq <= o.seq) \
     FROM outbox_message o WHERE coalesce( \
         o.created_at >= (SELECT nullif(max(retention_cutoff), 0) FROM outbox_store), \
         NOT EXISTS (SELECT 1 FROM outbox_delivery d WHERE d.seq = o.seq) \
         AND NOT EXISTS (SELECT 1 FROM outbox_destination n CROSS JOIN outbox_parked_key k \
             WHERE k.destination = n.name AND k.topic = o.topic AND k.key = o.key \
               AND k.from_seq <= o.seq)) \
     ORDER BY o.seq LIMIT 1";

#[async_trait]
#[outbox_macros::outline]
impl CommitLedger for SqliteStore {
    async fn extent(
        &self,
        since: DateTime<Utc>,
        until: DateTime<Utc>,
    ) -> Result<Extent, StoreError> {
        // Creation times ascend with seqs, because SQLite serializes writers.
        let from = *self.seqs_between(Some(since), None).await?.start();
        let mut tx = self.read().await?;
        let last = last_seq(&mut tx).await?;
        let after = sqlx::query(AFTER).bind(to_micros(until));
        let after = after.fetch_one(&mut *tx).await;
        let after: Option<Seq> = get(&after.map_err(|e| failed(CONTEXT, e))?, 0)?;
        Ok(Extent {
            from,
            to: after.map_or(last, |after| after - 1),
            now: Utc::now(),
            retained_since: retained_since(&mut tx, last).await?,
        })
    }

    async fn committed(
        &self,
        destination: &str,
        from: Seq,
        to: Seq,
        sent_by: DateTime<Utc>,
        limit: u32,
    ) -> Result<Vec<Committed>, StoreError> {
        let mut tx = self.read().await?;
        check_name(&mut tx, destination).await?;
        let covered = Routes::read(&mut tx, 0).await?.condition(destination);
        // The statement expands all requests once for each page, because they are few. It also
        // reads the cursor's position at `sent_by` only once.
        let sql = format!(
            "SELECT m.seq, m.id, m.topic, m.created_at, CASE \
                 WHEN m.seq IN (SELECT j.value FROM outbox_request r, json_each(r.seqs) j \
                                 WHERE r.destination = ?1 AND r.action = 'resend') THEN 'waiting' \
                 WHEN d.state IN ('dead', 'expired', 'discarded') THEN d.state \
                 WHEN d.state IS NOT NULL THEN 'waiting' \
                 WHEN NOT {covered} THEN 'elsewhere' \
                 WHEN {IS_ERASED} THEN 'discarded' \
                 WHEN k.from_seq IS NOT NULL OR m.seq > coalesce(p.cursor, 0) THEN 'waiting' \
                 WHEN m.seq <= (SELECT cursor FROM ( \
                         SELECT cursor, settled_at FROM outbox_progress WHERE destination = ?1 UNION ALL \
                         SELECT cursor, settled_at FROM outbox_progress_history WHERE destination = ?1) \
                     WHERE settled_at <= ?5 ORDER BY settled_at DESC LIMIT 1) \
                     AND m.seq NOT IN (SELECT seq FROM outbox_sent_late \
                                        WHERE destination = ?1 AND sent_at > ?5) THEN 'sent' \
                 ELSE 'sent_lately' END \
             FROM outbox_message m \
             LEFT JOIN outbox_progress p ON p.destination = ?1 \
             LEFT JOIN outbox_delivery d ON d.destination = ?1 AND d.seq = m.seq \
             LEFT JOIN outbox_parked_key k ON k.destination = ?1 AND k.topic = m.topic \
                 AND k.key = m.key AND k.from_seq <= m.seq AND m.deliver_after IS NULL \
             WHERE m.seq BETWEEN ?2 AND ?3 ORDER BY m.seq LIMIT ?4"
        );
        let rows = sqlx::query(AssertSqlSafe(sql))
            .bind(destination.to_owned())
            .bind(from)
            .bind(to)
            .bind(limit)
            .bind(to_micros(sent_by))
            .fetch_all(&mut *tx)
            .await;
        let mut topics = Interner::default();
        let rows = rows.map_err(|e| failed(CONTEXT, e))?;
        rows.iter().map(|row| committed(row, &mut topics)).collect()
    }

    async fn broker_change(&self, destination: &str) -> Result<Option<BrokerChange>, StoreError> {
        let mut tx = self.read().await?;
        let config = sqlx::query_scalar(super::declare::STORED).bind(destination);
        let config: Option<String> = config
            .fetch_optional(&mut *tx)
            .await
            .map_err(|e| failed(CONTEXT, e))?;
        Ok(config.as_deref().and_then(BrokerChange::of))
    }

    async fn not_due(&self, from: Seq, to: Seq) -> Result<Vec<Seq>, StoreError> {
        let mut tx = self.read().await?;
        let query = sqlx::query_scalar(NOT_DUE).bind(from).bind(to);
        let seqs = query.bind(to_micros(Utc::now())).fetch_all(&mut *tx).await;
        seqs.map_err(|e| failed(CONTEXT, e))
    }

    async fn note_run(&self, destination: &str, run: &ReconciledRun) -> Result<bool, StoreError> {
        note_run(self, destination, run).await.map(|()| true)
    }
}

pub(crate) async fn note_run(
    store: &SqliteStore,
    destination: &str,
    run: &(impl serde::Serialize + Sync),
) -> Result<(), StoreError> {
    const NOTE: &str = "UPDATE outbox_destination SET reconciled = ? WHERE name = ?";
    const CONTEXT: &str = "record the reconciliation result";
    let run = serde_json::to_string(run).map_err(|e| other(CONTEXT, e))?;
    let mut tx = store.write().await?;
    check_name(&mut tx, destination).await?;
    let note = sqlx::query(NOTE).bind(run).bind(destination.to_owned());
    let noted = note.execute(&mut *tx).await;
    noted.map_err(|e| failed(CONTEXT, e))?;
    commit(tx).await
}

fn committed(row: &SqliteRow, topics: &mut Interner) -> Result<Committed, StoreError> {
    let word: &str = get(row, 4)?;
    Ok(Committed {
        seq: get(row, 0)?,
        // A message with an invalid id was never sent: its delivery record is dead.
        id: uuid(row, 1).unwrap_or_default(),
        topic: topics.shared(&lossy_text(row, 2)?.unwrap_or_default()),
        created_at: from_micros(get(row, 3)?).unwrap_or_default(),
        fate: Fate::from_word(word).ok_or_else(|| corrupt("state", word))?,
    })
}

async fn retained_since(
    tx: &mut SqliteConnection,
    last: Seq,
) -> Result<Option<DateTime<Utc>>, StoreError> {
    let oldest = sqlx::query(OLDEST).fetch_optional(&mut *tx).await;
    let Some(row) = oldest.map_err(|e| failed(CONTEXT, e))? else {
        // Every message has a delivery record, which need not mean that others were deleted.
        let row = sqlx::query("SELECT count(*) FROM outbox_message").fetch_one(tx);
        let count: Seq = get(&row.await.map_err(|e| failed(CONTEXT, e))?, 0)?;
        return Ok((count < last).then(Utc::now));
    };
    let is_complete = get::<Seq>(&row, 0)? == get::<Seq>(&row, 2)?;
    match is_complete {
        true => Ok(None),
        false => from_micros(get(&row, 1)?).map(Some),
    }
}
