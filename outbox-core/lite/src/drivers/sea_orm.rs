//! SeaORM 1 and 2.

use crate::{Database, Dialect, Driver, Reply, Row};

/// The [`Driver`] for code that is generic over SeaORM's `ConnectionTrait`: `SeaOrm(db)`. A
/// `&DatabaseTransaction` needs no wrapper. With both versions of SeaORM, it is for version 2.
pub struct SeaOrm<'a, C>(pub &'a C);

macro_rules! version {
    ($orm:ident, $query_all:ident, $($wrapper:meta)?) => {
        const _: () = {
            use $orm::{
                ConnectionTrait, DatabaseConnection, DatabaseTransaction, DbBackend, DbErr,
                QueryResult, Statement, TransactionTrait,
            };

            fn dialect(on: &impl ConnectionTrait) -> Dialect {
                match on.get_database_backend() {
                    DbBackend::Postgres => Dialect::Postgres,
                    DbBackend::MySql => Dialect::MySql,
                    _ => Dialect::Other,
                }
            }

            fn value(row: &QueryResult, at: usize) -> Result<Option<Vec<u8>>, DbErr> {
                row.try_get_by_index(at).or_else(|_| {
                    let number: i64 = row.try_get_by_index(at)?;
                    Ok(Some(number.to_string().into_bytes()))
                })
            }

            /// The rows of a procedure have no column names, and so no known number of columns.
            fn read(row: &QueryResult) -> Row {
                (0..).map_while(|at| value(row, at).ok()).collect()
            }

            fn query<'a>(on: &'a impl ConnectionTrait, sql: &str, row: &Row) -> Reply<'a, Vec<Row>> {
                let values = row.iter().cloned().map(Into::into);
                let statement = Statement::from_sql_and_values(on.get_database_backend(), sql, values);
                let rows = on.$query_all(statement);
                Box::pin(async move { Ok(rows.await?.iter().map(read).collect()) })
            }

            fn execute<'a>(on: &'a impl ConnectionTrait, sql: &'a str) -> Reply<'a, ()> {
                let done = on.execute_unprepared(sql);
                Box::pin(async move { Ok(done.await.map(drop)?) })
            }

            driver!([] DatabaseTransaction, |this| &*this);
            driver!([] &DatabaseTransaction, |this| *this);
            $(#[cfg($wrapper)])?
            driver!([C: ConnectionTrait + Sync] SeaOrm<'_, C>, |this| this.0);

            impl Database for DatabaseConnection {
                type Transaction = DatabaseTransaction;

                fn begin(&self) -> Reply<'_, DatabaseTransaction> {
                    Box::pin(async move { Ok(TransactionTrait::begin(self).await?) })
                }

                fn commit(&self, tx: DatabaseTransaction) -> Reply<'_, ()> {
                    Box::pin(async move { Ok(tx.commit().await?) })
                }

                fn rollback(&self, tx: DatabaseTransaction) -> Reply<'_, ()> {
                    Box::pin(async move { Ok(tx.rollback().await?) })
                }
            }

            convert_errors!(DbErr, |error| Self::Custom(error.to_string()));
        };
    };
}

macro_rules! driver {
    ([$($generics:tt)*] $type:ty, |$this:ident| $connection:expr) => {
        impl<$($generics)*> Driver for $type {
            fn dialect(&self) -> Dialect {
                let $this = self;
                dialect($connection)
            }

            fn query<'a>(&'a mut self, sql: &'a str, parameters: &'a Row) -> Reply<'a, Vec<Row>> {
                let $this = self;
                query($connection, sql, parameters)
            }

            fn execute<'a>(&'a mut self, sql: &'a str) -> Reply<'a, ()> {
                let $this = self;
                execute($connection, sql)
            }
        }
    };
}

#[cfg(feature = "sea-orm1")]
version!(sea_orm1, query_all, not(feature = "sea-orm2"));
#[cfg(feature = "sea-orm2")]
version!(sea_orm2, query_all_raw,);
