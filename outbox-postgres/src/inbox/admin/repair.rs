//! An operator's repairs at a consumer. Each is one call of a SQL function.

use outbox_core::{AppendRecord, InboxAdminError};
use outbox_migrations::in_schema;
use sqlx::postgres::PgArguments;
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, Decode, Postgres, Row, Type};
use uuid::Uuid;

use super::classify;
use crate::inbox::append::column;
use crate::inbox::{PostgresInbox, code, failed};

pub(super) const RETRY_NOW: &str = "select {schema}.inbox_retry_now($1, $2)";
pub(super) const DISCARD: &str = "select {schema}.inbox_discard($1, $2)";
pub(super) const SET_PAUSED: &str = "select {schema}.inbox_set_paused($1, $2)";
pub(super) const RENAME: &str = "select {schema}.inbox_rename($1, $2, $3)";
const RERUN: &str = "select {schema}.inbox_rerun($1, $2, $3, $4, $5, $6)";

impl PostgresInbox {
    pub(super) fn admin_call<'q>(&self, sql: &str) -> Query<'q, Postgres, PgArguments> {
        sqlx::query(AssertSqlSafe(in_schema(sql, self.schema()))).persistent(false)
    }

    /// Commits `call`, and returns its only column.
    pub(super) async fn repair<T>(
        &self,
        call: Query<'_, Postgres, PgArguments>,
    ) -> Result<Vec<T>, InboxAdminError>
    where
        T: for<'r> Decode<'r, Postgres> + Type<Postgres>,
    {
        let failed = |error| unusable(error, "outbox_operator");
        let mut tx = self.begin_admin().await.map_err(classify)?;
        let rows = call.fetch_all(&mut *tx).await.map_err(failed)?;
        tx.commit().await.map_err(failed)?;
        let values = rows.iter().map(|row| row.try_get(0).map_err(failed));
        values.collect()
    }

    pub(super) async fn queue_again(
        &self,
        consumer: &str,
        records: &[AppendRecord],
    ) -> Result<Vec<Uuid>, InboxAdminError> {
        if records.is_empty() {
            return Ok(Vec::new());
        }
        let call = (self.admin_call(RERUN).bind(consumer))
            .bind(column(records, |r| r.reference.as_str()).concat())
            .bind(column(records, |r| r.offset))
            .bind(column(records, |r| r.key.as_deref()))
            .bind(column(records, |r| &r.payload[..]))
            .bind(column(records, |r| &r.envelope[..]));
        self.repair(call).await
    }
}

/// Adds a hint to the error of a function that older inboxes lack, and that `role` may call.
pub(super) fn unusable(error: sqlx::Error, role: &str) -> InboxAdminError {
    let text = error.as_database_error().map_or("", |e| e.message());
    match code(&error).as_deref() {
        Some("42883") => InboxAdminError::Missing(
            "it is from an older release. Hint: run `outbox migrate`, with --inbox for an inbox \
             alone"
                .into(),
        ),
        Some("42501") => {
            InboxAdminError::Denied(format!("{text}. Hint: grant {role} to this login").into())
        }
        Some("22023") => InboxAdminError::Other(text.into()),
        _ => classify(failed(error)),
    }
}
