//! Prepared messages. The procedure `outbox_decide_prepared` enqueues them.

use std::time::Duration;

use async_trait::async_trait;
use outbox_core::store_rules::error_text;
use outbox_core::{
    Message, Preparation, Prepare, PreparedStore, PutOff, Question, StoreError, Undecided, Verdict,
};
use serde_json::json;
use tokio::sync::SemaphorePermit;
use uuid::Uuid;

use super::headers;
use crate::connect::pool::Db;
use crate::error::{LOCK_WAIT_TIMEOUT, corrupt, failed, number, other, refused};
use crate::handle::MySqlStore;
use crate::sql::row::get;
use crate::sql::{Sql, sql};

/// Seconds that a decision waits for a lock. A writer may hold a strict topic's key for hours.
const LOCK_WAIT_SECONDS: u32 = 3;

/// A wait of more than a year is stored as one year.
const WAIT_MAX: Duration = Duration::from_secs(365 * 86_400);

impl MySqlStore {
    async fn prepared_db(
        &self,
        context: &'static str,
    ) -> Result<(Db, SemaphorePermit<'_>), StoreError> {
        let share = self
            .preparing()
            .acquire()
            .await
            .map_err(|e| other(context, e))?;
        Ok((self.db(context).await?, share))
    }
}

#[async_trait]
#[outbox_macros::outline]
impl PreparedStore for MySqlStore {
    async fn prepare(&self, client: &str, prepare: &Prepare) -> Result<Preparation, StoreError> {
        let message = &prepare.message;
        message.validate()?;
        let (id, digest) = (message.id, digest(client, message));
        let (mut db, _share) = self.prepared_db("prepare the message").await?;
        let known = sql!(
            "select digest = {digest}, state from outbox_prepared where id = {id}",
            digest,
            id
        );
        loop {
            match db.optional::<(bool, String)>(known.clone()).await? {
                Some((true, state)) => return Ok(Preparation::Known(Verdict::from_word(&state))),
                Some((false, _)) => return Ok(Preparation::Taken),
                None => {}
            }
            // Concurrent requests can exceed the limit by their number.
            let is_full = sql!(
                "select count(*) >= {most} from (select 1 from outbox_prepared \
                  where state = 'prepared' and client = {client} limit {most}) undecided",
                most = prepare.undecided_max,
                client
            );
            if db.one(is_full).await? {
                return Ok(Preparation::Full);
            }
            let insert = sql!(
                "insert ignore into outbox_prepared (id, client, digest, prepared_at, next_check, \
                     topic, message_key, content_type, deliver_after, expires_at, headers, payload) \
                 values ({id}, {client}, {digest}, utc_timestamp(6), {next_check}, {topic}, {key}, \
                     {content_type}, {deliver_after}, {expires_at}, {headers}, {payload})",
                id,
                client,
                digest,
                next_check = after(prepare.check_after),
                topic = message.topic,
                key = message.key,
                content_type = message.content_type,
                deliver_after = message.deliver_after,
                expires_at = message.expires_at,
                headers = headers(message),
                payload = message.payload[..]
            );
            if db.run(insert).await? > 0 {
                return Ok(Preparation::New);
            }
        }
    }

    async fn decide(
        &self,
        client: &str,
        id: Uuid,
        verdict: Verdict,
    ) -> Result<Option<Verdict>, StoreError> {
        const CONTEXT: &str = "commit or roll back the prepared message";
        let (mut db, _share) = self.prepared_db(CONTEXT).await?;
        let decide = sql!(
            "set @lock_wait = @@innodb_lock_wait_timeout; \
             set innodb_lock_wait_timeout = {LOCK_WAIT_SECONDS}; \
             start transaction; call outbox_decide_prepared({client}, {id}, {verdict}); commit; \
             set innodb_lock_wait_timeout = @lock_wait",
            LOCK_WAIT_SECONDS,
            client,
            id,
            verdict = verdict.as_str()
        );
        let rows = db.try_fetch(decide).await.map_err(|error| match number(&error) {
            Some(LOCK_WAIT_TIMEOUT) => refused(
                format!(
                    "cannot {CONTEXT}: another transaction has held a required lock for more than \
                     {LOCK_WAIT_SECONDS}s (each key of a strict topic has a lock)"
                ),
                "end the transaction that holds the lock. The blocked operation is retried",
            ),
            _ => failed(CONTEXT, error),
        })?;
        let state = rows
            .first()
            .map_or(Ok(None), |row| get::<Option<String>>(row, 0))?;
        let verdict =
            state.map(|state| Verdict::from_word(&state).ok_or_else(|| corrupt("message state")));
        verdict.transpose()
    }

    async fn questions(
        &self,
        client: &str,
        limit: usize,
        patience: Duration,
    ) -> Result<Vec<Question>, StoreError> {
        let (mut db, _share) = self.prepared_db("find undecided messages").await?;
        db.begin().await?;
        let due = sql!(
            "select id, checks + 1, prepared_at from outbox_prepared force index (undecided) \
              where state = 'prepared' and client = {client} and next_check <= utc_timestamp(6) \
              order by next_check limit {limit} for update skip locked",
            client,
            limit
        );
        let questions = db.map(due, |row| {
            Ok(Question {
                id: get(row, 0)?,
                checks: get(row, 1)?,
                prepared_at: get(row, 2)?,
            })
        });
        let questions = questions.await?;
        let claims = questions.iter().map(|question| {
            sql!(
                "update outbox_prepared set checks = checks + 1, next_check = {next} where id = {id}",
                next = after(patience),
                id = question.id
            )
        });
        db.run_all(claims.collect()).await?;
        db.commit().await?;
        Ok(questions)
    }

    async fn put_off(&self, id: Uuid, put_off: &PutOff) -> Result<(), StoreError> {
        let (mut db, _share) = self.prepared_db("record a check URL's response").await?;
        let update = sql!(
            "update outbox_prepared set next_check = {next}, last_answer = {answer}, \
                    overdue = {overdue} \
              where id = {id} and state = 'prepared'",
            next = after(put_off.wait),
            answer = error_text(&put_off.answer),
            overdue = put_off.overdue,
            id
        );
        db.run(update).await.map(drop)
    }

    async fn undecided(&self) -> Result<Vec<Undecided>, StoreError> {
        let (mut db, _share) = self.prepared_db("count undecided messages").await?;
        let query = sql!(
            "select client, count(*), sum(overdue), \
                    timestampdiff(microsecond, min(prepared_at), utc_timestamp(6)) / 1e6, \
                    max(if(overdue, last_answer, null)) \
               from outbox_prepared where state = 'prepared' group by client"
        );
        db.map(query, |row| {
            Ok(Undecided {
                client: get(row, 0)?,
                count: get(row, 1)?,
                overdue: get(row, 2)?,
                oldest_seconds: get(row, 3)?,
                last_answer: get(row, 4)?,
            })
        })
        .await
    }
}

fn after(wait: Duration) -> Sql {
    let micros = wait.min(WAIT_MAX).as_micros() as u64;
    sql!("utc_timestamp(6) + interval {micros} microsecond", micros)
}

/// Distinguishes a repeated request from another message with the same id. The digest is stored, so
/// its algorithm must not change.
fn digest(client: &str, message: &Message) -> Uuid {
    let times =
        [message.deliver_after, message.expires_at].map(|t| t.map(|t| t.timestamp_micros()));
    let fields = json!([
        client,
        message.topic,
        message.key,
        message.content_type,
        message.headers,
        times
    ]);
    let fields = Uuid::new_v5(&message.id, fields.to_string().as_bytes());
    Uuid::new_v5(&fields, &message.payload)
}
