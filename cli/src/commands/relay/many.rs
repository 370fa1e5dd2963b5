//! The relay of a configuration with several stores.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use outbox_relay::{MultiStoreOptions, MultiStoreRelay, RelayOptions, StoreSet, StoreSource};
use tokio::signal::unix::Signal;
use tokio_util::sync::CancellationToken;

use super::declare::log_destinations;
use super::reload::{Reloader, reuse_brokers};
use super::source::{AWAKE_CONNECTIONS, Common, Source};
use crate::brokers;
use crate::commands::{default_destination, ui};
use crate::config::{DestinationSettings, Settings};
use crate::exit::{Exit, Problem};
use crate::stores::{Catalog, Listing};

/// The connections to a server that are kept for visits and discovery.
const SHORT_CONNECTIONS: u32 = 6;

/// Rejects the settings that a relay with several stores cannot put into effect.
pub fn check(settings: &Settings) -> Result<(), Problem> {
    if !settings.has_many_stores() {
        return Ok(());
    }
    let (connections, prepared) = (settings.store.connections_max.0, &settings.prepared);
    let text = if prepared.listen.is_some() || !prepared.client.is_empty() {
        "[prepared] needs a single store. Hint: move it to the file of a relay that serves only \
         that store"
            .to_owned()
    } else if connections < SHORT_CONNECTIONS + AWAKE_CONNECTIONS {
        format!(
            "store.connections_max is {connections}, but must be at least {}: it is shared by the \
             stores of a server. Hint: raise it, or remove it",
            SHORT_CONNECTIONS + AWAKE_CONNECTIONS
        )
    } else {
        return Ok(());
    };
    let text = format!("serve several stores: {text}");
    Err(Problem::new(Exit::Config, text))
}

/// The stores of a relay.
pub struct Sources {
    common: Arc<Common>,
    set: StoreSet,
    pub current: BTreeMap<String, Arc<Source>>,
}

impl Sources {
    /// Opens the brokers, and returns a relay that has no store yet.
    pub async fn relay(
        settings: &Settings,
        options: RelayOptions,
    ) -> Result<(MultiStoreRelay, Self), Problem> {
        check(settings)?;
        default_destination::warn(settings);
        super::warn_of_impossible_reconciling(settings);
        let brokers = brokers::open_shared(&settings.destinations).await?;
        log_destinations(settings, |_| false);
        let common = Common::new(settings, brokers);
        let mut many = MultiStoreOptions::default();
        let awake = (settings.store.connections_max.0 - SHORT_CONNECTIONS) / AWAKE_CONNECTIONS;
        many.awake_per_server = awake as usize;
        many.awake_max = many.awake_max.max(many.awake_per_server);
        // An interval above the default is meant to spare the databases, however few they are.
        if settings.relay.visit_interval.0 > many.visit_interval {
            many.visits_per_second = 0;
        }
        many.visit_interval = settings.relay.visit_interval.0;
        many.max_bytes = settings.maintenance.max_size.map(|size| size.0);
        let relay = MultiStoreRelay::new(options, many);
        let sources = Self {
            common,
            set: relay.stores(),
            current: BTreeMap::new(),
        };
        Ok((relay, sources))
    }

    /// Gives the relay the stores of `listing`. Those that are unchanged are not interrupted.
    pub fn serve(&mut self, listing: &Listing) {
        let mut previous = std::mem::take(&mut self.current);
        let mut all = BTreeMap::new();
        for (name, store) in &listing.stores {
            let same = previous.remove(name);
            let same = same.filter(|source| source.is_of(store, &self.common));
            let source = same.unwrap_or_else(|| Arc::new(Source::new(name, store, &self.common)));
            all.insert(name.clone(), source.clone() as Arc<dyn StoreSource>);
            self.current.insert(name.clone(), source);
        }
        self.set.replace(all);
        let problems = Some(&listing.problems).filter(|all| !all.is_empty());
        self.set.set_problem(problems.map(|all| all.join(". ")));
    }

    /// Opens the brokers that have changed. The next [`Self::serve`] then restarts every store.
    async fn set_destinations(&mut self, new: &Settings) -> Result<(), Problem> {
        let old = &self.common.settings;
        let is_same = |(old, new): (&DestinationSettings, &DestinationSettings)| {
            (&old.destination, old.says_start, old.catch_up)
                == (&new.destination, new.says_start, new.catch_up)
                && old.has_same_broker(new)
        };
        if old.destinations.len() == new.destinations.len()
            && old.destinations.iter().zip(&new.destinations).all(is_same)
        {
            return Ok(());
        }
        let mut opened = self.common.brokers.clone();
        let to_open = reuse_brokers(&mut opened, old, new);
        opened.extend(brokers::open_shared(&to_open).await?);
        let mut settings = old.clone();
        settings.take_destinations(new);
        log_destinations(&settings, |_| false);
        self.common = Common::new(&settings, opened);
        Ok(())
    }

    /// Follows discovery and reloads.
    async fn follow(
        &mut self,
        catalog: &Catalog,
        reloader: &Reloader,
        mut hangup: Signal,
    ) -> Infallible {
        let mut listing = catalog.watch();
        loop {
            let current = listing.borrow_and_update().clone();
            self.serve(&current);
            // Both arms are cancel-safe.
            tokio::select! {
                Ok(()) = listing.changed() => {}
                Some(()) = hangup.recv() => {
                    let apply = async |_: &Settings, new: &Settings| {
                        self.set_destinations(new).await?;
                        catalog.reload(new).await;
                        Ok(())
                    };
                    reloader.reload(apply).await;
                }
                else => std::future::pending().await,
            }
        }
    }
}

/// Runs until `shutdown`.
pub async fn run(
    settings: &Settings,
    options: RelayOptions,
    (reloader, hangup): (&Reloader, Signal),
    shutdown: CancellationToken,
) -> Result<(), Problem> {
    let (relay, mut sources) = Sources::relay(settings, options).await?;
    let Some(catalog) = shutdown.run_until_cancelled(Catalog::start(settings)).await else {
        return Ok(());
    };
    let current = reloader.effective.subscribe();
    let dashboard = match settings.ui.listen {
        Some(_) => Some(ui::bind_stores(current, catalog.watch()).await?),
        None => None,
    };
    tokio::select! {
        // The relay starts with its stores.
        biased;
        never = sources.follow(&catalog, reloader, hangup) => match never {},
        ran = relay.run(shutdown) => ran.map_err(Problem::from),
        never = ui::serve(dashboard) => match never {},
    }
}
