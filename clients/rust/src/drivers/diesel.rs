//! The outbox in a Diesel transaction on PostgreSQL.

use diesel::connection::{Connection, LoadConnection, TransactionManager};
use diesel::deserialize::{self, QueryableByName};
use diesel::dsl::sql;
use diesel::pg::Pg;
use diesel::query_builder::{BoxedSqlQuery, SqlQuery};
use diesel::row::NamedRow;
use diesel::sql_types::{Array, BigInt, Binary, Nullable, Text};
use diesel::{RunQueryDsl, sql_query};
use outbox_core::Message;
use outbox_core::limits::PAYLOAD_BYTES_MAX;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use crate::drivers::calls::{Call, define_calls};
use crate::drivers::error::{GRANT_READER, GRANT_WRITER, INSTALL_SCHEMA};
use crate::drivers::recorded;
use crate::drivers::schema::Schema;
use crate::drivers::statements::{self, Batch, CHECK_MARK, IS_CALLABLE, MARK, define_outbox};

/// The error of this module. It can be the error type of `conn.transaction(…)`.
pub type Error = crate::Error<diesel::result::Error>;

impl From<diesel::result::Error> for Error {
    fn from(error: diesel::result::Error) -> Self {
        Self::Database(error)
    }
}

define_outbox!();
define_calls!(&mut impl LoadConnection<Backend = Pg>);

impl Outbox {
    /// Enqueues a message and returns its id.
    ///
    /// # Errors
    /// [`crate::Error::NoTransaction`] outside `conn.transaction(…)`. [`crate::Error::Invalid`]
    /// leaves the transaction intact. Any other error aborts it.
    pub fn enqueue(
        &self,
        conn: &mut impl Connection<Backend = Pg>,
        message: Message,
    ) -> Result<Uuid, Error> {
        Ok(self.enqueue_all(conn, [message])?[0])
    }

    /// Enqueues messages in order with one statement, and returns their ids.
    ///
    /// # Errors
    /// As [`Outbox::enqueue`]. One invalid message rejects them all.
    pub fn enqueue_all(
        &self,
        conn: &mut impl Connection<Backend = Pg>,
        messages: impl IntoIterator<Item = Message>,
    ) -> Result<Vec<Uuid>, Error> {
        check_transaction(conn)?;
        let batch = Batch::new(messages, &self.trace_context)?;
        if batch.is_large() {
            let limit = payload_limit(conn, &self.schema);
            batch.check(limit.map_err(|error| with_hint(error, GRANT_WRITER))?)?;
        }
        let sent = enqueue_query(statements::enqueue(&self.schema, &batch), &batch).execute(conn);
        sent.map_err(|error| with_hint(error, GRANT_WRITER))?;
        Ok(batch.ids)
    }

    fn call<T: DeserializeOwned>(
        &self,
        conn: &mut impl LoadConnection<Backend = Pg>,
        call: &Call<T>,
    ) -> Result<T, Error> {
        check_transaction(conn)?;
        let row = call_query(call.sql(&self.schema), call).get_result(conn);
        let Value(value) = row.map_err(|error| with_hint(error, call.grant))?;
        Ok(Call::parse(&value))
    }

    /// Records `id` in the inbox. Returns `false` if `consumer` has already applied this message.
    ///
    /// # Errors
    /// [`crate::Error::NoTransaction`] outside `conn.transaction(…)`, or the database's error.
    pub fn accept(
        &self,
        conn: &mut impl Connection<Backend = Pg>,
        consumer: &str,
        id: Uuid,
    ) -> Result<bool, Error> {
        check_transaction(conn)?;
        let rows = accept_query(&self.schema, consumer, id).execute(conn);
        Ok(rows.map_err(|error| with_hint(error, GRANT_WRITER))? == 1)
    }

    /// Runs [`Outbox::accept`] and `handler` in one new transaction, or in a savepoint of the open
    /// one. Returns `None` without running the handler if `consumer` has already applied this
    /// message.
    ///
    /// # Errors
    /// The handler's error or the database's. Both roll back. A handler that ignores a failed
    /// statement, or ends the transaction by itself, gets an error too.
    pub fn once<C, T, E>(
        &self,
        conn: &mut C,
        consumer: &str,
        id: Uuid,
        handler: impl FnOnce(&mut C) -> Result<T, E>,
    ) -> Result<Option<T>, E>
    where
        C: Connection<Backend = Pg>,
        E: From<Error> + From<diesel::result::Error>,
    {
        conn.transaction(|conn| {
            if !self.accept(conn, consumer, id)? {
                return Ok(None);
            }
            conn.batch_execute(MARK)?;
            let value = handler(conn)?;
            conn.batch_execute(CHECK_MARK)?;
            Ok(Some(value))
        })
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
    pub fn start(conn: &mut impl LoadConnection<Backend = Pg>) -> Result<Self, Error> {
        Self::start_in(conn, "outbox")
    }

    /// Starts recording another schema.
    ///
    /// # Errors
    /// The database's error.
    pub fn start_in(
        conn: &mut impl LoadConnection<Backend = Pg>,
        schema: &str,
    ) -> Result<Self, Error> {
        let schema = Schema::new(schema);
        let seq = sql::<BigInt>(&schema.last_seq()).get_result(conn);
        let seq = seq.map_err(|error| with_hint(error, GRANT_READER))?;
        Ok(Self { schema, seq })
    }

    /// Returns the messages that `conn` can see, in order, including its uncommitted ones.
    ///
    /// # Errors
    /// The database's error.
    pub fn messages(
        &self,
        conn: &mut impl LoadConnection<Backend = Pg>,
    ) -> Result<Vec<Message>, Error> {
        to_messages(sql::<(Text, Binary)>(&self.schema.messages_after(self.seq)).load(conn))
    }

    /// Returns the message of a waiting timer. Its `deliver_after` is when the timer is due.
    ///
    /// # Errors
    /// The database's error.
    pub fn pending_timer(
        &self,
        conn: &mut impl LoadConnection<Backend = Pg>,
        name: &str,
    ) -> Result<Option<Message>, Error> {
        let query = sql::<(Text, Binary)>(&self.schema.timer_named());
        Ok(to_messages(query.bind::<Text, _>(name).load(conn))?.pop())
    }
}

/// Reads the store's payload limit. A `Connection` can count rows but not load them, so the limit
/// comes as two digits of base 4096.
fn payload_limit(
    conn: &mut impl Connection<Backend = Pg>,
    schema: &Schema,
) -> diesel::QueryResult<usize> {
    let call = schema.payload_limit();
    if sql_query(IS_CALLABLE)
        .bind::<Text, _>(&call)
        .execute(conn)?
        == 0
    {
        return Ok(PAYLOAD_BYTES_MAX);
    }
    let mut digit = |operator| {
        let last = format!("{call} {operator} 4096");
        sql_query(format!("select from pg_catalog.generate_series(1, {last})")).execute(conn)
    };
    Ok(digit('/')? * 4096 + digit('%')?)
}

/// Diesel takes this status from the server after each statement.
fn check_transaction<C: Connection>(conn: &mut C) -> Result<(), Error> {
    let status = C::TransactionManager::transaction_manager_status_mut(conn);
    status.transaction_depth()?.ok_or(Error::NoTransaction)?;
    Ok(())
}

type Query<'a> = BoxedSqlQuery<'a, Pg, SqlQuery>;

pub(crate) fn enqueue_query(sql: String, batch: &Batch) -> Query<'_> {
    let query = sql_query(sql).into_boxed();
    if let Some((payload, texts)) = batch.single() {
        let query = query.bind::<Binary, _>(payload);
        return texts.fold(query, |query, text| query.bind::<Text, _>(text));
    }
    let mut query = query.bind::<Array<Binary>, _>(&batch.payloads);
    for column in &batch.texts {
        query = query.bind::<Array<Nullable<Text>>, _>(column);
    }
    query
}

pub(crate) fn call_query<T>(sql: String, call: &Call<T>) -> Query<'_> {
    sql_query(sql)
        .into_boxed()
        .bind::<Binary, _>(&call.payload)
        .bind::<Array<Nullable<Text>>, _>(&call.texts)
}

/// The row of a [`Call`].
pub(crate) struct Value(pub(crate) String);

impl QueryableByName<Pg> for Value {
    fn build<'a>(row: &impl NamedRow<'a, Pg>) -> deserialize::Result<Self> {
        NamedRow::get::<Text, _>(row, "value").map(Self)
    }
}

pub(crate) fn accept_query(schema: &Schema, consumer: &str, id: Uuid) -> Query<'static> {
    sql_query(statements::accept(schema))
        .into_boxed()
        .bind::<Text, _>(consumer.to_owned())
        .bind::<Text, _>(id.to_string())
}

pub(crate) fn to_messages(
    rows: diesel::QueryResult<Vec<(String, Vec<u8>)>>,
) -> Result<Vec<Message>, Error> {
    let rows = rows.map_err(|error| with_hint(error, GRANT_READER))?;
    let message = |(fields, payload): (String, _)| recorded::message(&fields, payload);
    Ok(rows.into_iter().map(message).collect())
}

/// Diesel does not expose the SQLSTATE, so only a server that reports in English gets a hint.
pub(crate) fn with_hint(source: diesel::result::Error, grant: &'static str) -> Error {
    let diesel::result::Error::DatabaseError(_, server) = &source else {
        return Error::Database(source);
    };
    let problem = server.message().to_owned();
    let hint = if problem.ends_with(" does not exist") {
        INSTALL_SCHEMA
    } else if problem.starts_with("permission denied ") {
        grant
    } else {
        return Error::Database(source);
    };
    Error::Setup {
        problem,
        hint,
        source,
    }
}
