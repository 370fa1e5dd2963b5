//! What `outbox adopt` repairs after a DBA has rebuilt the message table or deleted rows.

use outbox_core::StoreError;
use sqlx::{AssertSqlSafe, Connection, SqliteConnection};

use crate::error::failed;
use crate::handle::SqliteStore;
use crate::read::recovery::{self, SequenceState};
use crate::schema::audit::note;
use crate::schema::preconditions::is_intact;
use crate::schema::row::now;
use crate::schema::sequence::set_sequence;

const CONTEXT: &str = "repair the store";

const DEFINITION: &str = "SELECT sql, \
     (SELECT group_concat(name) FROM pragma_table_info('outbox_message')), \
     (SELECT sql FROM sqlite_schema WHERE name = 'outbox_message_status') \
     FROM sqlite_schema WHERE name = 'outbox_message'";

/// A destination without a cursor restarts from the oldest message: a duplicate is better than a
/// loss. `?1` is the current time.
const CURSORS: &str = "INSERT INTO outbox_progress \
     (destination, cursor, settled_at, window_cursor, window_at) \
     SELECT name, 0, ?1, 0, ?1 FROM outbox_destination \
      WHERE name NOT IN (SELECT destination FROM outbox_progress)";

/// The epoch may start again, because the store gets a new id.
const LEASES: &str = "INSERT INTO outbox_lease (destination) SELECT name FROM outbox_destination \
     WHERE name NOT IN (SELECT destination FROM outbox_lease)";

const ROUTES: &str = "INSERT INTO outbox_route (destination, pattern, from_seq) \
     SELECT DISTINCT d.name, t.value, min(p.cursor + 1, coalesce( \
         (SELECT min(from_seq) FROM outbox_parked_key WHERE destination = d.name), p.cursor + 1)) \
       FROM outbox_destination d JOIN outbox_progress p ON p.destination = d.name, \
            json_each(d.config, '$.patterns') t \
      WHERE t.value NOT IN \
            (SELECT pattern FROM outbox_route WHERE destination = d.name AND to_seq IS NULL)";

const ORPHANS: &str = "SELECT destination, count(*) FROM outbox_delivery d \
     WHERE NOT EXISTS (SELECT 1 FROM outbox_message m WHERE m.seq = d.seq) GROUP BY destination";

const DELETE_ORPHANS: &str = "DELETE FROM outbox_delivery AS d \
     WHERE NOT EXISTS (SELECT 1 FROM outbox_message m WHERE m.seq = d.seq)";

/// Restores the message table, its sequence and the destinations' rows. Deletes the delivery
/// records whose message is gone, because they block their keys.
pub(super) async fn repair(
    store: &SqliteStore,
    tx: &mut SqliteConnection,
) -> Result<(), StoreError> {
    let (create, columns, view) = definition().await.map_err(|e| failed(CONTEXT, e))?;
    if !is_intact(tx).await? {
        rebuild(tx, &create, &columns).await?;
    }
    // The view follows a table that is renamed, and some rebuilds must drop it first.
    let replace = format!("DROP VIEW IF EXISTS outbox_message_status; {view}");
    run(tx, replace).await?;
    recovery::repair(store, tx, None).await?;
    let cursors = sqlx::query(CURSORS).bind(now()).execute(&mut *tx).await;
    cursors.map_err(|e| failed(CONTEXT, e))?;
    let orphans = sqlx::query_as(ORPHANS).fetch_all(&mut *tx).await;
    let orphans: Vec<(String, u64)> = orphans.map_err(|e| failed(CONTEXT, e))?;
    for (destination, records) in orphans {
        note(tx, "discard", &destination, records).await?;
    }
    run(tx, format!("{LEASES}; {ROUTES}; {DELETE_ORPHANS}")).await
}

/// Creates the message table as the migrations do. Rows without a seq get one after all others.
async fn rebuild(tx: &mut SqliteConnection, create: &str, columns: &str) -> Result<(), StoreError> {
    let used = SequenceState::read(tx).await?.used;
    let copy =
        format!("INSERT INTO outbox_message ({columns}) SELECT {columns} FROM outbox_rebuilt");
    let sql = format!(
        "CREATE TABLE outbox_rebuilt AS SELECT {columns} FROM outbox_message; \
         DROP TABLE outbox_message; {create}; {copy} WHERE seq IS NOT NULL; {}; \
         {copy} WHERE seq IS NULL ORDER BY rowid; DROP TABLE outbox_rebuilt",
        set_sequence(used)
    );
    run(tx, sql).await
}

/// Returns the statement that creates the message table, its columns, and the view's statement.
async fn definition() -> sqlx::Result<(String, String, String)> {
    let mut model = SqliteConnection::connect("sqlite::memory:").await?;
    for script in outbox_migrations::sqlite() {
        sqlx::raw_sql(script.sql).execute(&mut model).await?;
    }
    sqlx::query_as(DEFINITION).fetch_one(&mut model).await
}

async fn run(tx: &mut SqliteConnection, sql: String) -> Result<(), StoreError> {
    let done = sqlx::raw_sql(AssertSqlSafe(sql)).execute(tx).await;
    done.map(drop).map_err(|e| failed(CONTEXT, e))
}
