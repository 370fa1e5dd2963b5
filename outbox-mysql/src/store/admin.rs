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
    adopt, audit, declare, disk, doctor, edit, import, landmarks, ledger, logs, messages,
    payload_limit, protect, request, status,
};
use crate::handle::MySqlStore;
use crate::read::{report, visit};

#[async_trait]
#[outbox_macros::outline]
impl Admin for MySqlStore {
    async fn migrate(&self) -> Result<u32, StoreError> {
        migrate::run(self).await
    }

    async fn declare(&self, destinations: &[Destination]) -> Result<(), StoreError> {
        declare::declare(self, destinations).await
    }

    async fn declared(&self) -> Result<Vec<Destination>, StoreError> {
        let declared = declare::declared(&mut self.db("read the destinations").await?).await?;
        Ok(declared
            .into_iter()
            .map(|(destination, _)| destination)
            .collect())
    }

    async fn status(&self) -> Result<Status, StoreError> {
        let mut db = self.read("read the status").await?;
        Ok(status::reading(&mut db, Depth::Records).await?.status)
    }

    async fn reading(&self, counting: Counting) -> Result<Reading, StoreError> {
        let mut db = self.read("read the status").await?;
        status::reading(&mut db, Depth::All(counting)).await
    }

    async fn exceptions(&self, filter: &ExceptionFilter) -> Result<ExceptionPage, StoreError> {
        messages::exceptions(&mut self.db("list delivery records").await?, filter).await
    }

    async fn message(&self, id: Uuid) -> Result<Option<MessageDetail>, StoreError> {
        messages::message(&mut self.read("read a message").await?, id).await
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
        audit::read(&mut self.db("read the audit log").await?, filter).await
    }

    async fn note_reconciled(
        &self,
        destination: &str,
        found: &Reconciled,
    ) -> Result<(), StoreError> {
        ledger::note_reconciled(self, destination, found).await
    }

    async fn doctor(&self) -> Result<Vec<Finding>, StoreError> {
        doctor::examine(self).await
    }

    async fn blockers(&self) -> Vec<outbox_core::Blocker> {
        crate::connect::blockers::read(self.pool()).await
    }

    async fn landmarks(&self) -> Result<Vec<(String, String)>, StoreError> {
        landmarks::read(self).await
    }

    async fn save_landmark(&self, consumer: &str, state: &str) -> Result<(), StoreError> {
        landmarks::save(self, consumer, state).await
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

    async fn import_position(&self, source: &str) -> Result<u64, StoreError> {
        import::position(&mut self.db("read the import's position").await?, source).await
    }

    fn fleet(&self) -> Option<&dyn outbox_core::fleet::Fleet> {
        Some(self)
    }

    fn open_alerts(&self) -> Option<&dyn outbox_core::OpenAlerts> {
        Some(self)
    }

    async fn alerts(&self) -> Result<Vec<FiringAlert>, StoreError> {
        report::alerts(&mut self.db("read the alerts").await?).await
    }

    async fn visitors(&self) -> Result<Vec<Visitor>, StoreError> {
        visit::visitors(&mut self.db("read the visits").await?).await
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
}
