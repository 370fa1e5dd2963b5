//! One relay for many stores. `relay/many-stores.md` has the rules.
//!
//! - `source`: what the caller supplies; `set`: the stores, which change while the relay runs.
//! - `members`: which relays are alive, and which one owns a store.
//! - `schedule`: when one store is visited and wakes, as a state machine; `worker` drives it.
//! - `starts`: where a new destination begins in a store that lacks it.
//! - `failure`: when a store or its `server` is alerted.
//! - `wake`: one period of delivery, in one of the `slots`; `upkeep`: maintenance and checks.
//! - `daemon` and `once` run the workers; `monitor` exports their state.

mod daemon;
mod drain;
mod failure;
mod members;
mod monitor;
mod once;
mod schedule;
mod server;
mod set;
mod shared;
mod slots;
mod source;
mod starts;
mod upkeep;
mod wake;
mod worker;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use outbox_core::StoreError;
use tokio_util::sync::CancellationToken;

use crate::assembly::mode::Mode;
use crate::assembly::once::Drained;
use crate::assembly::process::{Process, logging_its_end};
use crate::error::RelayError;
use crate::monitoring::health::Health;
use crate::options::RelayOptions;
use crate::runtime::wake_up::Bell;
use monitor::Monitor;
pub use set::StoreSet;
use shared::Shared;
pub use source::{MultiStoreOptions, OpenedStore, StoreSource};

/// Sends what is pending in many stores, and divides them with the other relays that have them.
///
/// An idle store has no connection and no lease. The relay visits it from time to time, and opens
/// it when it has work. A store that fails stops only itself.
#[derive(Debug)]
pub struct MultiStoreRelay {
    options: RelayOptions,
    many: MultiStoreOptions,
    stores: StoreSet,
}

impl MultiStoreRelay {
    /// Returns a relay without stores. Add them through [`MultiStoreRelay::stores`].
    pub fn new(options: RelayOptions, many: MultiStoreOptions) -> Self {
        Self {
            options,
            many,
            stores: StoreSet::default(),
        }
    }

    /// Returns a handle that changes and wakes the stores, before and while the relay runs.
    pub fn stores(&self) -> StoreSet {
        self.stores.clone()
    }

    /// Runs until `shutdown`, and then stops as [`crate::Relay::run`] does.
    ///
    /// # Errors
    /// If an option is invalid, or a port cannot be bound. Prepared messages and scheduled
    /// reconciliations need a single store, and are invalid here.
    ///
    /// # Cancellation
    /// As [`crate::Relay::run`].
    pub async fn run(self, shutdown: CancellationToken) -> Result<(), RelayError> {
        logging_its_end(async {
            let (process, shared, monitor) = self.start(Mode::ManyStores).await?;
            daemon::run(shared, &monitor, &shutdown).await;
            process.end().await;
            Ok(())
        })
        .await
    }

    /// Like [`crate::Relay::run_once`], for each of the current stores. Stores with work come
    /// first. Maintenance and checks of the others follow in a random order, while `deadline`
    /// allows.
    ///
    /// # Errors
    /// If an option is invalid. The error of a store is part of the result.
    ///
    /// # Cancellation
    /// As [`crate::Relay::run`].
    pub async fn run_once(
        mut self,
        deadline: Option<Duration>,
        shutdown: CancellationToken,
    ) -> Result<BTreeMap<String, Result<Drained, StoreError>>, RelayError> {
        let stop_at = crate::assembly::once::fit(&mut self.options, deadline);
        let ((process, shared, _), stop) = (self.start(Mode::Once).await?, shutdown.child_token());
        let results =
            crate::assembly::once::stop_at(stop_at, &stop, once::run(shared, &stop)).await;
        process.end().await;
        Ok(results)
    }

    async fn start(
        mut self,
        mode: Mode,
    ) -> Result<(Process, Arc<Shared>, Arc<Monitor>), RelayError> {
        mode.accept(&mut self.options)?;
        self.many.check()?;
        let health = Health::default();
        let monitor = Arc::new(Monitor::new(&self.options, &health, &self.stores));
        let shown = (health, monitor.clone() as _);
        let process = Process::start(&self.options, shown, &Bell::default(), None).await?;
        let shared = Shared::new(self.options, self.many, self.stores, process.scope.clone());
        Ok((process, Arc::new(shared), monitor))
    }
}
