//! Calls a SQL function inside a service's transaction.

use outbox_core::StoreError;
use sqlx::postgres::PgArguments;
use sqlx::query::Query;
use sqlx::{Decode, PgConnection, Postgres, Row, Type};

use super::{Outbox, check_transaction};
use crate::error::OrStoreError;

impl Outbox {
    /// Returns the one value of a statement whose last argument is whether the transaction is known
    /// to be open. Without that or an earlier write, the statement must return no row.
    pub(crate) async fn call<T>(
        &self,
        tx: &mut PgConnection,
        doing: &str,
        query: impl Fn() -> Query<'static, Postgres, PgArguments>,
    ) -> Result<T, StoreError>
    where
        T: for<'r> Decode<'r, Postgres> + Type<Postgres>,
    {
        let is_open = self.check_connection(tx).await?;
        let row = query().bind(is_open).fetch_optional(&mut *tx).await;
        let row = match row.or_store(doing)? {
            Some(row) => row,
            None => {
                check_transaction(tx).await?;
                query().bind(true).fetch_one(tx).await.or_store(doing)?
            }
        };
        row.try_get(0).or_store(doing)
    }
}
