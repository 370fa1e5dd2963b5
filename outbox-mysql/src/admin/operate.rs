//! Decisions about destinations, resends, and messages that no route covers.

use async_trait::async_trait;
use outbox_core::store_rules::{check_not_led, check_rename};
use outbox_core::{Operate, Removal, RequestAction, Selection, Seq, Served, StoreError};

use super::audit::AuditedTransaction;
use super::{declare, request, selection};
use crate::connect::pool::Db;
use crate::handle::MySqlStore;
use crate::limits::RELAY_SILENCE_SECONDS;
use crate::schema::destination::config;
use crate::schema::routes::{self, Routes};
use crate::schema::runs::{self, SEQ};
use crate::sequencer::provisional::Provisional;
use crate::sql::row::get;
use crate::sql::sql;

const CONTEXT: &str = "update a destination";

#[async_trait]
#[outbox_macros::outline]
impl Operate for MySqlStore {
    async fn destinations(&self) -> Result<Vec<Served>, StoreError> {
        served(&mut self.db("read the destinations").await?).await
    }

    async fn pause(&self, name: &str, paused: bool) -> Result<(), StoreError> {
        let mut tx = begin_for(self, name).await?;
        let update = sql!(
            "update outbox_destination set paused = {paused}, control_version = control_version + 1 \
              where name = {name} and paused <> {paused}",
            paused,
            name
        );
        if tx.run(update).await? > 0 {
            tx.note_pause(name, paused).await?;
        }
        tx.commit().await
    }

    async fn removal(&self, name: &str) -> Result<Removal, StoreError> {
        let mut db = self.read(CONTEXT).await?;
        request::check_name(&mut db, name).await?;
        let cursor: Seq = db
            .one(sql!(
                "select cursor_seq from outbox_progress where destination = {name}",
                name
            ))
            .await?;
        let routes = Routes::read(&mut db).await?.of(name);
        let newest = Provisional::read(&mut db, Seq::MAX).await?;
        let counts = sql!(
            "select (select count(*) from {messages} and {covered}) \
                    + (select count(*) from {newest} and {covered}), \
                    coalesce(sum(state in ('retrying', 'parked', 'scheduled')), 0), \
                    coalesce(sum(state = 'dead'), 0) \
               from outbox_delivery where destination = {name}",
            messages = runs::between(cursor + 1, Seq::MAX),
            newest = newest.between(cursor + 1, Seq::MAX),
            covered = routes.condition(cursor + 1),
            name
        );
        let (pending, waiting, dead) = db.one(counts).await?;
        Ok(Removal {
            pending,
            waiting,
            dead,
        })
    }

    async fn remove(&self, name: &str) -> Result<(), StoreError> {
        let mut tx = begin_for(self, name).await?;
        retire_name(&mut tx, name).await?;
        tx.run(sql!(
            "delete from outbox_destination where name = {name}",
            name
        ))
        .await?;
        routes::begin_change(&mut tx).await?;
        tx.note("remove", name, 0).await?;
        tx.commit().await
    }

    async fn rename(&self, old: &str, new: &str) -> Result<(), StoreError> {
        let mut tx = AuditedTransaction::begin(self, CONTEXT).await?;
        let (epoch, renamed_to) = declare::former(&mut tx, new).await?.unwrap_or_default();
        check_rename(
            old,
            new,
            &request::names(&mut tx).await?,
            renamed_to.as_deref(),
        )?;
        retire_name(&mut tx, old).await?;
        let json: String = tx
            .one(sql!(
                "select config from outbox_destination where name = {old}",
                old
            ))
            .await?;
        let mut declared = config(&json)?;
        declared.name = new.to_owned();
        let config = declare::replacement(&mut tx, old, &declared).await?;
        // The foreign keys carry the name to every other table.
        tx.run(sql!(
            "update outbox_destination \
                set name = {new}, config = {config}, control_version = control_version + 1 \
              where name = {old}; \
             update outbox_lease set epoch = greatest(epoch, {epoch}) where destination = {new}; \
             update outbox_former_name set renamed_to = if(name = {old}, {new}, null) \
              where name in ({old}, {new})",
            new,
            config,
            old,
            epoch
        ))
        .await?;
        routes::begin_change(&mut tx).await?;
        tx.note("rename", &format!("{old} to {new}"), 0).await?;
        tx.commit().await
    }

    async fn count(&self, name: &str, selection: &Selection) -> Result<u64, StoreError> {
        Ok(selection::find(self, name, selection).await?.len() as u64)
    }

    async fn resend(
        &self,
        name: &str,
        selection: &Selection,
        rate: Option<u32>,
    ) -> Result<u64, StoreError> {
        request::submit(self, name, RequestAction::Resend, selection, rate).await
    }

    async fn retry(&self, name: &str, seqs: &[Seq], rate: Option<u32>) -> Result<(), StoreError> {
        request::retry(self, name, seqs, rate).await
    }

    async fn resends(&self, name: &str) -> Result<u64, StoreError> {
        let mut db = self.db("count the resends").await?;
        request::check_name(&mut db, name).await?;
        request::resends(&mut db, name).await
    }

    async fn cancel_resends(&self, name: &str) -> Result<u64, StoreError> {
        let mut tx = begin_for(self, name).await?;
        request::notify(&mut tx, name).await?;
        let cancelled = request::resends(&mut tx, name).await?;
        tx.run(sql!(
            "delete from outbox_request where destination = {name} and action = 'resend'",
            name
        ))
        .await?;
        tx.note_any("cancel", name, cancelled).await?;
        tx.commit().await?;
        Ok(cancelled)
    }

    async fn take_back(&self, name: &str, seqs: &[Seq]) -> Result<u64, StoreError> {
        let mut tx = begin_for(self, name).await?;
        request::notify(&mut tx, name).await?;
        let cancelled = request::cancel_resends(&mut tx, name, seqs).await?;
        tx.note_any("cancel", name, cancelled).await?;
        tx.commit().await?;
        Ok(cancelled)
    }

    async fn resend_unrouted(
        &self,
        topic: &str,
        destinations: &[String],
    ) -> Result<u64, StoreError> {
        self.sequencer().catch_up().await?;
        let mut tx = AuditedTransaction::begin(self, CONTEXT).await?;
        for name in destinations {
            request::check_name(&mut tx, name).await?;
        }
        let first = sql!(
            "select first_seq from outbox_unrouted where topic = {topic}",
            topic
        );
        let Some(first) = tx.optional::<Seq>(first).await? else {
            return Ok(0);
        };
        let (routes, last) = (Routes::read(&mut tx).await?, runs::last_seq(&mut tx).await?);
        let of_topic = sql!(
            "select {SEQ} from {messages} and m.topic = {topic}",
            SEQ,
            messages = runs::between(first, last),
            topic
        );
        let mut missed: Vec<Seq> = tx.all(of_topic).await?;
        missed.retain(|seq| !routes.cover(topic, *seq));
        for name in destinations {
            tx.run(sql!(
                "insert into outbox_route (destination, pattern, from_seq, to_seq) \
                 values ({name}, {topic}, {first}, {last})",
                name,
                topic,
                first,
                last
            ))
            .await?;
            request::write(&mut tx, name, RequestAction::Resend, &missed, None).await?;
        }
        if destinations.is_empty() {
            tx.note("forget_unrouted", topic, missed.len() as u64)
                .await?;
        }
        delete_unrouted(&mut tx, topic).await?;
        routes::begin_change(&mut tx).await?;
        tx.commit().await?;
        Ok(missed.len() as u64)
    }

    async fn forget_unrouted(&self, topic: &str) -> Result<u64, StoreError> {
        let mut tx = AuditedTransaction::begin(self, CONTEXT).await?;
        let count = delete_unrouted(&mut tx, topic).await?;
        tx.note_any("forget_unrouted", topic, count).await?;
        tx.commit().await?;
        Ok(count)
    }
}

async fn begin_for(store: &MySqlStore, name: &str) -> Result<AuditedTransaction, StoreError> {
    let mut tx = AuditedTransaction::begin(store, CONTEXT).await?;
    request::check_name(&mut tx, name).await?;
    Ok(tx)
}

/// Checks that no live relay leads the destination, and keeps the epoch that brokers know for its
/// name.
async fn retire_name(db: &mut Db, name: &str) -> Result<(), StoreError> {
    let lock = sql!(
        "select 0 from outbox_destination where name = {name} for update; \
         select epoch from outbox_lease where destination = {name} for update",
        name
    );
    let epoch = db.all::<i64>(lock).await?.pop();
    let leader = served(db)
        .await?
        .into_iter()
        .find(|d| d.name == name)
        .and_then(|d| d.led_by);
    check_not_led(name, leader.as_deref())?;
    let keep = sql!(
        "insert into outbox_former_name (name, epoch) values ({name}, {epoch}) \
             on duplicate key update epoch = greatest(epoch, {epoch})",
        name,
        epoch
    );
    db.run(keep).await.map(drop)
}

/// Returns each destination with the relay that leads it.
pub(crate) async fn served(db: &mut Db) -> Result<Vec<Served>, StoreError> {
    let query = sql!(
        "select d.config, d.paused, \
                if(y.beat_at > utc_timestamp(6) - interval {RELAY_SILENCE_SECONDS} second, l.owner, null), \
                timestampdiff(microsecond, greatest(l.changed_at, coalesce(y.beat_at, l.changed_at)), \
                              utc_timestamp(6)) / 1e6 \
           from outbox_destination d join outbox_lease l on l.destination = d.name \
                left join outbox_relay y on y.instance = l.owner \
          order by d.name",
        RELAY_SILENCE_SECONDS
    );
    db.map(query, |row| {
        let (declared, led_by) = (
            config(&get::<String>(row, 0)?)?,
            get::<Option<String>>(row, 2)?,
        );
        Ok(Served {
            name: declared.name,
            patterns: declared.patterns.into_iter().map(String::from).collect(),
            paused: get(row, 1)?,
            idle_seconds: led_by.is_none().then_some(get::<f64>(row, 3)?.max(0.0)),
            led_by,
        })
    })
    .await
}

async fn delete_unrouted(db: &mut Db, topic: &str) -> Result<u64, StoreError> {
    let statements = sql!(
        "select messages from outbox_unrouted where topic = {topic} for update; \
         delete from outbox_unrouted where topic = {topic}",
        topic
    );
    Ok(db.optional(statements).await?.unwrap_or(0))
}
