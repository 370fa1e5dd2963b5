//! Prepared messages. SQL functions enqueue or discard them
//! (`migrations/postgres/0016_prepared.sql`), because the relay's role may not write to the message
//! table.

use std::time::Duration;

use async_trait::async_trait;
use outbox_core::store_rules::error_text;
use outbox_core::{
    Preparation, Prepare, PreparedStore, PutOff, Question, StoreError, Undecided, Verdict,
};
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use sqlx::types::Json;
use sqlx::{Postgres, Row};
use uuid::Uuid;

use crate::connect::charset::storable;
use crate::connect::server_settings::BEGIN;
use crate::error::{OrStoreError, corrupt, store_error};
use crate::handle::PostgresStore;
use crate::schema::role::{NeedsRole, RELAY};
use crate::sql::{PREPARE, PREPARED_CLAIM, PREPARED_DECIDE, PREPARED_PUT_OFF, PREPARED_UNDECIDED};

/// How long a call waits for a lock. Other clients need its connection, and a transaction may hold
/// a key of a strict topic for hours.
const LOCK_WAIT: &str = "3s";

#[async_trait]
#[outbox_macros::outline]
impl PreparedStore for PostgresStore {
    async fn prepare(&self, client: &str, prepare: &Prepare) -> Result<Preparation, StoreError> {
        const CONTEXT: &str = "prepare the message";
        let message = &prepare.message;
        message.validate()?;
        let headers = (!message.headers.is_empty()).then_some(Json(&message.headers));
        let query = self
            .query(PREPARE)
            .bind(client)
            .bind(prepare.undecided_max.min(i64::MAX as u64).cast_signed())
            .bind(prepare.check_after.as_secs_f64())
            .bind(message.id)
            .bind(&message.topic)
            .bind(&message.key)
            .bind(&message.payload[..])
            .bind(&message.content_type)
            .bind(headers)
            .bind(message.deliver_after)
            .bind(message.expires_at);
        let rows = uploading(self, query, message.payload.len(), CONTEXT).await?;
        let word: Option<String> = only(&rows, CONTEXT)?;
        match word.as_deref() {
            Some("new") => Ok(Preparation::New),
            Some("taken") => Ok(Preparation::Taken),
            Some("full") => Ok(Preparation::Full),
            Some("prepared") => Ok(Preparation::Known(None)),
            word => Ok(Preparation::Known(Some(verdict(word, CONTEXT)?))),
        }
    }

    async fn decide(
        &self,
        client: &str,
        id: Uuid,
        wanted: Verdict,
    ) -> Result<Option<Verdict>, StoreError> {
        const CONTEXT: &str = "commit or roll back the prepared message";
        let query = self.query(PREPARED_DECIDE).bind(client).bind(id);
        let rows = in_transaction(self, query.bind(wanted.as_str()), CONTEXT).await?;
        let word: Option<String> = only(&rows, CONTEXT)?;
        word.map(|word| verdict(Some(&word), CONTEXT)).transpose()
    }

    async fn questions(
        &self,
        client: &str,
        limit: usize,
        patience: Duration,
    ) -> Result<Vec<Question>, StoreError> {
        const CONTEXT: &str = "find undecided messages";
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let query = self.query(PREPARED_CLAIM).bind(client).bind(limit);
        let query = query.bind(patience.as_secs_f64());
        let rows = in_transaction(self, query, CONTEXT).await?;
        let questions = rows.iter().map(question).collect::<sqlx::Result<_>>();
        questions.or_store(CONTEXT)
    }

    async fn put_off(&self, id: Uuid, put_off: &PutOff) -> Result<(), StoreError> {
        const CONTEXT: &str = "record a check URL's response";
        let mut tx = self.admin_db().begin_unchecked().await?;
        let answer = storable(&mut tx, error_text(&put_off.answer)).await;
        let answer = answer.or_store(CONTEXT)?;
        tx.commit().await.or_store(CONTEXT)?;
        let query = self
            .query(PREPARED_PUT_OFF)
            .bind(id)
            .bind(put_off.wait.as_secs_f64())
            .bind(answer)
            .bind(put_off.overdue);
        in_transaction(self, query, CONTEXT).await?;
        Ok(())
    }

    async fn undecided(&self) -> Result<Vec<Undecided>, StoreError> {
        const CONTEXT: &str = "count undecided messages";
        let rows = in_transaction(self, self.query(PREPARED_UNDECIDED), CONTEXT).await?;
        let undecided = rows.iter().map(undecided).collect::<sqlx::Result<_>>();
        undecided.or_store(CONTEXT)
    }
}

/// Runs one statement in a transaction of its own, which is durable when this returns. It waits for
/// no lock longer than [`LOCK_WAIT`].
async fn in_transaction(
    store: &PostgresStore,
    query: Query<'_, Postgres, PgArguments>,
    context: &str,
) -> Result<Vec<PgRow>, StoreError> {
    uploading(store, query, 0, context).await
}

/// Runs [`in_transaction`] a statement whose arguments have about `upload` bytes.
async fn uploading(
    store: &PostgresStore,
    query: Query<'_, Postgres, PgArguments>,
    upload: usize,
    context: &str,
) -> Result<Vec<PgRow>, StoreError> {
    let begin = format!("{BEGIN}; set local lock_timeout = '{LOCK_WAIT}'");
    let mut tx = store.pool().begin_with(&begin).await?;
    // The connection may have been the first to reveal a pooler.
    let query = query.persistent(!store.pooled());
    let watch = tx.watch().uploading(upload);
    let rows = watch.run(query.fetch_all(&mut *tx)).await.flatten();
    let rows = rows.map_err(|error| failed(context, error));
    tx.finish(rows.needs_role(RELAY, store.pool())).await
}

/// Converts the server's error, and adds a hint to a lock timeout.
fn failed(context: &str, error: sqlx::Error) -> StoreError {
    let code = error.as_database_error().and_then(|error| error.code());
    if code.as_deref() != Some("55P03") {
        return store_error(context, error);
    }
    StoreError::Refused {
        problem: format!(
            "cannot {context}: another transaction has held a required lock for more than \
             {LOCK_WAIT} (each key of a strict topic has a lock)"
        ),
        cure: "end the transaction that holds the lock (`outbox doctor` shows the oldest). The \
             blocked operation is retried"
            .to_owned(),
    }
}

/// Returns a function's single result.
fn only(rows: &[PgRow], context: &str) -> Result<Option<String>, StoreError> {
    match rows {
        [row] => row.try_get(0).or_store(context),
        _ => Err(corrupt(
            context,
            format!("expected 1 row, got {}", rows.len()),
        )),
    }
}

fn verdict(word: Option<&str>, context: &str) -> Result<Verdict, StoreError> {
    word.and_then(Verdict::from_word)
        .ok_or_else(|| corrupt(context, format!("invalid message state {word:?}")))
}

fn question(row: &PgRow) -> sqlx::Result<Question> {
    Ok(Question {
        id: row.try_get(0)?,
        checks: row.try_get::<i32, _>(1)?.unsigned_abs(),
        prepared_at: row.try_get(2)?,
    })
}

fn undecided(row: &PgRow) -> sqlx::Result<Undecided> {
    Ok(Undecided {
        client: row.try_get(0)?,
        count: row.try_get::<i64, _>(1)?.unsigned_abs(),
        overdue: row.try_get::<i64, _>(2)?.unsigned_abs(),
        oldest_seconds: row.try_get(3)?,
        last_answer: row.try_get(4)?,
    })
}
