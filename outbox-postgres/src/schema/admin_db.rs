//! Transactions and statements for infrequent calls, such as those of operators.

use outbox_core::StoreError;
use sqlx::Postgres;
use sqlx::postgres::{PgArguments, PgRow};

use super::version;
use crate::connect::pool::{Loan, Pool};
use crate::connect::standbys::Standbys;
use crate::error::OrStoreError;
use crate::sql::{ADMIN_ACTOR, Statement, Statements};

/// Access to one schema of one database, for infrequent statements.
pub(crate) struct AdminDb<'a> {
    pub(crate) pool: &'a Pool,
    pub(crate) schema: &'a str,
    /// The address at which this process reaches the store.
    pub(crate) address: &'a str,
    pub(crate) statements: &'a Statements,
    pub(crate) standbys: Option<&'a Standbys>,
    pub(crate) actor: Option<&'a str>,
    pub(crate) audit_detail: Option<&'a str>,
}

impl AdminDb<'_> {
    /// Begins a transaction, and checks the schema's version.
    pub(crate) async fn begin(&self) -> Result<Loan, StoreError> {
        let mut tx = self.begin_unchecked().await?;
        version::check(self, &mut tx).await?;
        if self.actor.or(self.audit_detail).is_some() {
            let named = self.query(ADMIN_ACTOR).bind(self.actor.unwrap_or_default());
            let named = named.bind(self.audit_detail.unwrap_or_default());
            let named = named.execute(&mut *tx);
            named.await.or_store("name the user for the audit log")?;
        }
        Ok(tx)
    }

    /// Runs one statement in a transaction of its own, and commits it.
    pub(crate) async fn fetch(
        &self,
        query: sqlx::query::Query<'_, Postgres, PgArguments>,
        doing: &str,
    ) -> Result<Vec<PgRow>, StoreError> {
        let mut tx = self.begin().await?;
        let rows = query.fetch_all(&mut *tx).await.or_store(doing);
        tx.finish(rows).await
    }

    /// Begins a transaction without checking the schema.
    pub(crate) async fn begin_unchecked(&self) -> Result<Loan, StoreError> {
        self.pool.begin().await
    }

    /// Returns a statement that the connection does not keep prepared, because a pooler may run the
    /// next transaction on another backend.
    pub(crate) fn query(
        &self,
        statement: Statement,
    ) -> sqlx::query::Query<'static, Postgres, PgArguments> {
        sqlx::query(self.statements.get(statement)).persistent(false)
    }

    /// Returns the schema's quoted name, for SQL in a hint.
    pub(crate) fn quoted(&self) -> String {
        outbox_migrations::quote_identifier(self.schema)
    }
}
