//! What operator tools do to timers. A change can wait for a business transaction, so it does not
//! take the operators' lock.

use async_trait::async_trait;
use outbox_core::store_rules::{Interner, MessageRow};
use outbox_core::{
    Message, StoreError, StoredTimer, Timer, TimerAdmin, TimerQuery, TimerSummary, check_timer_name,
};
use sqlx::{Connection, Executor, MySqlConnection};

use crate::connect::pool::Db;
use crate::enqueue::timers::fire::earliest;
use crate::enqueue::timers::{AFTER_COLUMNS, COLUMNS, SET, stored, upsert, validate};
use crate::error::failed;
use crate::handle::MySqlStore;
use crate::sql::row::bytes;
use crate::sql::{Sql, sql};

const CONTEXT: &str = "read the timers";

/// Timers that a summary counts.
const COUNT_MAX: u64 = 10_000;

/// A timer with a problem is tried again every minute, so it is among the earliest.
pub(crate) async fn summary(db: &mut Db) -> Result<TimerSummary, StoreError> {
    let counts = sql!(
        "select (select count(*) from (select 1 from outbox_timer force index (fire_at) \
                                        limit {more}) waiting), \
                count(problem), min(problem) \
           from (select problem from outbox_timer force index (fire_at) \
                  where fire_at < utc_timestamp(6) + interval 2 minute \
                  order by fire_at limit {COUNT_MAX}) soon",
        more = COUNT_MAX + 1,
        COUNT_MAX
    );
    let (waiting, failing, problem): (u64, _, _) = db.one(counts).await?;
    let mut summary = TimerSummary::default();
    (summary.waiting, summary.more) = (waiting.min(COUNT_MAX), waiting > COUNT_MAX);
    (summary.failing, summary.problem) = (failing, problem);
    let (now, earliest) = earliest(db).await?;
    summary.next_in_seconds = earliest.map(|at| (at - now).as_seconds_f64());
    Ok(summary)
}

/// Returns the statement that audits a change to one message of a topic.
pub(crate) fn note(store: &MySqlStore, action: &str, topic: &str) -> Sql {
    sql!(
        "call outbox_note_decision({action}, {topic}, 1, {actor})",
        action,
        topic,
        actor = store.actor
    )
}

#[async_trait]
#[outbox_macros::outline]
impl TimerAdmin for MySqlStore {
    async fn summary(&self) -> Result<TimerSummary, StoreError> {
        summary(&mut self.read(CONTEXT).await?).await
    }

    async fn list(&self, query: &TimerQuery, limit: u32) -> Result<Vec<StoredTimer>, StoreError> {
        let rows = match query {
            // No UTF-8 text contains the byte FF.
            TimerQuery::Named { prefix, after } => sql!(
                "where name >= {prefix} and name > {after} and name < {end} order by name",
                prefix,
                after,
                end = [prefix.as_bytes(), &[0xff]].concat()[..]
            ),
            _ => sql!("force index (fire_at) order by fire_at, name"),
        };
        let select = sql!(
            "select {COLUMNS} from outbox_timer {rows} limit {limit}",
            COLUMNS,
            rows,
            limit
        );
        self.db(CONTEXT).await?.map(select, stored).await
    }

    async fn get(&self, name: &str) -> Result<Option<(StoredTimer, Message)>, StoreError> {
        let select = sql!(
            "select {COLUMNS}, content_type, headers, payload from outbox_timer where name = {name}",
            COLUMNS,
            name
        );
        let mut db = self.db(CONTEXT).await?;
        let found = db.map(select, |row| {
            let (timer, mut raw) = (stored(row)?, MessageRow::default());
            raw.content_type = bytes(row, AFTER_COLUMNS)?;
            raw.headers = bytes(row, AFTER_COLUMNS + 1)?;
            raw.payload = bytes(row, AFTER_COLUMNS + 2)?.unwrap_or_default();
            let content = raw.decode(&mut Interner::default());
            let mut message = Message::bytes(&timer.topic, content.payload)
                .id(timer.id)
                .content_type(&*content.content_type);
            message.key.clone_from(&timer.key);
            message.headers = content.headers.as_deref().cloned().unwrap_or_default();
            Ok((timer, message))
        });
        Ok(found.await?.pop())
    }

    async fn set(&self, timer: &Timer) -> Result<(), StoreError> {
        // The pool's connections cannot bind a payload, and its literal would be twice as large.
        let mut connection = self.connection().await?;
        let audit = note(self, "set_timer", &timer.message.topic);
        let set = set(&mut connection, timer, audit).await;
        // The outcome is known, and the server rolls back whatever is open.
        let _ = connection.close().await;
        set
    }

    async fn cancel(&self, name: &str) -> Result<bool, StoreError> {
        check_timer_name(name)?;
        let mut db = self.db("cancel the timer").await?;
        db.begin().await?;
        let lock = sql!(
            "select topic from outbox_timer where name = {name} for update",
            name
        );
        let Some(topic) = db.optional::<String>(lock).await? else {
            return Ok(false);
        };
        let delete = sql!("delete from outbox_timer where name = {name}", name);
        db.run_all(vec![delete, note(self, "cancel_timer", &topic)])
            .await?;
        db.commit().await.map(|()| true)
    }
}

async fn set(
    connection: &mut MySqlConnection,
    timer: &Timer,
    audit: Sql,
) -> Result<(), StoreError> {
    validate(connection, timer).await?;
    let mut tx = connection.begin().await.map_err(|e| failed(SET, e))?;
    upsert(&mut tx, timer).await?;
    let noted = tx.execute(audit.into_query()).await;
    noted.map_err(|e| failed(SET, e))?;
    tx.commit().await.map_err(|e| failed(SET, e))
}
