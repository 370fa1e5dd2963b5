//! Erasure. The SQL function `erase` does the work (`migrations/schema/postgres/17_erase.sql`).

use std::collections::{BTreeSet, HashSet};

use async_trait::async_trait;
use outbox_core::{Erase, Erased, Erasure, StoreError, Subject, Subjects};
use outbox_migrations::in_schema;
use serde::Deserialize;
use sqlx::{AssertSqlSafe, PgConnection};
use uuid::Uuid;

use crate::enqueue::Outbox;
use crate::error::{OrStoreError, corrupt};
use crate::handle::PostgresStore;
use crate::schema::role::{NeedsRole, OPERATOR, RELAY};

const CONTEXT: &str = "erase";

const DEADLOCK: &str = "40P01";

const ERASE: &str = "select {schema}.erase($1::text::jsonb, $2)::text";

const RECORD_NAME: &str = "insert into {schema}.store_name (name) select $1 \
     where not exists (select from {schema}.store_name where name = $1) \
     on conflict (one) do update set name = excluded.name";

/// The result of the SQL function.
#[derive(Deserialize)]
struct Returned {
    #[serde(flatten)]
    erased: Erased,
    #[serde(default)]
    details: Details,
}

#[derive(Default, Deserialize)]
struct Details {
    store: Option<String>,
    other_stores: BTreeSet<String>,
    captured_tables: BTreeSet<String>,
    message_ids: Vec<Uuid>,
    /// As [`tag`] spells them.
    matched: HashSet<String>,
}

impl Outbox {
    /// Erases the data of `subjects` in the caller's transaction, which must be READ COMMITTED.
    /// The login needs the role `outbox_operator`.
    ///
    /// It scans the message table. Relays then wait until the transaction ends, so commit promptly.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if the subjects are [invalid](Subjects::validate).
    pub async fn erase(
        &self,
        tx: &mut PgConnection,
        subjects: &Subjects,
    ) -> Result<Erased, StoreError> {
        Ok(call(tx, &self.schema, subjects, false, false).await?.erased)
    }

    /// Returns what [`Outbox::erase`] would remove. It changes nothing.
    ///
    /// # Errors
    /// As [`Outbox::erase`].
    pub async fn preview_erase(
        &self,
        tx: &mut PgConnection,
        subjects: &Subjects,
    ) -> Result<Erased, StoreError> {
        Ok(call(tx, &self.schema, subjects, true, false).await?.erased)
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Erase for PostgresStore {
    async fn preview(&self, subjects: &Subjects) -> Result<Erased, StoreError> {
        Ok(as_operator(self, subjects, true, false).await?.erased)
    }

    async fn erase(&self, subjects: &Subjects) -> Result<Erased, StoreError> {
        Ok(as_operator(self, subjects, false, false).await?.erased)
    }

    async fn erase_in_detail(
        &self,
        subjects: &Subjects,
        dry_run: bool,
    ) -> Result<Erasure, StoreError> {
        let Returned { erased, details } = as_operator(self, subjects, dry_run, true).await?;
        let is_matched = |subject: &Subject| details.matched.contains(&tag(subject));
        let mut found = Erasure::default();
        (found.erased, found.matched) = (erased, subjects.each().filter(is_matched).collect());
        (found.store, found.other_stores) = (details.store, details.other_stores);
        (found.message_ids, found.captured_tables) = (details.message_ids, details.captured_tables);
        Ok(found)
    }

    async fn record_name(&self, name: &str) -> Result<(), StoreError> {
        const RECORD: &str = "record the store's name";
        let mut tx = self.admin_db().begin().await?;
        let query = sqlx::query(AssertSqlSafe(in_schema(RECORD_NAME, self.schema())));
        let recorded = query.persistent(false).bind(name).execute(&mut *tx).await;
        recorded.or_store(RECORD).needs_role(RELAY, self.pool())?;
        tx.commit().await.or_store(RECORD)
    }
}

/// Spells a subject as `erase_subjects` does.
fn tag(subject: &Subject) -> String {
    match subject {
        Subject::Key(key) => format!("k{key}"),
        Subject::Header(name, value) => format!("h{name} {value}"),
        Subject::Id(id) => format!("i{id}"),
        _ => String::new(),
    }
}

async fn as_operator(
    store: &PostgresStore,
    subjects: &Subjects,
    dry_run: bool,
    with_details: bool,
) -> Result<Returned, StoreError> {
    let mut tx = store.admin_db().begin().await?;
    let erased = call(&mut tx, store.schema(), subjects, dry_run, with_details).await;
    let erased = erased.needs_role(OPERATOR, store.pool())?;
    tx.commit().await.or_store(CONTEXT)?;
    Ok(erased)
}

async fn call(
    tx: &mut PgConnection,
    schema: &str,
    subjects: &Subjects,
    dry_run: bool,
    with_details: bool,
) -> Result<Returned, StoreError> {
    subjects.validate()?;
    let query = sqlx::query_scalar(AssertSqlSafe(in_schema(ERASE, schema))).persistent(false);
    let mut json = serde_json::json!(subjects);
    if with_details {
        json["details"] = true.into();
    }
    let query = query.bind(json.to_string());
    let counts: String = match query.bind(dry_run).fetch_one(tx).await {
        Err(sqlx::Error::Database(error)) if error.code().as_deref() == Some(DEADLOCK) => {
            return Err(StoreError::Refused {
                problem: "the erasure deadlocked with another transaction".to_owned(),
                cure: "repeat it".to_owned(),
            });
        }
        counts => counts.or_store(CONTEXT)?,
    };
    serde_json::from_str(&counts).map_err(|error| corrupt(CONTEXT, error.to_string()))
}
