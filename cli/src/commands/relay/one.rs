//! The relay of a configuration with one store.

use outbox_relay::{PreparedOptions, Relay, RelayOptions};
use tokio::signal::unix::Signal;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::declare::{log_destinations, store_options};
use super::reload::{Reloader, reuse_brokers};
use super::wait;
use crate::brokers;
use crate::commands::configured::configuration;
use crate::commands::{default_destination, reconcile, ui};
use crate::config::Settings;
use crate::exit::Problem;
use crate::store::{IfMissing, OpenStore, backend, open};

/// Opens the store, and checks that this relay may serve it.
pub async fn connect(settings: &Settings) -> Result<OpenStore, Problem> {
    let missing = match settings.store.is_discovered {
        true => IfMissing::Fail,
        false => IfMissing::Create,
    };
    let store = open(&settings.store, missing).await?;
    // This comes first, so that the error for a login without any role names the relay's role.
    store.store.check().await?;
    tracing::info!(
        store = crate::send::store_name(&settings.store),
        "connected"
    );
    default_destination::check(settings, &*store.admin).await?;
    default_destination::warn(settings);
    default_destination::warn_of_default_store(settings);
    Ok(store)
}

/// Opens the brokers, and returns a relay that has passed its guards. A reload changes `current`.
pub async fn relay(
    current: &watch::Receiver<Settings>,
    store: &OpenStore,
    mut options: RelayOptions,
) -> Result<Relay, Problem> {
    let settings = &current.borrow().clone();
    options.reconciling = reconcile::scheduled(current, &*store.store, &store.admin);
    options.prepared = prepared_options(settings).await?;
    let brokers = brokers::open(&settings.destinations).await?;
    let mut relay = Relay::new(store.store.clone(), brokers, options)
        .with_store_options(store_options(settings))
        .with_long_poll(settings.relay.long_poll)
        .with_dormant_poll(settings.relay.poll_idle.0);
    if let Some(size) = settings.maintenance.max_size {
        relay = relay.with_max_size(size.0);
    }
    let relay = relay.preflight().await?;
    log_destinations(settings, |name| relay.reloader().stands_by(name));
    Ok(relay)
}

/// Runs until `shutdown`.
pub async fn run(
    settings: &Settings,
    options: RelayOptions,
    (reloader, mut hangup): (&Reloader, Signal),
    shutdown: CancellationToken,
) -> Result<(), Problem> {
    let connected = wait::for_store(settings, options.http.as_ref(), || connect(settings));
    let Some(store) = shutdown.run_until_cancelled(connected).await.transpose()? else {
        return Ok(());
    };
    let (current, admin) = (reloader.effective.subscribe(), &store.admin);
    let dashboard = match settings.ui.listen {
        Some(_) => Some(ui::bind(current.clone(), admin.clone()).await?),
        None => None,
    };
    let relay = relay(&current, &store, options).await?;
    let (set, running) = (relay.brokers(), relay.reloader());
    let apply = async |old: &Settings, new: &Settings| {
        let mut opened = set.current();
        let to_open = reuse_brokers(&mut opened, old, new);
        opened.extend(brokers::open(&to_open).await?);
        let destinations = configuration(new).destinations;
        running.reload(&destinations, opened).await?;
        log_destinations(new, |name| running.stands_by(name));
        Ok(())
    };
    let reloads = async {
        while hangup.recv().await.is_some() {
            reloader.reload(apply).await;
        }
        std::future::pending().await
    };
    // An unfinished reload is dropped at shutdown. The next start declares the destinations again.
    tokio::select! {
        ran = relay.run(shutdown) => ran.map_err(Problem::from),
        never = reloads => never,
        never = ui::serve(dashboard) => match never {},
    }
}

/// Returns `None` if prepared messages are not configured.
async fn prepared_options(settings: &Settings) -> Result<Option<PreparedOptions>, Problem> {
    let section = &settings.prepared;
    let Some(http) = super::prepared_http(settings) else {
        return Ok(None);
    };
    Ok(Some(PreparedOptions {
        store: backend(&settings.store)?.prepared().await?,
        http,
        clients: section.clients.clone(),
        undecided_max: section.undecided_max.0,
        retry: section.retry(),
    }))
}
