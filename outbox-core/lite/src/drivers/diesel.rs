//! Diesel. Its calls block, so their futures are ready at once.

use std::future::ready;

use diesel::connection::{AnsiTransactionManager, SimpleConnection, TransactionManager};
use diesel::deserialize::{self, QueryableByName};
use diesel::row::{Field, NamedRow};
use diesel::sql_types::{Binary, Nullable};
use diesel::{QueryResult, RunQueryDsl};

use crate::{Dialect, Driver, Reply, Row, Transactional};

/// A row that is read by position.
struct Columns(Row);

fn reply<'a, T: Send + 'a>(result: QueryResult<T>) -> Reply<'a, T> {
    Box::pin(ready(result.map_err(Into::into)))
}

macro_rules! statement {
    ($backend:ty, $sql:expr, $parameters:expr) => {{
        let query = diesel::sql_query($sql).into_boxed::<$backend>();
        let parameters = $parameters.iter();
        parameters.fold(query, |query, one| query.bind::<Nullable<Binary>, _>(one))
    }};
}

macro_rules! backend {
    ($connection:ty, $backend:ty, $dialect:ident, $read:ident) => {
        impl QueryableByName<$backend> for Columns {
            fn build<'a>(row: &impl NamedRow<'a, $backend>) -> deserialize::Result<Self> {
                let fields = (0..row.field_count()).filter_map(|at| diesel::row::Row::get(row, at));
                let values = fields.map(|field| field.value().map($read).transpose());
                values.collect::<Result<_, _>>().map(Self)
            }
        }

        impl Driver for $connection {
            fn dialect(&self) -> Dialect {
                Dialect::$dialect
            }

            fn query<'a>(&'a mut self, sql: &'a str, parameters: &'a Row) -> Reply<'a, Vec<Row>> {
                let rows = statement!($backend, sql, parameters).load::<Columns>(self);
                reply(rows.map(|rows| rows.into_iter().map(|row| row.0).collect()))
            }

            fn execute<'a>(&'a mut self, sql: &'a str) -> Reply<'a, ()> {
                reply(self.batch_execute(sql))
            }

            fn update<'a>(&'a mut self, sql: &'a str, parameters: &'a Row) -> Reply<'a, ()> {
                let statement = statement!($backend, sql, parameters);
                reply(RunQueryDsl::execute(statement, self).map(drop))
            }
        }

        /// Diesel knows of the transaction, so a handler's `transaction(…)` is a savepoint.
        impl Transactional for $connection {
            fn begin_transaction(&mut self) -> Reply<'_, ()> {
                reply(AnsiTransactionManager::begin_transaction(self))
            }

            fn end_transaction(&mut self, commit: bool) -> Reply<'_, ()> {
                reply(match commit {
                    true => AnsiTransactionManager::commit_transaction(self),
                    false => AnsiTransactionManager::rollback_transaction(self),
                })
            }
        }
    };
}

#[cfg(feature = "diesel-postgres")]
backend!(
    diesel::PgConnection,
    diesel::pg::Pg,
    Postgres,
    postgres_value
);
#[cfg(feature = "diesel-mysql")]
backend!(
    diesel::MysqlConnection,
    diesel::mysql::Mysql,
    MySql,
    mysql_value
);

#[cfg(feature = "diesel-postgres")]
fn postgres_value(value: diesel::pg::PgValue<'_>) -> deserialize::Result<Vec<u8>> {
    Ok(value.as_bytes().to_vec())
}

#[cfg(feature = "diesel-mysql")]
fn mysql_value(value: diesel::mysql::MysqlValue<'_>) -> deserialize::Result<Vec<u8>> {
    use diesel::mysql::{Mysql, MysqlType};
    use diesel::sql_types::BigInt;

    if matches!(value.value_type(), MysqlType::String | MysqlType::Blob) {
        return Ok(value.as_bytes().to_vec());
    }
    let number = <i64 as deserialize::FromSql<BigInt, Mysql>>::from_sql(value)?;
    Ok(number.to_string().into_bytes())
}

/// The pool closes a connection that is dropped inside a transaction.
#[cfg(feature = "diesel-r2d2")]
impl<C> crate::Database for diesel::r2d2::Pool<diesel::r2d2::ConnectionManager<C>>
where
    C: Transactional + diesel::r2d2::R2D2Connection,
{
    type Transaction = diesel::r2d2::PooledConnection<diesel::r2d2::ConnectionManager<C>>;

    fn begin(&self) -> Reply<'_, Self::Transaction> {
        Box::pin(async move {
            let mut connection = self.get()?;
            C::begin_transaction(&mut connection).await?;
            Ok(connection)
        })
    }

    fn commit(&self, mut connection: Self::Transaction) -> Reply<'_, ()> {
        Box::pin(async move { C::end_transaction(&mut connection, true).await })
    }

    fn rollback(&self, mut connection: Self::Transaction) -> Reply<'_, ()> {
        Box::pin(async move { C::end_transaction(&mut connection, false).await })
    }

    fn pool_usage(&self) -> Option<crate::PoolUsage> {
        let (max, state) = (self.max_size(), self.state());
        let idle = state.idle_connections as usize;
        Some(crate::PoolUsage::new(max, state.connections, idle))
    }
}

convert_errors!(diesel::result::Error, |error| Self::QueryBuilderError(
    error.into()
));
