//! What must hold before a relay reads the message table. A relay checks it when it starts, and
//! whenever a session opens. A session ends when the sequence is altered or the table is replaced.

use outbox_core::StoreError;
use sqlx::{PgConnection, Row};

use crate::error::OrStoreError;
use crate::sql::{CHECK, LINKED, Statements};

const CONTEXT: &str = "check the store";

pub(crate) const UNLINKED: &str = "a table of the outbox was replaced or dropped, and the message \
     sequence or a view does not belong to the table that has its name now";

pub(crate) const RELINK: &str = "run `outbox adopt` as the owner of the tables. Keep the former \
     table until then, because writers may still add messages to it";

/// Rejects a store in which a relay could skip messages.
pub(crate) async fn check(
    connection: &mut PgConnection,
    statements: &Statements,
    schema: &str,
) -> Result<(), StoreError> {
    if !is_linked(connection, statements).await? {
        return Err(StoreError::Refused {
            problem: UNLINKED.to_owned(),
            cure: RELINK.to_owned(),
        });
    }
    let row = statements.query(CHECK).fetch_one(connection).await;
    let row = row.or_store(CONTEXT)?;
    let facts = Facts {
        in_recovery: row.get(0),
        row_security: row.get(1),
        half_detached: row.get(2),
        increment: row.get(3),
        cache: row.get(4),
        cycles: row.get(5),
        server_version: row.get(6),
    };
    facts.judge(schema)
}

/// Returns whether the sequence and the views belong to the tables that have the outbox's names.
pub(crate) async fn is_linked(
    connection: &mut PgConnection,
    statements: &Statements,
) -> Result<bool, StoreError> {
    let row = statements.query(LINKED).fetch_one(connection).await;
    row.and_then(|row| row.try_get(0)).or_store(CONTEXT)
}

/// The result of `check.sql`.
struct Facts {
    in_recovery: bool,
    row_security: bool,
    half_detached: Option<String>,
    increment: i64,
    cache: i64,
    cycles: bool,
    server_version: i32,
}

impl Facts {
    fn judge(self, schema: &str) -> Result<(), StoreError> {
        let refuse = |problem: String, cure: String| Err(StoreError::Refused { problem, cure });
        if self.server_version < 150_000 {
            return refuse(
                format!("PostgreSQL {} is too old", self.server_version / 10_000),
                "use PostgreSQL 15 or later".to_owned(),
            );
        }
        if self.in_recovery {
            return refuse(
                "the server is in recovery (a standby)".to_owned(),
                "connect to the primary, or promote this server".to_owned(),
            );
        }
        if self.row_security {
            return refuse(
                "row-level security hides rows from this login, so messages would be lost"
                    .to_owned(),
                "run `alter role … bypassrls`, or remove the policies from the outbox's tables"
                    .to_owned(),
            );
        }
        if let Some(partition) = self.half_detached {
            return refuse(
                format!("partition {partition} is half detached: its rows are invisible"),
                format!("alter table {schema}.message detach partition {partition} finalize"),
            );
        }
        if self.increment != 1 || self.cache != 1 || self.cycles {
            return refuse(
                format!(
                    "sequence {schema}.message_seq has increment {}, cache {}, cycle {}",
                    self.increment, self.cache, self.cycles
                ),
                format!("alter sequence {schema}.message_seq increment by 1 cache 1 no cycle"),
            );
        }
        Ok(())
    }
}
