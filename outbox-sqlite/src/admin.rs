//! The operator's side: each call is one short transaction.

mod adopt;
mod audit;
mod declare;
pub(crate) mod edit;
mod ledger;
pub(crate) mod migrate;
pub(crate) mod operate;
pub(crate) mod request;
pub(crate) mod status;

use async_trait::async_trait;
use outbox_core::{
    Admin, Adoption, AuditFilter, Decision, Destination, Edit, ExceptionFilter, ExceptionPage,
    Finding, Message, MessageDetail, Reconciled, RequestAction, Selection, Status, StoreError,
    store_rules,
};
use sqlx::SqliteConnection;
use uuid::Uuid;

use crate::error::failed;
use crate::row::get;
use crate::store::{SqliteStore, commit};
use crate::{doctor, enqueue, report};

#[async_trait]
impl Admin for SqliteStore {
    async fn migrate(&self) -> Result<u32, StoreError> {
        migrate::run(self).await
    }

    async fn declare(&self, destinations: &[Destination]) -> Result<(), StoreError> {
        declare::declare(self, destinations).await
    }

    async fn declared(&self) -> Result<Vec<Destination>, StoreError> {
        declare::declared(&mut *self.read().await?).await
    }

    async fn status(&self) -> Result<Status, StoreError> {
        status::status(&mut *self.read().await?).await
    }

    async fn exceptions(&self, filter: &ExceptionFilter) -> Result<ExceptionPage, StoreError> {
        status::exceptions(&mut *self.read().await?, filter).await
    }

    async fn message(&self, id: Uuid) -> Result<Option<MessageDetail>, StoreError> {
        status::message(&mut *self.read().await?, id).await
    }

    async fn request(
        &self,
        destination: &str,
        action: RequestAction,
        selection: &Selection,
    ) -> Result<u64, StoreError> {
        request::leave(self, destination, action, selection, None).await
    }

    async fn edit(&self, destination: &str, edits: &[Edit]) -> Result<u64, StoreError> {
        edit::edit(self, destination, edits).await
    }

    async fn adoption(&self) -> Result<Adoption, StoreError> {
        adopt::adoption(self).await
    }

    async fn adopt(&self) -> Result<Vec<String>, StoreError> {
        adopt::adopt(self).await
    }

    async fn note_log(&self, destination: &str, log: Uuid) -> Result<(), StoreError> {
        report::note_log(self, destination, log).await
    }

    async fn audit(&self, filter: &AuditFilter) -> Result<Vec<Decision>, StoreError> {
        audit::read(&mut *self.read().await?, filter).await
    }

    async fn note_reconciled(
        &self,
        destination: &str,
        found: &Reconciled,
    ) -> Result<(), StoreError> {
        report::note_reconciled(self, destination, found).await
    }

    async fn doctor(&self) -> Result<Vec<Finding>, StoreError> {
        doctor::examine(self).await
    }

    async fn import(
        &self,
        source: &str,
        from: u64,
        to: u64,
        messages: &[Message],
    ) -> Result<(), StoreError> {
        for message in messages {
            message.validate()?;
        }
        let mut tx = self.write().await?;
        let found = import_position(&mut tx, source).await?;
        if found != from {
            return Err(store_rules::import_conflict(source, from, found));
        }
        enqueue::insert(&mut tx, messages).await?;
        move_import(&mut tx, source, to).await?;
        commit(tx).await
    }

    async fn import_position(&self, source: &str) -> Result<u64, StoreError> {
        import_position(&mut *self.read().await?, source).await
    }
}

async fn import_position(tx: &mut SqliteConnection, source: &str) -> Result<u64, StoreError> {
    const POSITION: &str = "SELECT position FROM outbox_import WHERE source = ?";
    let row = sqlx::query(POSITION)
        .bind(source.to_owned())
        .fetch_optional(tx)
        .await;
    let row = row.map_err(|e| failed("read the import's position", e))?;
    row.map_or(Ok(0), |row| get(&row, 0))
}

async fn move_import(tx: &mut SqliteConnection, source: &str, to: u64) -> Result<(), StoreError> {
    const MOVE: &str = "INSERT INTO outbox_import (source, position) VALUES (?, ?) \
         ON CONFLICT (source) DO UPDATE SET position = excluded.position";
    let to = store_rules::import_position(to)?;
    let moved = sqlx::query(MOVE)
        .bind(source.to_owned())
        .bind(to)
        .execute(tx)
        .await;
    moved
        .map(drop)
        .map_err(|e| failed("move the import's position", e))
}
