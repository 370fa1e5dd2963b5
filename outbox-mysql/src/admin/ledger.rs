//! The outbox as a ledger for reconciliation: what was committed, and what became of it.

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::{
    BrokerChange, CommitLedger, Committed, Extent, Fate, ReconciledRun, Seq, StoreError,
};
use sqlx::mysql::MySqlRow;

use super::audit::AuditedTransaction;
use super::request::check_name;
use crate::connect::pool::Db;
use crate::error::{corrupt, other};
use crate::handle::MySqlStore;
use crate::schema::erased::IS_ERASED;
use crate::schema::routes::Routes;
use crate::schema::runs::{self, IN_ORDER, SEQ};
use crate::sequencer::provisional::Provisional;
use crate::sql::row::get;
use crate::sql::{Sql, sql};

const CONTEXT: &str = "read committed messages";

#[async_trait]
#[outbox_macros::outline]
impl CommitLedger for MySqlStore {
    /// It ends at the last seq, because a long transaction's message can have any later seq.
    async fn extent(
        &self,
        since: DateTime<Utc>,
        _until: DateTime<Utc>,
    ) -> Result<Extent, StoreError> {
        let mut db = self.read(CONTEXT).await?;
        let now = db.one(sql!("select utc_timestamp(6)")).await?;
        let newest = Provisional::read(&mut db, Seq::MAX).await?;
        let mut from = runs::first_since(&mut db, since).await?;
        if from > newest.stored {
            let first = newest.first(&mut db, sql!("m.created_at >= {since}", since));
            from = first.await?.map_or(newest.last_seq() + 1, |(seq, _)| seq);
        }
        Ok(Extent {
            from,
            to: newest.last_seq(),
            now,
            retained_since: retained_since(&mut db, &newest, now).await?,
        })
    }

    async fn committed(
        &self,
        name: &str,
        from: Seq,
        to: Seq,
        sent_by: DateTime<Utc>,
        limit: u32,
    ) -> Result<Vec<Committed>, StoreError> {
        let mut db = self.read(CONTEXT).await?;
        check_name(&mut db, name).await?;
        let routes = Routes::read(&mut db).await?.of(name);
        let cursors = sql!(
            "select cursor_seq, if(settled_at <= {sent_by}, cursor_seq, coalesce( \
                    (select cursor_seq from outbox_progress_history \
                      where destination = {name} and settled_at <= {sent_by} \
                      order by settled_at desc limit 1), 0)) \
               from outbox_progress where destination = {name}",
            sent_by,
            name
        );
        let (cursor, sent): (Seq, Seq) = db.one(cursors).await?;
        let query = |messages: Sql, order: Sql, limit: usize| {
            sql!(
                "select {SEQ}, m.id, m.topic, m.created_at, coalesce( \
                 (select max('waiting') from outbox_request_message q \
                         straight_join outbox_request o on o.id = q.request \
                   where q.seq = {SEQ} and o.destination = {name} and o.action = 'resend'), \
                 (select if(d.state in ('dead', 'expired', 'discarded'), d.state, 'waiting') \
                    from outbox_delivery d where d.destination = {name} and d.seq = {SEQ}), \
                 case when not {covered} then 'elsewhere' \
                      when {IS_ERASED} then 'discarded' \
                      when {SEQ} > {cursor} or {SEQ} >= (select k.from_seq from outbox_parked_key k \
                            where k.destination = {name} and k.topic = m.topic \
                              and k.message_key = m.message_key and m.deliver_after is null) then 'waiting' \
                      when {SEQ} > {sent} or {sent_by} < (select l.sent_at from outbox_sent_late l \
                            where l.destination = {name} and l.seq = {SEQ}) then 'sent_lately' \
                      else 'sent' end) \
               from {messages} {order} limit {limit}",
                SEQ,
                name,
                covered = routes.condition(from),
                IS_ERASED,
                cursor,
                sent,
                sent_by,
                messages,
                order,
                limit
            )
        };
        let mut last = 0;
        let mut read = |row: &MySqlRow| {
            runs::check_order(&mut last, get(row, 0)?)?;
            Ok(Committed {
                seq: last,
                id: get(row, 1)?,
                topic: get(row, 2)?,
                created_at: get(row, 3).unwrap_or_default(),
                fate: Fate::from_word(&get::<String>(row, 4)?).ok_or_else(|| corrupt("state"))?,
            })
        };
        let stored = query(runs::between(from, to), IN_ORDER, limit as usize);
        let mut all = db.map(stored, &mut read).await?;
        let room = limit as usize - all.len();
        if room > 0 {
            let stored = runs::last_seq(&mut db).await?;
            let through = to.min(from.max(stored + 1).saturating_add(i64::from(limit)));
            let newest = Provisional::read(&mut db, through).await?.between(from, to);
            all.extend(
                db.map(query(newest, sql!("order by 1"), room), read)
                    .await?,
            );
        }
        Ok(all)
    }

    async fn broker_change(&self, destination: &str) -> Result<Option<BrokerChange>, StoreError> {
        let query = sql!(
            "select config from outbox_destination where name = {destination}",
            destination
        );
        let config: Option<String> = self.db(CONTEXT).await?.optional(query).await?;
        Ok(config.as_deref().and_then(BrokerChange::of))
    }

    async fn not_due(&self, from: Seq, to: Seq) -> Result<Vec<Seq>, StoreError> {
        let mut db = self.read(CONTEXT).await?;
        let newest = Provisional::read(&mut db, to).await?.between(from, to);
        let query = sql!(
            "select {SEQ} from {stored} and m.deliver_after > utc_timestamp(6) union all \
             select {SEQ} from {newest} and m.deliver_after > utc_timestamp(6)",
            SEQ,
            stored = runs::between(from, to),
            newest
        );
        db.map(query, |row| get(row, 0)).await
    }

    async fn note_run(&self, name: &str, run: &ReconciledRun) -> Result<bool, StoreError> {
        note_reconciled(self, name, run).await.map(|()| true)
    }
}

/// Returns the time of the first message after retention's cutoff, unless none was deleted. Earlier
/// releases store no cutoff, and then it is the first message that no record or marker keeps.
async fn retained_since(
    db: &mut Db,
    newest: &Provisional,
    now: DateTime<Utc>,
) -> Result<Option<DateTime<Utc>>, StoreError> {
    let is_retained = sql!(
        "coalesce(m.created_at >= (select retention_cutoff from outbox_store where one = 1), \
         (select count(*) from outbox_delivery d where d.seq = {SEQ}) = 0 and \
         (select count(*) from outbox_destination n straight_join outbox_parked_key k \
           where k.destination = n.name and k.topic = m.topic and k.message_key = m.message_key \
             and k.from_seq <= {SEQ}) = 0)",
        SEQ
    );
    let (seq, since) = match runs::first(db, 1, is_retained.clone()).await? {
        Some(first) => first,
        // Retention deletes only messages with a stored seq, so the count ends at the last one.
        None => {
            let first = newest.first(db, is_retained).await?;
            (newest.stored, first.map_or(now, |(_, at)| at))
        }
    };
    let before = sql!(
        "select count(*) from {messages}",
        messages = runs::between(1, seq)
    );
    Ok((db.one::<Seq>(before).await? < seq).then_some(since))
}

pub(crate) async fn note_reconciled(
    store: &MySqlStore,
    name: &str,
    found: &(impl serde::Serialize + Sync),
) -> Result<(), StoreError> {
    const CONTEXT: &str = "record the reconciliation result";
    let found = serde_json::to_string(found).map_err(|e| other(CONTEXT, e))?;
    let mut tx = AuditedTransaction::begin(store, CONTEXT).await?;
    check_name(&mut tx, name).await?;
    tx.run(sql!(
        "update outbox_destination set reconciled = {found} where name = {name}",
        found,
        name
    ))
    .await?;
    tx.commit().await
}
