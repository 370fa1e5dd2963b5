//! Erasure in an inbox. One in a consumer's own database has no SQL function for it.

use futures_util::TryStreamExt;
use outbox_core::{Erasure, InboxError, InboxSelection};
use outbox_migrations::in_schema;
use sqlx::{AssertSqlSafe, PgConnection, Row};
use uuid::Uuid;

use crate::inbox::PostgresInbox;

/// An inbox of an older version defers nothing.
/// Without the privilege to release keys or to delete stack traces, the consumer's reports do that.
const DEFERS: &str = "select to_regclass('{schema_in_text}.inbox_deferred') is not null,
    coalesce(has_function_privilege(
        to_regprocedure('{schema_in_text}.inbox_release(text, uuid[], uuid[])'), 'execute'), false),
    coalesce(has_function_privilege(
        to_regprocedure('{schema_in_text}.inbox_erase_traces()'), 'execute'), false)";

const LETTERS: &str = "select consumer, message_id, key, payload = '', id, topic, headers::text
    from {schema}.inbox_dead";

const DEFERRED: &str = "select consumer, message_id, key, payload = '', envelope
    from {schema}.inbox_deferred where not blocked";

const DELETE_LETTERS: &str = "delete from {schema}.inbox_dead where id = any ($1)";

/// `inbox_final` keeps the broker's copy of a deferred message from being applied.
const DELETE_DEFERRED: &str = r#"with dropped as (
        delete from {schema}.inbox_deferred d
         using unnest($1::text[], $2::uuid[], $3::boolean[]) f (consumer, id, is_letter)
         where d.consumer = f.consumer collate "C" and d.message_id = f.id
           and (d.blocked or not f.is_letter)
        returning d.consumer, d.message_id, d.copy, d.lane),
    final as (insert into {schema}.inbox_final
              select consumer, message_id, copy from dropped on conflict do nothing)
    select consumer, array_agg(lane) from dropped group by consumer order by consumer"#;

const RELEASE: &str = "select from {schema}.inbox_release($1, null, $2)";

const ERASE_TRACES: &str = "select from {schema}.inbox_erase_traces()";

/// The rows that match. A dead letter that blocks its key also has a row among the deferred ones.
#[derive(Default)]
struct Found {
    letters: Vec<i64>,
    consumers: Vec<String>,
    ids: Vec<Option<Uuid>>,
    are_letters: Vec<bool>,
}

pub(crate) async fn erase(
    inbox: &PostgresInbox,
    selection: &InboxSelection<'_>,
    dry_run: bool,
) -> Result<Erasure, InboxError> {
    let mut tx = inbox.begin_admin().await?;
    let tables = ["inbox_dead", "inbox_deferred", "inbox_final"];
    let denied = |error| inbox.denied(error, "select, insert, delete", &tables);
    let erasure = run(&mut tx, inbox.schema(), selection, dry_run).await;
    let erasure = erasure.map_err(denied)?;
    tx.commit().await.map_err(denied)?;
    Ok(erasure)
}

async fn run(
    tx: &mut PgConnection,
    schema: &str,
    selection: &InboxSelection<'_>,
    dry_run: bool,
) -> sqlx::Result<Erasure> {
    let query = |sql| sqlx::query(AssertSqlSafe(in_schema(sql, schema))).persistent(false);
    let row = query(DEFERS).fetch_one(&mut *tx).await?;
    let (defers, may_release): (bool, bool) = (row.try_get(0)?, row.try_get(1)?);
    let may_erase_traces: bool = row.try_get(2)?;
    let (mut found, mut erasure) = (Found::default(), Erasure::default());
    // Deferred messages come first: one that becomes a dead letter meanwhile is found below.
    if defers {
        let mut rows = query(DEFERRED).fetch(&mut *tx);
        while let Some(row) = rows.try_next().await? {
            let (id, key, is_empty) = (row.try_get(1)?, row.try_get(2)?, row.try_get(3)?);
            if selection.takes_deferred(&mut erasure, id, key, row.try_get(4)?, is_empty) {
                found.consumers.push(row.try_get(0)?);
                found.ids.push(Some(id));
                found.are_letters.push(false);
            }
        }
    }
    let mut rows = query(LETTERS).fetch(&mut *tx);
    while let Some(row) = rows.try_next().await? {
        let (id, key, is_empty) = (row.try_get(1)?, row.try_get(2)?, row.try_get(3)?);
        let (topic, headers) = (row.try_get(5)?, row.try_get::<&str, _>(6)?.as_bytes());
        if selection.takes_letter(&mut erasure, id, topic, key, headers, is_empty) {
            found.letters.push(row.try_get(4)?);
            found.are_letters.push(true);
            found.consumers.push(row.try_get(0)?);
            found.ids.push(id);
        }
    }
    drop(rows);
    if defers && !dry_run {
        let delete = query(DELETE_DEFERRED).bind(&found.consumers);
        let delete = delete.bind(&found.ids).bind(&found.are_letters);
        let dropped = delete.fetch_all(&mut *tx).await?;
        for row in dropped.iter().filter(|_| may_release) {
            let (consumer, lanes): (String, Vec<Uuid>) = (row.try_get(0)?, row.try_get(1)?);
            let release = query(RELEASE).bind(consumer).bind(lanes);
            release.execute(&mut *tx).await?;
        }
    }
    if !dry_run {
        let delete = query(DELETE_LETTERS).bind(&found.letters);
        delete.execute(&mut *tx).await?;
        if may_erase_traces {
            query(ERASE_TRACES).execute(tx).await?;
        }
    }
    Ok(erasure)
}
