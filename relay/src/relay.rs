//! The public entry point: one process that serves one store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{Broker, Store};
use tokio_util::sync::CancellationToken;

use crate::assembly::mode::Mode;
use crate::assembly::once::{self, Drained};
use crate::assembly::process::{Process, logging_its_end};
use crate::assembly::reload::Reloader;
use crate::assembly::store::OnlyStore;
use crate::brokers::set::BrokerSet;
use crate::error::RelayError;
use crate::leadership::store_relay::StoreRelay;
use crate::limits;
use crate::monitoring::health::{Health, Watched};
use crate::options::{Checks, RelayOptions, StoreOptions};
use crate::runtime::wake_up::Bell;

/// Sends what is pending in one store, sharing its destinations with the other relays there.
///
/// `Embedded` builds one from URLs. This builds one from its parts:
///
/// ```
/// # use {outbox_core::{Broker, Destination, Store}, outbox_relay::*, std::sync::Arc};
/// # async fn run(
/// #     (store, broker): (Arc<dyn Store>, Arc<dyn Broker>),
/// #     destination: Destination,
/// #     shutdown: tokio_util::sync::CancellationToken,
/// # ) -> Result<(), RelayError> {
/// let brokers = [(destination.name.clone(), broker)].into();
/// let relay = Relay::new(store, brokers, RelayOptions::default())
///     .with_store_options(StoreOptions::declaring([destination]))
///     .preflight()
///     .await?;
/// relay.run(shutdown).await
/// # }
/// ```
pub struct Relay(OnlyStore);

impl std::fmt::Debug for Relay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Relay")
            .field("instance", &self.0.relay.options.instance)
            .field("destinations", &self.0.relay.brokers.current().keys())
            .finish_non_exhaustive()
    }
}

impl Relay {
    /// A relay for `store`, with a broker for each destination it is willing to lead.
    pub fn new(
        store: Arc<dyn Store>,
        brokers: BTreeMap<String, Arc<dyn Broker>>,
        options: RelayOptions,
    ) -> Self {
        Self(OnlyStore {
            relay: StoreRelay::new(store, brokers, options),
            is_guarded: false,
        })
        .with_long_poll(true)
    }

    /// Sets how the relay declares, guards and watches its store.
    #[must_use]
    pub fn with_store_options(mut self, options: StoreOptions) -> Self {
        self.0.relay.store_options = options;
        self.0.is_guarded = false;
        self
    }

    /// Lets the poll back off beyond `poll_idle`, up to `wait`, after 30 s without a message. The
    /// next message then waits up to that long.
    #[must_use]
    pub fn with_dormant_poll(mut self, wait: Duration) -> Self {
        self.0.relay.poll_dormant = wait;
        self
    }

    /// Sets whether an idle relay waits for the next commit inside the store
    /// ([`Store::long_poll`]). By default it does, unless its polls may be over 250 ms apart.
    #[must_use]
    pub fn with_long_poll(mut self, enabled: bool) -> Self {
        self.0.relay.long_polls = enabled;
        self
    }

    /// Runs `checks` instead of those of `outbox doctor`. The relay runs its checks about every
    /// 30 s, exports their results, and alerts on those that fail.
    #[must_use]
    pub fn with_checks(mut self, checks: Arc<dyn Checks>) -> Self {
        self.0.relay.checks = Some(checks);
        self
    }

    /// Has maintenance shorten the retention until the messages fit into `max_bytes`. Undelivered
    /// messages are never deleted.
    #[must_use]
    pub fn with_max_size(mut self, max_bytes: u64) -> Self {
        self.0.relay.max_bytes = Some(max_bytes);
        self.0.is_guarded = false;
        self
    }

    /// Returns a handle that wakes idle leaders. Call [`Bell::ring`] after a commit if `poll_idle`
    /// is long.
    pub fn bell(&self) -> Bell {
        self.0.relay.bell.clone()
    }

    /// Returns a handle that adds, replaces and removes brokers while the relay runs.
    pub fn brokers(&self) -> BrokerSet {
        self.0.relay.brokers.clone()
    }

    /// Returns a handle that changes the destinations while the relay runs. Take it after the last
    /// `with_…` call.
    pub fn reloader(&self) -> Reloader {
        Reloader(self.0.relay.clone())
    }

    /// Runs the guards and declares the destinations now, so that a service fails at its start
    /// instead of in a spawned task. Otherwise the relay does so when it runs.
    ///
    /// # Errors
    /// If an option is invalid, a guard rejects the relay, or the store is unavailable.
    pub async fn preflight(mut self) -> Result<Self, RelayError> {
        self.0.relay.options.check()?;
        self.0.guard(limits::STORE_CALL_MAX).await?;
        Ok(self)
    }

    /// Runs until `shutdown`. It then delivers for one more heartbeat, so that another relay can
    /// get ready. If there is none, it sends what was committed, for up to half of the grace, and
    /// logs what remains. Then it finishes what is in flight and releases its leases. What takes
    /// longer than the grace is abandoned, and sent again by the next leader.
    ///
    /// # Errors
    /// If it cannot run at all: an option is invalid, a port cannot be bound, the store rejects it,
    /// or a guard fails. It logs that error too. It waits for an unreachable store.
    ///
    /// # Cancellation
    /// Dropping the future is like a crash: nothing is lost, some messages may be sent again, and
    /// the leases time out.
    pub async fn run(mut self, shutdown: CancellationToken) -> Result<(), RelayError> {
        logging_its_end(async {
            let process = self.start(Mode::OneStore).await?;
            let ran = self.0.run(&process.scope, &shutdown).await;
            process.end().await;
            ran
        })
        .await
    }

    /// Delivers what is committed and due, runs maintenance, releases the leases, and returns. It
    /// also returns when a broker or the store has taken nothing for 10 s, and within `deadline`.
    /// It runs the checks once, and each reconciliation that is overdue. It has no listeners and
    /// no schedule for the retention, and warns of each that is set.
    ///
    /// # Errors
    /// As [`Relay::run`], and when the store is unavailable.
    ///
    /// # Cancellation
    /// As [`Relay::run`].
    pub async fn run_once(
        mut self,
        deadline: Option<Duration>,
        shutdown: CancellationToken,
    ) -> Result<Drained, RelayError> {
        let stop_at = once::fit(Arc::make_mut(&mut self.0.relay.options), deadline);
        let (process, stop) = (
            self.start(Mode::OneStoreOnce).await?,
            shutdown.child_token(),
        );
        let ran = once::stop_at(stop_at, &stop, self.0.run_once(&process.scope, &stop)).await;
        process.end().await;
        ran
    }

    async fn start(&mut self, mode: Mode) -> Result<Process, RelayError> {
        let relay = &mut self.0.relay;
        mode.accept(Arc::make_mut(&mut relay.options))?;
        relay.long_polls &= mode == Mode::OneStore;
        let health = Health::default();
        let watched = Arc::new(Watched {
            health: health.clone(),
            clock: relay.options.clock.clone(),
            silence_max: relay.options.lease_ttl * 3,
            bell: relay.bell.clone(),
        });
        let store = Some(relay.store.clone());
        Process::start(&relay.options, (health, watched), &relay.bell, store).await
    }
}
