//! The operator's port of the store in memory. It declares destinations, and nothing else.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::fleet::{Amendment, Fleet, RelayConfig};
use outbox_core::store_rules::Declaration;
use outbox_core::{
    Admin, Adoption, AuditFilter, CommitLedger, Committed, Decision, Destination, Edit,
    ExceptionFilter, ExceptionPage, Extent, Finding, Message, MessageDetail, Operate, Reconciled,
    Removal, RequestAction, Selection, Seq, Served, Status, StoreError,
};
use uuid::Uuid;

use super::run::Rules;
use crate::memory::MemoryStore;

pub struct MemoryAdmin {
    pub store: MemoryStore,
    pub rules: Rules,
    pub state: Mutex<State>,
}

#[derive(Default)]
pub struct State {
    /// The JSON of each declaration.
    pub declarations: BTreeMap<String, String>,
    pub configs: BTreeMap<String, RelayConfig>,
}

impl MemoryAdmin {
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("never poisoned")
    }

    /// Stores a declaration. As in the real stores, a topic begins and ends at the last seq.
    pub fn write(&self, wanted: &Destination, amendment: Option<&Amendment>) {
        let (name, mut state) = (&wanted.name, self.state());
        let stored = state.declarations.get(name).map(String::as_str);
        if stored.is_none() {
            self.store.declare(wanted.clone());
        }
        let mut tables = self.store.tables();
        let last_seq = tables.log.len() as Seq;
        let rows = tables.destinations.get_mut(name).expect("declared");
        let routed: Vec<_> = rows.config.patterns.iter().map(|p| p.to_string()).collect();
        let plan = Declaration::update(wanted, &rows.config, false, &routed);
        if plan.is_none() && amendment.is_none() && stored.is_some() {
            return;
        }
        let plan = plan.unwrap_or_else(|| Declaration::keep(&rows.config, false));
        for (pattern, seqs) in &mut rows.routes.0 {
            if plan.close.contains(&pattern.to_string()) {
                *seqs = *seqs.start()..=last_seq.min(*seqs.end());
            }
        }
        let opened = plan.open.iter();
        (rows.routes.0).extend(opened.map(|p| (p.clone(), last_seq + 1..=Seq::MAX)));
        let json = plan.json(stored, amendment, (rows.cursor, last_seq));
        (state.declarations).insert(name.clone(), json.expect("valid").to_string());
        rows.config = plan.config;
        rows.control_version += 1;
    }
}

/// Implements a port. The methods in the list fail.
macro_rules! port {
    ($port:ident { $($given:tt)* } $($name:ident($($argument:ty),*) -> $result:ty;)*) => {
        #[async_trait]
        impl $port for MemoryAdmin {
            $($given)*
            $(async fn $name(&self $(, _: $argument)*) -> Result<$result, StoreError> {
                Err(StoreError::Refused {
                    problem: format!("the store in memory has no `{}`", stringify!($name)),
                    cure: "implement it".to_owned(),
                })
            })*
        }
    };
}

port! {
    Admin {
        async fn declare(&self, destinations: &[Destination]) -> Result<(), StoreError> {
            destinations.iter().for_each(|wanted| self.write(wanted, None));
            Ok(())
        }

        async fn declared(&self) -> Result<Vec<Destination>, StoreError> {
            let tables = self.store.tables();
            Ok(tables.destinations.values().map(|rows| rows.config.clone()).collect())
        }

        async fn status(&self) -> Result<Status, StoreError> {
            Ok(Status::default())
        }

        async fn doctor(&self) -> Result<Vec<Finding>, StoreError> {
            Ok(Vec::new())
        }

        async fn note_log(&self, _: &str, _: Uuid) -> Result<(), StoreError> {
            Ok(())
        }

        async fn note_reconciled(&self, _: &str, _: &Reconciled) -> Result<(), StoreError> {
            Ok(())
        }

        fn fleet(&self) -> Option<&dyn Fleet> {
            (self.rules == Rules::Fleet).then_some(self)
        }
    }
    migrate() -> u32;
    exceptions(&ExceptionFilter) -> ExceptionPage;
    message(Uuid) -> Option<MessageDetail>;
    request(&str, RequestAction, &Selection) -> u64;
    edit(&str, &[Edit]) -> u64;
    adoption() -> Adoption;
    adopt() -> Vec<String>;
    audit(&AuditFilter) -> Vec<Decision>;
    import(&str, u64, u64, &[Message]) -> ();
    import_position(&str) -> u64;
}

port! {
    Operate {}
    destinations() -> Vec<Served>;
    pause(&str, bool) -> ();
    removal(&str) -> Removal;
    remove(&str) -> ();
    rename(&str, &str) -> ();
    count(&str, &Selection) -> u64;
    resend(&str, &Selection, Option<u32>) -> u64;
    resends(&str) -> u64;
    cancel_resends(&str) -> u64;
    take_back(&str, &[Seq]) -> u64;
    resend_unrouted(&str, &[String]) -> u64;
    forget_unrouted(&str) -> u64;
}

port! {
    CommitLedger {}
    extent(DateTime<Utc>, DateTime<Utc>) -> Extent;
    committed(&str, Seq, Seq, DateTime<Utc>, u32) -> Vec<Committed>;
}
