//! How the operator's calls talk to the server.

use outbox_core::StoreError;
use sqlx::Postgres;
use sqlx::postgres::{PgArguments, PgRow};

use super::version;
use crate::PostgresStore;
use crate::error::OrStoreError;
use crate::pool::{Loan, Pool};
use crate::sql::{ADMIN_ACTOR, Statement, Statements};
use crate::standbys::Standbys;

/// One schema of one database, for statements that run now and then.
pub(crate) struct Desk<'a> {
    pub(crate) pool: &'a Pool,
    pub(crate) schema: &'a str,
    /// How the store is reached from here.
    pub(crate) place: &'a str,
    pub(crate) statements: &'a Statements,
    pub(crate) standbys: Option<&'a Standbys>,
    actor: Option<&'a str>,
    audit_detail: Option<&'a str>,
}

impl PostgresStore {
    /// The operator's side of this store.
    pub(crate) fn desk(&self) -> Desk<'_> {
        Desk {
            pool: self.pool(),
            schema: self.schema(),
            place: self.place(),
            statements: self.statements(),
            standbys: self.standbys(),
            actor: self.actor.as_deref(),
            audit_detail: self.audit_detail.as_deref(),
        }
    }
}

impl Desk<'_> {
    /// A transaction on a schema of the right version.
    pub(crate) async fn begin(&self) -> Result<Loan, StoreError> {
        let mut tx = self.begin_anywhere().await?;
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

    /// A transaction, whatever the schema is like.
    pub(crate) async fn begin_anywhere(&self) -> Result<Loan, StoreError> {
        self.pool.begin().await
    }

    /// One of the statements. Not kept by the connection: a pooler may give the next transaction
    /// to another server process, which would not know it.
    pub(crate) fn query(
        &self,
        statement: Statement,
    ) -> sqlx::query::Query<'static, Postgres, PgArguments> {
        sqlx::query(self.statements.get(statement)).persistent(false)
    }

    /// The schema's name as SQL shows it in a cure.
    pub(crate) fn quoted(&self) -> String {
        outbox_migrations::quote_identifier(self.schema)
    }
}
