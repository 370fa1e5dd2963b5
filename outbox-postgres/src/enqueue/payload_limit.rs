//! The store's payload limit.

use outbox_core::StoreError;
use outbox_core::limits::{PAYLOAD_BYTES_MAX, check_payload_limit};
use outbox_migrations::in_schema;
use sqlx::postgres::PgDatabaseError;
use sqlx::{AssertSqlSafe, PgConnection};

use super::Outbox;
use crate::error::{OrStoreError, store_error};
use crate::handle::PostgresStore;
use crate::schema::role::{NeedsRole, OPERATOR, READER};

const READ: &str = "read the payload limit";
const SET: &str = "set the payload limit";

/// The SQLSTATE with which `set_payload_limit` reports a relay that is too old.
const NOT_IN_PREREQUISITE_STATE: &str = "55000";

impl Outbox {
    /// Returns the limit that applies to a payload of `bytes`.
    pub(crate) async fn payload_max(
        &self,
        tx: &mut PgConnection,
        bytes: usize,
    ) -> Result<usize, StoreError> {
        payload_max(tx, &self.schema, bytes).await
    }
}

/// Returns the limit that applies to a payload of `bytes`. Only a large payload reads the store.
pub(crate) async fn payload_max(
    tx: &mut PgConnection,
    schema: &str,
    bytes: usize,
) -> Result<usize, StoreError> {
    // An older schema lacks the function, and a failed call would abort the caller's transaction.
    const IS_CALLABLE: &str = "select coalesce(pg_catalog.has_function_privilege(\
         pg_catalog.to_regprocedure('{schema_in_text}.payload_limit()'), 'execute'), false)";
    if bytes <= PAYLOAD_BYTES_MAX {
        return Ok(PAYLOAD_BYTES_MAX);
    }
    let query = sqlx::query_scalar(AssertSqlSafe(in_schema(IS_CALLABLE, schema)));
    let is_callable = query.persistent(false).fetch_one(&mut *tx).await;
    match is_callable.or_store(READ)? {
        true => limit(tx, schema).await,
        false => Ok(PAYLOAD_BYTES_MAX),
    }
}

async fn limit(tx: &mut PgConnection, schema: &str) -> Result<usize, StoreError> {
    let query = AssertSqlSafe(in_schema("select {schema}.payload_limit()", schema));
    let bytes = sqlx::query_scalar::<_, i32>(query).persistent(false);
    Ok(bytes.fetch_one(tx).await.or_store(READ)? as usize)
}

pub(crate) async fn read(store: &PostgresStore) -> Result<usize, StoreError> {
    let mut tx = store.admin_db().begin().await?;
    let bytes = limit(&mut tx, store.schema())
        .await
        .needs_role(READER, store.pool())?;
    tx.commit().await.or_store(READ)?;
    Ok(bytes)
}

pub(crate) async fn set(store: &PostgresStore, bytes: usize) -> Result<(), StoreError> {
    check_payload_limit(bytes)?;
    let mut tx = store.admin_db().begin().await?;
    let call = in_schema("select {schema}.set_payload_limit($1)", store.schema());
    let call = sqlx::query(AssertSqlSafe(call)).persistent(false);
    let called = call.bind(bytes as i32).execute(&mut *tx).await;
    called
        .map_err(rejected)
        .needs_role(OPERATOR, store.pool())?;
    tx.commit().await.or_store(SET)
}

fn rejected(error: sqlx::Error) -> StoreError {
    let cause = error.as_database_error();
    match cause.and_then(|cause| cause.try_downcast_ref::<PgDatabaseError>()) {
        Some(cause) if cause.code() == NOT_IN_PREREQUISITE_STATE => StoreError::Refused {
            problem: cause.message().to_owned(),
            cure: cause.hint().unwrap_or_default().to_owned(),
        },
        _ => store_error(SET, error),
    }
}
