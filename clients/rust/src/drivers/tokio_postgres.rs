//! The outbox in a tokio-postgres transaction.
//!
//! No statement is prepared by name, so all of it works behind a transaction pooler.

use outbox_core::Message;
use outbox_core::limits::PAYLOAD_BYTES_MAX;
use serde::de::DeserializeOwned;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{GenericClient, Row, Transaction};
use uuid::Uuid;

use crate::drivers::calls::{Call, define_calls};
use crate::drivers::error::{GRANT_READER, GRANT_WRITER, INSTALL_SCHEMA};
use crate::drivers::recorded;
use crate::drivers::schema::Schema;
use crate::drivers::statements::{
    self, Batch, CHECK_MARK, CHECK_TRANSACTION, IS_CALLABLE, MARK, define_outbox,
};

/// The error of this module.
pub type Error = crate::Error<tokio_postgres::Error>;

impl From<tokio_postgres::Error> for Error {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Database(error)
    }
}

type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

define_outbox!();
define_calls!(&Transaction<'_>, async, await);

impl Outbox {
    /// Enqueues a message and returns its id.
    ///
    /// # Errors
    /// [`crate::Error::NoTransaction`] if a statement has ended the transaction.
    /// [`crate::Error::Invalid`] leaves the transaction intact. Any other error aborts it.
    pub async fn enqueue(&self, tx: &Transaction<'_>, message: Message) -> Result<Uuid, Error> {
        Ok(self.enqueue_all(tx, [message]).await?[0])
    }

    /// Enqueues messages in order with one statement, and returns their ids.
    ///
    /// # Errors
    /// As [`Outbox::enqueue`]. One invalid message rejects them all.
    pub async fn enqueue_all(
        &self,
        tx: &Transaction<'_>,
        messages: impl IntoIterator<Item = Message>,
    ) -> Result<Vec<Uuid>, Error> {
        let batch = Batch::new(messages, &self.trace_context)?;
        if batch.is_large() {
            let limit = payload_limit(tx, &self.schema).await;
            batch.check(limit.map_err(|error| with_hint(error, GRANT_WRITER))?)?;
        }
        let mut parameters: Vec<Parameter<'_>> = Vec::new();
        if let Some((payload, texts)) = batch.single() {
            parameters.push((payload, Type::BYTEA));
            for text in texts {
                parameters.push((text, Type::TEXT));
            }
        } else {
            parameters.push((&batch.payloads, Type::BYTEA_ARRAY));
            for column in &batch.texts {
                parameters.push((column, Type::TEXT_ARRAY));
            }
        }
        let sql = statements::enqueue(&self.schema, &batch);
        write(tx, &sql, &parameters, GRANT_WRITER).await?;
        Ok(batch.ids)
    }

    async fn call<T: DeserializeOwned>(
        &self,
        tx: &Transaction<'_>,
        call: &Call<T>,
    ) -> Result<T, Error> {
        let parameters: [Parameter<'_>; 2] = [
            (&call.payload, Type::BYTEA),
            (&call.texts, Type::TEXT_ARRAY),
        ];
        let rows = write(tx, &call.sql(&self.schema), &parameters, call.grant).await?;
        Ok(Call::parse(rows[0].try_get(0)?))
    }

    /// Records `id` in the inbox. Returns `false` if `consumer` has already applied this message.
    ///
    /// # Errors
    /// The database's error, which aborts the transaction.
    pub async fn accept(
        &self,
        tx: &Transaction<'_>,
        consumer: &str,
        id: Uuid,
    ) -> Result<bool, Error> {
        let (sql, id) = (statements::accept(&self.schema), id.to_string());
        let parameters: [Parameter<'_>; 2] = [(&consumer, Type::TEXT), (&id, Type::TEXT)];
        let rows = tx.query_typed(&sql, &parameters).await;
        let rows = rows.map_err(|error| with_hint(error, GRANT_WRITER))?;
        Ok(!rows.is_empty())
    }

    /// Runs [`Outbox::accept`] and `handler` in one new transaction. Returns `None` without running
    /// the handler if `consumer` has already applied this message.
    ///
    /// # Errors
    /// The handler's error or the database's. Both roll back. A handler that ignores a failed
    /// statement, or ends the transaction by itself, gets an error too.
    pub async fn once<T, E: From<Error>>(
        &self,
        client: &mut tokio_postgres::Client,
        consumer: &str,
        id: Uuid,
        handler: impl AsyncFnOnce(&mut Transaction<'_>) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        let mut tx = client.transaction().await.map_err(Error::Database)?;
        if !self.accept(&tx, consumer, id).await? {
            return Ok(None);
        }
        tx.batch_execute(MARK).await.map_err(Error::Database)?;
        let value = handler(&mut tx).await?;
        let checked = tx.batch_execute(CHECK_MARK).await;
        checked.map_err(Error::Database)?;
        tx.commit().await.map_err(Error::Database)?;
        Ok(Some(value))
    }
}

/// For tests: returns the messages that were enqueued since it started. The role needs
/// `outbox_reader`.
#[derive(Clone, Debug)]
pub struct Recorder {
    schema: Schema,
    seq: i64,
}

impl Recorder {
    /// Starts recording the schema `outbox`.
    ///
    /// # Errors
    /// The database's error.
    pub async fn start(client: &impl GenericClient) -> Result<Self, Error> {
        Self::start_in(client, "outbox").await
    }

    /// Starts recording another schema.
    ///
    /// # Errors
    /// The database's error.
    pub async fn start_in(client: &impl GenericClient, schema: &str) -> Result<Self, Error> {
        let schema = Schema::new(schema);
        let rows = client.query_typed(&schema.last_seq(), &[]).await;
        let rows = rows.map_err(|error| with_hint(error, GRANT_READER))?;
        let seq = rows[0].try_get(0)?;
        Ok(Self { schema, seq })
    }

    /// Returns the messages that `client` can see, in order, including its uncommitted ones.
    ///
    /// # Errors
    /// The database's error.
    pub async fn messages(&self, client: &impl GenericClient) -> Result<Vec<Message>, Error> {
        let sql = self.schema.messages_after(self.seq);
        let rows = client.query_typed(&sql, &[]).await;
        let rows = rows.map_err(|error| with_hint(error, GRANT_READER))?;
        rows.iter().map(to_message).collect()
    }

    /// Returns the message of a waiting timer. Its `deliver_after` is when the timer is due.
    ///
    /// # Errors
    /// The database's error.
    pub async fn pending_timer(
        &self,
        client: &impl GenericClient,
        name: &str,
    ) -> Result<Option<Message>, Error> {
        let sql = self.schema.timer_named() + "$1";
        let parameters: [Parameter<'_>; 1] = [(&name, Type::TEXT)];
        let rows = client.query_typed(&sql, &parameters).await;
        let rows = rows.map_err(|error| with_hint(error, GRANT_READER))?;
        rows.first().map(to_message).transpose()
    }
}

/// Runs a `select` that writes, unless a statement has ended the transaction.
async fn write(
    tx: &Transaction<'_>,
    select: &str,
    parameters: &[Parameter<'_>],
    grant: &'static str,
) -> Result<Vec<Row>, Error> {
    let hint = |error| with_hint(error, grant);
    let guarded = statements::after_write(select);
    let rows = tx.query_typed(&guarded, parameters).await.map_err(hint)?;
    if !rows.is_empty() {
        return Ok(rows);
    }
    let checked = tx.batch_execute(CHECK_TRANSACTION).await;
    checked.map_err(|error| match error.code() {
        Some(&SqlState::NO_ACTIVE_SQL_TRANSACTION) => Error::NoTransaction,
        _ => Error::Database(error),
    })?;
    tx.query_typed(select, parameters).await.map_err(hint)
}

fn to_message(row: &Row) -> Result<Message, Error> {
    Ok(recorded::message(row.try_get(0)?, row.try_get(1)?))
}

fn with_hint(source: tokio_postgres::Error, grant: &'static str) -> Error {
    let Some(server) = source.as_db_error() else {
        return Error::Database(source);
    };
    let hint = match *server.code() {
        SqlState::INVALID_SCHEMA_NAME
        | SqlState::UNDEFINED_FUNCTION
        | SqlState::UNDEFINED_TABLE => INSTALL_SCHEMA,
        // A consumer name that belongs to another role comes with its own hint.
        SqlState::INSUFFICIENT_PRIVILEGE if server.hint().is_none() => grant,
        _ => return Error::Database(source),
    };
    Error::Setup {
        problem: server.message().to_owned(),
        hint,
        source,
    }
}

async fn payload_limit(
    tx: &Transaction<'_>,
    schema: &Schema,
) -> Result<usize, tokio_postgres::Error> {
    let call = schema.payload_limit();
    if tx
        .query_typed(IS_CALLABLE, &[(&call, Type::TEXT)])
        .await?
        .is_empty()
    {
        return Ok(PAYLOAD_BYTES_MAX);
    }
    let rows = tx.query_typed(&format!("select {call}"), &[]).await?;
    Ok(rows[0].try_get::<_, i32>(0)?.unsigned_abs() as usize)
}
