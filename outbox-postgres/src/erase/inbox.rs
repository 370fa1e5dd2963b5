//! Erasure in an inbox. One in a consumer's own database has no SQL function for it.

use futures_util::TryStreamExt;
use outbox_core::{InboxError, SubjectMatcher, Subjects};
use outbox_migrations::in_schema;
use sqlx::{AssertSqlSafe, PgConnection, Row};
use uuid::Uuid;

use crate::inbox::PostgresInbox;

/// An inbox of an older version defers nothing.
const DEFERS: &str = "select to_regclass('{schema_in_text}.inbox_deferred') is not null";

const LETTERS: &str =
    "select consumer, message_id, key, id, topic, headers::text from {schema}.inbox_dead";

const DEFERRED: &str =
    "select consumer, message_id, key, envelope from {schema}.inbox_deferred where not blocked";

const DELETE_LETTERS: &str = "delete from {schema}.inbox_dead where id = any ($1)";

/// `inbox_final` keeps the broker's copy of a deferred message from being applied.
const DELETE_DEFERRED: &str = r#"with dropped as (
        delete from {schema}.inbox_deferred d using unnest($1::text[], $2::uuid[]) f (consumer, id)
         where d.consumer = f.consumer collate "C" and d.message_id = f.id
        returning d.consumer, d.message_id, d.copy)
    insert into {schema}.inbox_final select * from dropped on conflict do nothing"#;

/// The rows that match. A dead letter that blocks its key also has a row among the deferred ones.
#[derive(Default)]
struct Found {
    letters: Vec<i64>,
    consumers: Vec<String>,
    ids: Vec<Option<Uuid>>,
}

pub(crate) async fn erase(
    inbox: &PostgresInbox,
    subjects: &Subjects,
    dry_run: bool,
) -> Result<u64, InboxError> {
    let matcher = subjects.matcher();
    let matcher = matcher.map_err(|error| InboxError::Other(error.into()))?;
    let mut tx = inbox.begin_looking().await?;
    let tables = ["inbox_dead", "inbox_deferred", "inbox_final"];
    let denied = |error| inbox.denied(error, "select, insert, delete", &tables);
    let count = run(&mut tx, inbox.schema(), &matcher, dry_run).await;
    let count = count.map_err(denied)?;
    tx.commit().await.map_err(denied)?;
    Ok(count)
}

async fn run(
    tx: &mut PgConnection,
    schema: &str,
    matcher: &SubjectMatcher<'_>,
    dry_run: bool,
) -> sqlx::Result<u64> {
    let query = |sql| sqlx::query(AssertSqlSafe(in_schema(sql, schema))).persistent(false);
    let defers: bool = query(DEFERS).fetch_one(&mut *tx).await?.try_get(0)?;
    let mut found = Found::default();
    // Deferred messages come first: one that becomes a dead letter meanwhile is found below.
    if defers {
        let mut rows = query(DEFERRED).fetch(&mut *tx);
        while let Some(row) = rows.try_next().await? {
            let id = row.try_get(1)?;
            if matcher.matches_deferred(id, row.try_get(2)?, row.try_get(3)?) {
                found.consumers.push(row.try_get(0)?);
                found.ids.push(Some(id));
            }
        }
    }
    let mut rows = query(LETTERS).fetch(&mut *tx);
    while let Some(row) = rows.try_next().await? {
        let (id, headers) = (row.try_get(1)?, row.try_get::<&str, _>(5)?.as_bytes());
        if matcher.matches(id, row.try_get(4)?, row.try_get(2)?, Some(headers)) {
            found.letters.push(row.try_get(3)?);
            found.consumers.push(row.try_get(0)?);
            found.ids.push(id);
        }
    }
    drop(rows);
    if defers && !dry_run {
        let delete = query(DELETE_DEFERRED).bind(&found.consumers);
        delete.bind(&found.ids).execute(&mut *tx).await?;
    }
    if !dry_run {
        let delete = query(DELETE_LETTERS).bind(&found.letters);
        delete.execute(tx).await?;
    }
    Ok(found.ids.len() as u64)
}
