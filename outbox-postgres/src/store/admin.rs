//! Implements the operator's port by delegating to `admin`.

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
    adopt, audit, declare, disk, doctor, edit, import, landmarks, ledger, logs, messages, protect,
    request, status,
};
use crate::enqueue::payload_limit;
use crate::handle::PostgresStore;
use crate::schema::role::{DECLARER, NeedsRole, OPERATOR, READER, RELAY};

#[async_trait]
#[outbox_macros::outline]
impl Admin for PostgresStore {
    async fn migrate(&self) -> Result<u32, StoreError> {
        migrate::migrate(&self.admin_db(), None).await
    }

    async fn declare(&self, destinations: &[Destination]) -> Result<(), StoreError> {
        declare::declare(&self.admin_db(), destinations)
            .await
            .needs_role(DECLARER, self.pool())
    }

    async fn declared(&self) -> Result<Vec<Destination>, StoreError> {
        declare::declared(&self.admin_db())
            .await
            .needs_role(READER, self.pool())
    }

    async fn status(&self) -> Result<Status, StoreError> {
        let reading = status::reading(&self.admin_db(), Depth::Records).await;
        reading.map(|r| r.status).needs_role(READER, self.pool())
    }

    async fn reading(&self, counting: Counting) -> Result<Reading, StoreError> {
        let reading = status::reading(&self.admin_db(), Depth::All(counting)).await;
        reading.needs_role(READER, self.pool())
    }

    async fn exceptions(&self, filter: &ExceptionFilter) -> Result<ExceptionPage, StoreError> {
        messages::exceptions(&self.admin_db(), filter)
            .await
            .needs_role(READER, self.pool())
    }

    async fn message(&self, id: Uuid) -> Result<Option<MessageDetail>, StoreError> {
        messages::message(&self.admin_db(), id)
            .await
            .needs_role(READER, self.pool())
    }

    async fn request(
        &self,
        destination: &str,
        action: RequestAction,
        selection: &Selection,
    ) -> Result<u64, StoreError> {
        request::request(&self.admin_db(), destination, action, selection, None)
            .await
            .needs_role(OPERATOR, self.pool())
    }

    async fn edit(&self, destination: &str, edits: &[Edit]) -> Result<u64, StoreError> {
        edit::edit(&self.admin_db(), destination, edits)
            .await
            .needs_role(OPERATOR, self.pool())
    }

    async fn adoption(&self) -> Result<Adoption, StoreError> {
        adopt::adoption(&self.admin_db())
            .await
            .needs_role(READER, self.pool())
    }

    async fn adopt(&self) -> Result<Vec<String>, StoreError> {
        adopt::adopt(&self.admin_db())
            .await
            .needs_role(OPERATOR, self.pool())
    }

    async fn note_log(&self, destination: &str, log: Uuid) -> Result<(), StoreError> {
        logs::note(&self.admin_db(), destination, log)
            .await
            .needs_role(RELAY, self.pool())
    }

    async fn audit(&self, filter: &AuditFilter) -> Result<Vec<Decision>, StoreError> {
        audit::audit(&self.admin_db(), filter)
            .await
            .needs_role(READER, self.pool())
    }

    async fn note_reconciled(
        &self,
        destination: &str,
        found: &Reconciled,
    ) -> Result<(), StoreError> {
        ledger::note_run(&self.admin_db(), destination, found)
            .await
            .needs_role(RELAY, self.pool())
    }

    async fn doctor(&self) -> Result<Vec<Finding>, StoreError> {
        doctor::doctor(&self.admin_db())
            .await
            .needs_role(READER, self.pool())
    }

    async fn blockers(&self) -> Vec<outbox_core::Blocker> {
        self.pool().blockers(self.schema()).await
    }

    async fn landmarks(&self) -> Result<Vec<(String, String)>, StoreError> {
        landmarks::read(&self.admin_db()).await
    }

    async fn save_landmark(&self, consumer: &str, state: &str) -> Result<(), StoreError> {
        landmarks::save(&self.admin_db(), consumer, state).await
    }

    async fn import(
        &self,
        source: &str,
        from: u64,
        to: u64,
        messages: &[Message],
    ) -> Result<(), StoreError> {
        import::import(&self.admin_db(), source, from, to, messages)
            .await
            .needs_role(OPERATOR, self.pool())
    }

    fn fleet(&self) -> Option<&dyn outbox_core::fleet::Fleet> {
        Some(self)
    }

    fn open_alerts(&self) -> Option<&dyn outbox_core::OpenAlerts> {
        Some(self)
    }

    async fn alerts(&self) -> Result<Vec<FiringAlert>, StoreError> {
        status::alerts(&self.admin_db())
            .await
            .needs_role(READER, self.pool())
    }

    async fn visitors(&self) -> Result<Vec<Visitor>, StoreError> {
        let visitors = crate::read::visit::records::visitors(&self.admin_db()).await;
        visitors.needs_role(READER, self.pool())
    }

    async fn disk_use(&self) -> Result<Option<DiskUse>, StoreError> {
        let measured = disk::measure(&self.admin_db()).await;
        measured.map(Some).needs_role(READER, self.pool())
    }

    async fn payload_limit(&self) -> Result<usize, StoreError> {
        payload_limit::read(self).await
    }

    async fn set_payload_limit(&self, bytes: usize) -> Result<(), StoreError> {
        payload_limit::set(self, bytes).await
    }

    async fn set_protected(&self, wanted: bool) -> Result<bool, StoreError> {
        let changed = protect::set(&self.admin_db(), wanted).await;
        changed.needs_role(OPERATOR, self.pool())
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
        import::import_position(&self.admin_db(), source)
            .await
            .needs_role(OPERATOR, self.pool())
    }
}
