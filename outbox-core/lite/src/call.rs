//! A call of an SQL function on PostgreSQL, or of the procedure of that name on MySQL.

use std::fmt::Display;
use std::str::FromStr;

use chrono::{DateTime, SecondsFormat, Utc};

use crate::{Dialect, Driver, DriverError, OutboxError, Row};

/// Fails outside a transaction. Drivers do not notice a `COMMIT` that was sent as SQL.
const CHECK_TRANSACTION: &str = "savepoint outbox_enqueue; release savepoint outbox_enqueue";

/// Its parameters are bytes. So a driver needs no uuid, JSON or time feature, and the connection's
/// character set does not matter.
pub struct Call {
    is_mysql: bool,
    name: String,
    arguments: Vec<String>,
    parameters: Row,
}

impl Call {
    /// Begins a call without arguments.
    pub fn new(dialect: Dialect, schema: &str, name: &str) -> Self {
        Self {
            is_mysql: dialect == Dialect::MySql,
            name: qualify(dialect, schema, name),
            arguments: Vec::new(),
            parameters: Row::new(),
        }
    }

    /// Adds a `bytea` argument.
    pub fn bytes(self, value: Option<&[u8]>) -> Self {
        let argument = format!("${}::bytea", self.parameters.len() + 1);
        self.add(argument, value.map(<[u8]>::to_vec))
    }

    /// Adds an argument that PostgreSQL casts from text to the type `kind`.
    pub fn value(self, kind: &str, value: impl Display) -> Self {
        self.optional(kind, Some(value))
    }

    /// Like [`Call::value`], for an argument that may be NULL.
    pub fn optional(mut self, kind: &str, value: Option<impl Display>) -> Self {
        if value.is_none() && !self.is_mysql {
            // The server plans each call, and a literal costs it much less than a conversion.
            self.arguments.push(format!("null::{kind}"));
            return self;
        }
        let number = self.parameters.len() + 1;
        let argument = format!("pg_catalog.convert_from(${number}::bytea, 'UTF8')::{kind}");
        self.add(argument, value.map(|value| value.to_string().into_bytes()))
    }

    /// Adds a point in time.
    pub fn time(self, value: Option<DateTime<Utc>>) -> Self {
        self.optional("timestamptz", value.map(time))
    }

    fn add(mut self, argument: String, parameter: Option<Vec<u8>>) -> Self {
        self.arguments.push(match self.is_mysql {
            true => "?".to_owned(),
            false => argument,
        });
        self.parameters.push(parameter);
        self
    }

    fn expression(&self) -> String {
        format!("{}({})", self.name, self.arguments.join(", "))
    }

    fn sql(&self) -> String {
        match self.is_mysql {
            true => format!("call {}", self.expression()),
            false => format!("select {}", as_bytes(&self.expression())),
        }
    }

    /// Runs a function that returns one value.
    pub async fn run(&self, tx: &mut dyn Driver) -> Result<Vec<Row>, DriverError> {
        tx.query(&self.sql(), &self.parameters).await
    }

    /// Runs a function that returns nothing.
    pub async fn perform(&self, tx: &mut dyn Driver) -> Result<(), DriverError> {
        tx.update(&self.sql(), &self.parameters).await
    }

    /// Runs a function that returns rows, with these columns: some as text, and then some as bytes.
    pub async fn table(
        &self,
        tx: &mut dyn Driver,
        texts: &[&str],
        bytes: &[&str],
    ) -> Result<Vec<Row>, DriverError> {
        if self.is_mysql {
            return self.run(tx).await;
        }
        let texts = texts.iter().map(|name| as_bytes(&format!("r.{name}")));
        let columns: Vec<_> = texts
            .chain(bytes.iter().map(|name| format!("r.{name}")))
            .collect();
        let sql = format!("select {} from {} r", columns.join(", "), self.expression());
        tx.query(&sql, &self.parameters).await
    }

    /// Like [`Call::run`], but only inside a transaction.
    pub(crate) async fn write(&self, tx: &mut dyn Driver) -> Result<Vec<Row>, OutboxError> {
        write(tx, &self.sql(), &self.parameters).await
    }

    /// Like [`Call::write`], for an enqueue. It returns nothing on MySQL.
    pub(crate) async fn enqueue(&self, tx: &mut dyn Driver) -> Result<(), OutboxError> {
        if !self.is_mysql {
            let sql = format!("select pg_catalog.uuid_send({})", self.expression());
            return write(tx, &sql, &self.parameters).await.map(drop);
        }
        check_transaction(tx).await?;
        self.perform(tx).await.map_err(OutboxError::of_driver)
    }
}

/// Runs a statement only inside a transaction. On PostgreSQL it is a `select` that returns a row.
pub(crate) async fn write(
    tx: &mut dyn Driver,
    sql: &str,
    row: &Row,
) -> Result<Vec<Row>, OutboxError> {
    if tx.dialect() == Dialect::Postgres {
        // An earlier write proves that the transaction is open, without another round trip.
        let sql = format!("{sql} where pg_catalog.pg_current_xact_id_if_assigned() is not null");
        let rows = tx.query(&sql, row).await.map_err(OutboxError::of_driver)?;
        if !rows.is_empty() {
            return Ok(rows);
        }
    }
    check_transaction(tx).await?;
    tx.query(sql, row).await.map_err(OutboxError::of_driver)
}

pub(crate) async fn check_transaction(tx: &mut dyn Driver) -> Result<(), OutboxError> {
    let Err(error) = tx.execute(CHECK_TRANSACTION).await else {
        return Ok(());
    };
    Err(match tx.execute("select 1").await {
        Ok(()) => OutboxError::NoTransaction,
        Err(_) => OutboxError::Database(error),
    })
}

/// Returns the name of one of the outbox's tables or functions.
pub(crate) fn qualify(dialect: Dialect, schema: &str, name: &str) -> String {
    match dialect {
        Dialect::MySql => format!("outbox_{name}"),
        _ => format!("\"{}\".{name}", schema.replace('"', "\"\"")),
    }
}

/// Returns a PostgreSQL expression for the text of a value, as `bytea`.
pub(crate) fn as_bytes(value: &str) -> String {
    format!("pg_catalog.convert_to(({value})::text, 'UTF8')")
}

pub(crate) fn time(time: DateTime<Utc>) -> String {
    time.to_rfc3339_opts(SecondsFormat::Micros, true)
}

/// Parses a column of the first row. NULL is the empty text. PostgreSQL's booleans read as 1 and 0
/// where `T` is a number, like MySQL's.
pub fn column<T: FromStr>(rows: &[Row], at: usize) -> Result<T, DriverError> {
    let value = rows.first().and_then(|row| row.get(at));
    let value = value.ok_or("the driver returned too few rows or columns")?;
    let text = String::from_utf8_lossy(value.as_deref().unwrap_or_default());
    let parsed = text.parse().or_else(|error| match &*text {
        "true" => "1".parse(),
        "false" | "" => "0".parse(),
        _ => Err(error),
    });
    parsed.map_err(|_| format!("the driver returned the unexpected value {text:?}").into())
}
