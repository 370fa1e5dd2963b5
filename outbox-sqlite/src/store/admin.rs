//! The [`Admin`] port, which delegates to the modules of [`crate::admin`].

use async_trait::async_trait;
use outbox_core::census::Depth;
use outbox_core::{
    Admin, Adoption, AuditFilter, Counting, Decision, Destination, DiskUse, Edit, ExceptionFilter,
    ExceptionPage, Finding, FiringAlert, Inspect, Message, MessageDetail, Reading, Reconciled,
    RequestAction, Selection, Status, StoreError, Visitor,
};
use uuid::Uuid;

use super::migrate;
use crate::admin::{
    adopt, audit, declare, disk, doctor, edit, import, ledger, logs, messages, payload_limit,
    protect, request, status,
};
use crate::handle::SqliteStore;
use crate::read::{report, visit};

#[async_trait]
#[outbox_macros::outline]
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
        let reading = status::reading(&mut *self.read().await?, Depth::Records).await?;
        Ok(reading.status)
    }

    async fn reading(&self, counting: Counting) -> Result<Reading, StoreError> {
        status::reading(&mut *self.read().await?, Depth::All(counting)).await
    }

    async fn exceptions(&self, filter: &ExceptionFilter) -> Result<ExceptionPage, StoreError> {
        messages::exceptions(&mut *self.read().await?, filter).await
    }

    async fn message(&self, id: Uuid) -> Result<Option<MessageDetail>, StoreError> {
        messages::message(&mut *self.read().await?, id).await
    }

    async fn request(
        &self,
        destination: &str,
        action: RequestAction,
        selection: &Selection,
    ) -> Result<u64, StoreError> {
        request::submit(self, destination, action, selection, None).await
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
        logs::note_log(self, destination, log).await
    }

    async fn audit(&self, filter: &AuditFilter) -> Result<Vec<Decision>, StoreError> {
        audit::read(&mut *self.read().await?, filter).await
    }

    async fn note_reconciled(
        &self,
        destination: &str,
        found: &Reconciled,
    ) -> Result<(), StoreError> {
        ledger::note_run(self, destination, found).await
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
        import::import(self, source, from, to, messages).await
    }

    fn open_alerts(&self) -> Option<&dyn outbox_core::OpenAlerts> {
        Some(self)
    }

    async fn alerts(&self) -> Result<Vec<FiringAlert>, StoreError> {
        report::alerts(&mut *self.read().await?).await
    }

    async fn visitors(&self) -> Result<Vec<Visitor>, StoreError> {
        visit::visitors(&mut *self.read().await?).await
    }

    async fn disk_use(&self) -> Result<Option<DiskUse>, StoreError> {
        disk::measure(self).await.map(Some)
    }

    async fn payload_limit(&self) -> Result<usize, StoreError> {
        payload_limit::read(self).await
    }

    async fn set_payload_limit(&self, bytes: usize) -> Result<(), StoreError> {
        payload_limit::set(self, bytes).await
    }

    async fn set_protected(&self, wanted: bool) -> Result<bool, StoreError> {
        protect::set(self, wanted).await
    }

    fn timers(&self) -> Option<&dyn outbox_core::TimerAdmin> {
        Some(self)
    }

    fn dedup(&self) -> Option<&dyn outbox_core::DedupAdmin> {
        Some(self)
    }

    fn erasure(&self) -> Option<&dyn outbox_core::Erase> {
        Some(self)
    }

    fn inspect(&self) -> Option<&dyn Inspect> {
        Some(self)
    }

    async fn import_position(&self, source: &str) -> Result<u64, StoreError> {
        import::import_position(&mut *self.read().await?, source).await
    }
}
