//! Operators' changes to destinations, resends and unrouted messages.
//!
//! Each change to more than one table is a SQL function (`migrations/postgres/0010_retention.sql`).
//! The operator's role may execute these, but has no privilege on the tables that they change.

use std::collections::BTreeSet;

use async_trait::async_trait;
use outbox_core::store_rules::{check_not_led, check_rename};
use outbox_core::{Operate, Removal, RequestAction, Selection, Seq, Served, StoreError};
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use sqlx::{PgConnection, Postgres, Row};

use super::declare::renamed_to;
use super::request::{self, require_destination};
use crate::error::OrStoreError;
use crate::handle::PostgresStore;
use crate::schema::admin_db::AdminDb;
use crate::schema::role::{NeedsRole, OPERATOR, READER};
use crate::sql::{
    ADMIN_CANCEL, ADMIN_PAUSE, ADMIN_REMOVAL, ADMIN_REMOVE, ADMIN_RENAME, ADMIN_RESENDS,
    ADMIN_SERVED, ADMIN_TAKE_BACK, ADMIN_UNROUTED_FORGET, ADMIN_UNROUTED_RESEND,
};

const CONTEXT: &str = "update a destination";

#[async_trait]
#[outbox_macros::outline]
impl Operate for PostgresStore {
    async fn destinations(&self) -> Result<Vec<Served>, StoreError> {
        let db = self.admin_db();
        let mut tx = db.begin().await?;
        served(&db, &mut tx).await.needs_role(READER, db.pool)
    }

    async fn pause(&self, destination: &str, paused: bool) -> Result<(), StoreError> {
        let db = self.admin_db();
        let pause = db.query(ADMIN_PAUSE).bind(destination.to_owned());
        decide(&db, destination, pause.bind(paused)).await?;
        Ok(())
    }

    async fn removal(&self, destination: &str) -> Result<Removal, StoreError> {
        let db = self.admin_db();
        let removal = db.query(ADMIN_REMOVAL).bind(destination.to_owned());
        let row = decide(&db, destination, removal).await?;
        let count = |at| row.try_get::<i64, _>(at).map(i64::unsigned_abs);
        Ok(Removal {
            pending: count(0).or_store(CONTEXT)?,
            waiting: count(1).or_store(CONTEXT)?,
            dead: count(2).or_store(CONTEXT)?,
        })
    }

    async fn remove(&self, destination: &str) -> Result<(), StoreError> {
        let db = self.admin_db();
        let remove = db.query(ADMIN_REMOVE).bind(destination.to_owned());
        not_led(&decide(&db, destination, remove).await?, destination)
    }

    async fn rename(&self, old: &str, new: &str) -> Result<(), StoreError> {
        let db = self.admin_db();
        let mut tx = db.begin().await?;
        let existing = request::names(&db, &mut tx).await?;
        let renamed_to = renamed_to(&db, &mut tx, new).await?;
        check_rename(old, new, &existing, renamed_to.as_deref())?;
        drop(tx);
        let rename = db.query(ADMIN_RENAME).bind(old.to_owned());
        let rename = rename.bind(new.to_owned());
        not_led(&decide(&db, old, rename).await?, old)
    }

    async fn count(&self, destination: &str, selection: &Selection) -> Result<u64, StoreError> {
        let count = request::count(&self.admin_db(), destination, selection).await;
        count.needs_role(READER, self.pool())
    }

    async fn resend(
        &self,
        destination: &str,
        selection: &Selection,
        rate: Option<u32>,
    ) -> Result<u64, StoreError> {
        let action = RequestAction::Resend;
        let asked = request::request(&self.admin_db(), destination, action, selection, rate).await;
        asked.needs_role(OPERATOR, self.pool())
    }

    async fn retry(
        &self,
        destination: &str,
        seqs: &[Seq],
        rate: Option<u32>,
    ) -> Result<(), StoreError> {
        let asked = request::retry(&self.admin_db(), destination, seqs, rate).await;
        asked.needs_role(OPERATOR, self.pool())
    }

    async fn resends(&self, destination: &str) -> Result<u64, StoreError> {
        let db = self.admin_db();
        let mut tx = db.begin().await?;
        require_destination(&db, &mut tx, destination).await?;
        let resends = db.query(ADMIN_RESENDS).bind(destination);
        let row = resends.fetch_one(&mut *tx).await.or_store(CONTEXT);
        count(&row.needs_role(READER, db.pool)?)
    }

    async fn cancel_resends(&self, destination: &str) -> Result<u64, StoreError> {
        let db = self.admin_db();
        let cancel = db.query(ADMIN_CANCEL).bind(destination.to_owned());
        count(&decide(&db, destination, cancel).await?)
    }

    async fn take_back(&self, destination: &str, seqs: &[Seq]) -> Result<u64, StoreError> {
        let db = self.admin_db();
        let back = db.query(ADMIN_TAKE_BACK).bind(destination.to_owned());
        count(&decide(&db, destination, back.bind(seqs.to_vec())).await?)
    }

    async fn resend_unrouted(
        &self,
        topic: &str,
        destinations: &[String],
    ) -> Result<u64, StoreError> {
        let db = self.admin_db();
        let mut tx = db.begin().await?;
        for destination in destinations {
            require_destination(&db, &mut tx, destination).await?;
        }
        // The SQL function writes a request for each entry, also for a repeated one.
        let destinations = Vec::from_iter(BTreeSet::from_iter(destinations.iter().cloned()));
        let resend = db.query(ADMIN_UNROUTED_RESEND).bind(topic);
        let row = resend.bind(destinations).fetch_one(&mut *tx).await;
        let count = count(&denied(&db, row)?)?;
        tx.commit().await.or_store(CONTEXT)?;
        Ok(count)
    }

    async fn forget_unrouted(&self, topic: &str) -> Result<u64, StoreError> {
        let db = self.admin_db();
        let mut tx = db.begin().await?;
        let forget = db.query(ADMIN_UNROUTED_FORGET).bind(topic);
        let row = denied(&db, forget.fetch_one(&mut *tx).await)?;
        tx.commit().await.or_store(CONTEXT)?;
        count(&row)
    }
}

/// Runs one statement about a destination that exists.
async fn decide(
    db: &AdminDb<'_>,
    destination: &str,
    statement: Query<'static, Postgres, PgArguments>,
) -> Result<PgRow, StoreError> {
    let mut tx = db.begin().await?;
    require_destination(db, &mut tx, destination).await?;
    let row = denied(db, statement.fetch_one(&mut *tx).await)?;
    tx.commit().await.or_store(CONTEXT)?;
    Ok(row)
}

/// Converts the result of an operator's function. A privilege error names the operator's role.
fn denied(db: &AdminDb<'_>, result: sqlx::Result<PgRow>) -> Result<PgRow, StoreError> {
    result.or_store(CONTEXT).needs_role(OPERATOR, db.pool)
}

/// Fails if a live relay leads the destination. The function has changed nothing then.
fn not_led(row: &PgRow, destination: &str) -> Result<(), StoreError> {
    check_not_led(destination, row.try_get(0).or_store(CONTEXT)?)
}

fn count(row: &PgRow) -> Result<u64, StoreError> {
    let count: Option<i64> = row.try_get(0).or_store(CONTEXT)?;
    Ok(count.unwrap_or(0).unsigned_abs())
}

/// Returns each destination with the relay that leads it.
pub(crate) async fn served(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
) -> Result<Vec<Served>, StoreError> {
    let rows = db.query(ADMIN_SERVED).fetch_all(tx).await;
    let rows = rows.or_store(CONTEXT)?;
    let each = rows.iter().map(|row| {
        let led_by: Option<String> = row.try_get(3)?;
        let idle: f64 = row.try_get(4)?;
        Ok(Served {
            name: row.try_get(0)?,
            patterns: row.try_get(1)?,
            paused: row.try_get(2)?,
            idle_seconds: led_by.is_none().then_some(idle.max(0.0)),
            led_by,
        })
    });
    each.collect::<sqlx::Result<_>>().or_store(CONTEXT)
}
