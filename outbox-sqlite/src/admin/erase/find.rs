//! Finds the rows that belong to the subjects. Their JSON is `?1`.

use outbox_core::{Seq, StoreError, Subjects};
use sqlx::{AssertSqlSafe, SqliteConnection};

use super::CONTEXT;
use crate::error::failed;
use crate::schema::erased::IS_ERASED;

/// Validates the subjects, and returns their JSON.
pub(super) fn json(subjects: &Subjects) -> Result<String, StoreError> {
    subjects.validate()?;
    Ok(serde_json::json!(subjects).to_string())
}

/// Returns the condition that a row with these columns belongs to the subjects. SQLite builds an
/// index for each list once.
pub(super) fn matching(id: &str, topic: &str, key: &str, headers: &str) -> String {
    format!(
        "(({id} IN (SELECT unhex(value, '-') FROM json_each(?1, '$.ids')) \
           OR {key} IN (SELECT value FROM json_each(?1, '$.keys')) \
           OR (SELECT ?1 -> '$.headers' <> '{{}}') AND EXISTS ( \
               SELECT 1 FROM json_each(CASE WHEN json_valid({headers}) THEN {headers} END) h \
               WHERE (h.key, h.value) IN \
                   (SELECT n.key, v.value FROM json_each(?1, '$.headers') n, json_each(n.value) v))) \
          AND ((SELECT json_array_length(?1, '$.topics') = 0) OR EXISTS ( \
               SELECT 1 FROM json_each((SELECT ?1 -> '$.topics')) p WHERE {topic} GLOB p.value)))"
    )
}

/// The messages to compare: some single seqs, and all after one.
#[derive(Debug, Default)]
pub(super) struct Scope {
    pub(super) seqs: Vec<Seq>,
    pub(super) after: Seq,
}

/// Returns the messages of `scope` that match, and those that have an edited copy that does.
pub(super) async fn messages(
    tx: &mut SqliteConnection,
    subjects: &str,
    scope: &Scope,
) -> Result<Vec<Seq>, StoreError> {
    let own = matching("m.id", "m.topic", "m.key", "m.headers");
    let edited = matching("NULL", "m.topic", "NULL", "e.headers");
    let sql = format!(
        "SELECT m.seq FROM outbox_message m WHERE m.seq > ?2 AND {own} AND {IS_ERASED} IS NOT TRUE \
         UNION SELECT m.seq FROM json_each(?3) j CROSS JOIN outbox_message m ON m.seq = j.value \
               WHERE {own} AND {IS_ERASED} IS NOT TRUE \
         UNION SELECT m.seq FROM outbox_edited e CROSS JOIN outbox_message m ON m.seq = e.seq \
               WHERE {edited}"
    );
    let query = sqlx::query_scalar(AssertSqlSafe(sql)).bind(subjects.to_owned());
    let query = query.bind(scope.after);
    let found = query.bind(serde_json::json!(scope.seqs).to_string());
    found.fetch_all(tx).await.map_err(|e| failed(CONTEXT, e))
}

/// Returns the condition that the message or the timer `row` is a tombstone.
pub(super) fn tombstone(row: &str) -> String {
    format!(
        "((length({row}.payload) = 0 AND {row}.key IS NOT NULL AND CASE WHEN json_valid({row}.headers) \
           THEN {row}.headers ->> '$.\"outbox-tombstone\"' END = 'true') IS TRUE)"
    )
}

/// Returns the name under which a relay last served the store. An older schema has none.
pub(super) async fn store_name(tx: &mut SqliteConnection) -> sqlx::Result<Option<String>> {
    const EXISTS: &str =
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('outbox_store') WHERE name = 'name')";
    let exists: bool = sqlx::query_scalar(EXISTS).fetch_one(&mut *tx).await?;
    let name = sqlx::query_scalar("SELECT max(name) FROM outbox_store");
    match exists {
        true => name.fetch_one(tx).await,
        false => Ok(None),
    }
}
