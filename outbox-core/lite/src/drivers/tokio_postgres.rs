//! tokio-postgres. No statement is prepared by name, so it works behind a transaction pooler.

use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Transaction};

use crate::{Dialect, Driver, Reply, Row, Transactional};

fn query<'a>(client: &'a Client, sql: &'a str, parameters: &'a Row) -> Reply<'a, Vec<Row>> {
    Box::pin(async move {
        let mut typed: Vec<(&(dyn ToSql + Sync), Type)> = Vec::new();
        for parameter in parameters {
            typed.push((parameter, Type::BYTEA));
        }
        let rows = client.query_typed(sql, &typed).await?;
        let read = |row: &tokio_postgres::Row| (0..row.len()).map(|at| row.try_get(at)).collect();
        Ok(rows.iter().map(read).collect::<Result<_, _>>()?)
    })
}

macro_rules! driver {
    ($type:ty $(, $client:ident)?) => {
        impl Driver for $type {
            fn dialect(&self) -> Dialect {
                Dialect::Postgres
            }

            fn query<'a>(&'a mut self, sql: &'a str, parameters: &'a Row) -> Reply<'a, Vec<Row>> {
                query(self$(.$client())?, sql, parameters)
            }

            fn execute<'a>(&'a mut self, sql: &'a str) -> Reply<'a, ()> {
                Box::pin(async move { Ok(self.batch_execute(sql).await?) })
            }
        }
    };
}
driver!(Client);
driver!(&Client);
driver!(Transaction<'_>, client);
driver!(&Transaction<'_>, client);

impl Transactional for Client {}

impl From<tokio_postgres::Error> for crate::OutboxError {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Database(error.into())
    }
}
