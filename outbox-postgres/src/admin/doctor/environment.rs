//! The database around the outbox: logical replication and the encoding.

use outbox_core::{Finding, Severity, StoreError};
use sqlx::{PgConnection, Row};

use super::{bad, ok};
use crate::error::OrStoreError;
use crate::schema::admin_db::AdminDb;
use crate::sql::{DOCTOR_ENCODING, DOCTOR_REPLICATION};

const CONTEXT: &str = "examine the database";

pub(super) async fn environment(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
) -> Result<[Finding; 4], StoreError> {
    let row = db.query(DOCTOR_REPLICATION).fetch_one(&mut *tx).await;
    let row = row.or_store(CONTEXT)?;
    let names = |at: usize| row.try_get::<Vec<String>, _>(at).or_store(CONTEXT);
    let name = db.query(DOCTOR_ENCODING).fetch_one(tx).await;
    let name: String = name.and_then(|row| row.try_get(0)).or_store(CONTEXT)?;
    Ok([
        replica_identity(&names(0)?),
        publications(db, &names(1)?),
        subscriptions(&names(2)?),
        encoding(&name),
    ])
}

/// Returns one SQL statement for each name.
fn for_each(names: &[String], statement: impl Fn(&String) -> String) -> String {
    names.iter().map(statement).collect::<Vec<_>>().join("; ")
}

fn replica_identity(tables: &[String]) -> Finding {
    let check = "replica_identity";
    if tables.is_empty() {
        return ok(check, "every published table has a replica identity");
    }
    let text = format!(
        "updates and deletes fail on published tables without a replica identity: {}",
        tables.join(", ")
    );
    let cure = for_each(tables, |t| format!("alter table {t} replica identity full"));
    bad(Severity::Error, check, text, cure)
}

fn publications(db: &AdminDb<'_>, names: &[String]) -> Finding {
    let check = "publications";
    if names.is_empty() {
        return ok(check, "no publication is affected by new partitions");
    }
    let text = format!(
        "publication {} publishes each partition of the message table under its own name. Relays \
         create partitions, and a PostgreSQL subscriber that lacks one stops replicating all \
         tables. Change data capture tools such as Debezium are not affected",
        names.join(", ")
    );
    let alter = for_each(names, |name| {
        format!("alter publication {name} set (publish_via_partition_root = true)")
    });
    let cure = format!(
        "if a PostgreSQL server subscribes to it, run `{alter}`. Then, on each existing subscriber, \
         run `set outbox.discard_unsent = on; truncate {}.message` (and truncate the other \
         published partitioned tables) and \
         `alter subscription NAME refresh publication`, which copies them again",
        db.quoted()
    );
    bad(Severity::Warning, check, text, cure)
}

fn subscriptions(names: &[String]) -> Finding {
    let check = "subscriptions";
    if names.is_empty() {
        return ok(check, "no subscription writes to the outbox");
    }
    let text = format!(
        "subscription {} writes to the outbox. Rows that a relay or a writer adds here can conflict \
         with replicated rows and stop it",
        names.join(", ")
    );
    let disable = for_each(names, |name| format!("alter subscription {name} disable"));
    let cure = format!(
        "keep relays and writers on the publisher. To switch to this database, run `{disable}` and \
         then `outbox adopt`"
    );
    bad(Severity::Warning, check, text, cure)
}

fn encoding(name: &str) -> Finding {
    let text = match name {
        "UTF8" => return ok("encoding", "the database's encoding is UTF8"),
        "SQL_ASCII" => {
            "the database's encoding is SQL_ASCII: it accepts keys and headers that are \
                        not valid UTF-8, and such messages are dead-lettered"
                .to_owned()
        }
        _ => format!(
            "the database's encoding is {name}: enqueue fails for keys, headers and jsonb payloads \
             with characters that it lacks, and stored error texts show them as \\u{{…}}"
        ),
    };
    let cure = "use only text that the encoding supports, and enqueue other payloads with \
                enqueue_bytes; or move to a database that was created with `encoding 'UTF8'`";
    bad(Severity::Warning, "encoding", text, cure)
}
