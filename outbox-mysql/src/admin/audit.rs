//! An operator's transaction, and its audit records.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut, RangeInclusive};
use std::sync::Arc;

use outbox_core::{AuditFilter, Decision, StoreError};

use crate::connect::pool::Db;
use crate::error::{failed, is_denied, missing_row};
use crate::handle::MySqlStore;
use crate::sql::row::get;
use crate::sql::sql;

/// A transaction that holds the operators' lock. The lock serializes such transactions and
/// retention, so the destinations and the requests do not change under it. Settles do not wait for
/// it.
pub(super) struct AuditedTransaction {
    db: Db,
    actor: Option<Arc<str>>,
    detail: Option<Arc<str>>,
}

impl AuditedTransaction {
    pub(super) async fn begin(
        store: &MySqlStore,
        context: &'static str,
    ) -> Result<Self, StoreError> {
        let mut db = store.db(context).await?;
        db.begin().await?;
        let lock = sql!("select name from outbox_lock where name = 'operator' for update");
        db.optional::<String>(lock)
            .await?
            .ok_or_else(|| missing_row("outbox_lock"))?;
        let (actor, detail) = (store.actor.clone(), store.audit_detail.clone());
        Ok(Self { db, actor, detail })
    }

    /// Writes an audit record.
    pub(super) async fn note(
        &mut self,
        action: &str,
        subject: &str,
        messages: u64,
    ) -> Result<(), StoreError> {
        if self.detail.is_some() {
            let call = sql!(
                "call outbox_note_repair({action}, {subject}, {messages}, {actor}, {detail})",
                action,
                subject,
                messages,
                actor = self.actor,
                detail = self.detail
            );
            match self.db.try_fetch(call).await {
                Ok(_) => return Ok(()),
                // Roles from before this procedure can still repair messages.
                Err(error) if is_denied(&error) => tracing::warn!(
                    "the audit record lacks its cause and patch: {error}. Hint: run `outbox \
                     doctor` to check the roles' privileges"
                ),
                Err(error) => return Err(failed("write an audit record", error)),
            }
        }
        let call = sql!(
            "call outbox_note_decision({action}, {subject}, {messages}, {actor})",
            action,
            subject,
            messages,
            actor = self.actor
        );
        self.db.run(call).await.map(drop)
    }

    /// Writes an audit record if the action affected any message.
    pub(super) async fn note_any(
        &mut self,
        action: &str,
        subject: &str,
        messages: u64,
    ) -> Result<(), StoreError> {
        match messages {
            0 => Ok(()),
            _ => self.note(action, subject, messages).await,
        }
    }

    pub(super) async fn note_pause(
        &mut self,
        destination: &str,
        paused: bool,
    ) -> Result<(), StoreError> {
        self.note(if paused { "pause" } else { "resume" }, destination, 0)
            .await
    }
}

impl Deref for AuditedTransaction {
    type Target = Db;

    fn deref(&self) -> &Db {
        &self.db
    }
}

impl DerefMut for AuditedTransaction {
    fn deref_mut(&mut self) -> &mut Db {
        &mut self.db
    }
}

/// Returns the newest decisions that match.
pub(crate) async fn read(db: &mut Db, filter: &AuditFilter) -> Result<Vec<Decision>, StoreError> {
    let query = sql!(
        "select id, decided_at, login, action, subject, messages from outbox_audit \
          where decided_at >= {since} and id < {before} order by id desc limit {limit}",
        since = filter.since.unwrap_or_default(),
        before = filter.before.unwrap_or(i64::MAX),
        limit = filter.limit
    );
    db.map(query, |row| {
        let login: String = get(row, 2)?;
        let (user, host) = login.rsplit_once('@').unwrap_or((&login, "localhost"));
        Ok(Decision {
            id: get(row, 0)?,
            at: get(row, 1)?,
            login: Some(user.to_owned()),
            address: (host != "localhost").then(|| host.to_owned()),
            action: get(row, 3)?,
            subject: get(row, 4)?,
            messages: get(row, 5)?,
        })
    })
    .await
}

/// Returns the details of the records in `ids`. Roles from before that table see none.
pub(super) async fn details(
    db: &mut Db,
    ids: RangeInclusive<i64>,
) -> Result<BTreeMap<i64, String>, StoreError> {
    let query = sql!(
        "select id, detail from outbox_audit join outbox_audit_detail using (id, decided_at) \
          where id between {from} and {to}",
        from = ids.start(),
        to = ids.end()
    );
    let rows = match db.try_fetch(query).await {
        Ok(rows) => rows,
        Err(error) if is_denied(&error) => Vec::new(),
        Err(error) => return Err(failed("read the audit log", error)),
    };
    let details = rows.iter().map(|row| Ok((get(row, 0)?, get(row, 1)?)));
    details.collect()
}
