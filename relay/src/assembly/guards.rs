//! What a store, its brokers and the options must pass before a relay delivers, in every mode.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use outbox_core::{Admin, Broker, CheckError, StoreError};
use outbox_operations::text::duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::declare::{compare_logs, declare_beside, differs};
use super::propose::{leadable, propose};
use crate::error::RelayError;
use crate::leadership::store_relay::StoreRelay;
use crate::logger;

/// How long a broker's check may take. A broker that needs longer counts as unavailable.
const BROKER_TIMEOUT: Duration = Duration::from_secs(2);

/// Brokers that are checked at a time. One by one, each that is unavailable would delay the start.
const BROKERS_AT_ONCE: usize = 32;

/// Why a store was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Opening {
    /// It is the only store of a relay that starts.
    Start,
    /// It is one of many, and has yet to pass the guards. It is declared only if it differs.
    FirstWake,
    /// It is one of many, and has passed the guards before.
    LaterWake,
}

/// Runs the guards on a store that has passed [`outbox_core::Store::check`], and declares its
/// destinations.
pub(crate) async fn run(relay: &StoreRelay, opening: Opening) -> Result<(), RelayError> {
    let (options, brokers) = (&relay.store_options, relay.brokers.current());
    let destinations = &options.destinations;
    if let Some(name) = &options.name {
        relay.store.set_name(name);
    }
    let Some(admin) = relay.store.admin_port() else {
        return accept_unguarded(relay);
    };
    let is_first = opening != Opening::LaterWake;
    if is_first {
        enforce(relay, guard_size_limit(relay, &*admin).await)?;
    }
    if is_first && options.checks_brokers {
        enforce(relay, check_brokers(&brokers).await)?;
    }
    let is_start = opening == Opening::Start;
    let declares = !destinations.is_empty();
    if let Some(fleet) = admin.fleet() {
        let _turn = relay.membership.turn.lock().await;
        propose(relay, (&*admin, fleet), (destinations, &brokers), !is_start).await?;
    } else if declares && (is_start || differs(&*admin, destinations).await?) {
        let declared = (&destinations[..], &options.external[..]);
        declare_beside(&*admin, declared, &brokers, &relay.options.instance).await?;
    }
    if is_first {
        match compare_logs(&*admin, &leadable(relay, &brokers)).await {
            Err(rejected) if declares && is_start => return Err(rejected.into()),
            Err(rejected @ StoreError::Refused { .. }) => enforce(relay, Err(rejected.into()))?,
            compared => compared?,
        }
        record_name(relay, &*admin).await?;
    }
    Ok(())
}

/// Records the store's name, by which an erasure tells its rows in an inbox from other tenants'.
/// Delivery does not depend on it, so a missing privilege only causes a warning.
async fn record_name(relay: &StoreRelay, admin: &dyn Admin) -> Result<(), StoreError> {
    let (Some(name), Some(erasure)) = (&relay.store_options.name, admin.erasure()) else {
        return Ok(());
    };
    match erasure.record_name(name).await {
        Err(error) if !matches!(error, StoreError::Outage(_)) => {
            let error = (relay.store_options.adapt_text)(&error.to_string());
            tracing::warn!(
                error,
                "the store's name is not recorded, so an erasure must pass it"
            );
            Ok(())
        }
        recorded => recorded,
    }
}

/// Handles a store of the caller's own that has no operator's port.
fn accept_unguarded(relay: &StoreRelay) -> Result<(), RelayError> {
    let unguarded = || {
        let text = "guard the store: it has no operator's port. Hint: implement or forward \
                    `Store::admin_port`";
        Err(RelayError::Unfit(text.to_owned()))
    };
    if !relay.store_options.destinations.is_empty() {
        return unguarded();
    }
    let brokers = relay.brokers.current();
    let has_directory = brokers.values().any(|broker| broker.local_log().is_some());
    if has_directory || relay.store_options.is_strict {
        return enforce(relay, unguarded());
    }
    Ok(())
}

/// Turns a failed guard into a warning, unless the options are strict.
fn enforce(relay: &StoreRelay, result: Result<(), RelayError>) -> Result<(), RelayError> {
    match result {
        Err(error) if !relay.store_options.is_strict => {
            let error = (relay.store_options.adapt_text)(&error.to_string());
            tracing::warn!(error, "a guard has failed; starting anyway");
            Ok(())
        }
        result => result,
    }
}

async fn guard_size_limit(relay: &StoreRelay, admin: &dyn Admin) -> Result<(), RelayError> {
    let (Some(_), Some(maintenance)) = (relay.max_bytes, &relay.options.maintenance) else {
        return Ok(());
    };
    match check_size_limit(admin, maintenance.retention).await {
        Err(RelayError::Unfit(text)) => {
            Err(RelayError::Unfit((relay.store_options.adapt_text)(&text)))
        }
        checked => checked,
    }
}

/// Rejects a size limit that this login could never enforce beside `retention`.
#[doc(hidden)]
pub async fn check_size_limit(admin: &dyn Admin, retention: Duration) -> Result<(), RelayError> {
    let minimum = admin.disk_use().await?.unwrap_or_default().retention_min;
    if minimum.is_zero() || minimum < retention {
        return Ok(());
    }
    let text = format!(
        "start the relay: maintenance.max_size would have no effect, because the store keeps \
         messages for at least {}, and this login may not shorten that. Hint: as an operator, \
         run `update outbox.keeping set retention = '1 hour'` with the shortest retention that \
         you accept",
        duration(minimum.as_secs_f64()),
    );
    Err(RelayError::Unfit(text))
}

/// Checks the broker of each destination, for up to 2 s. An unavailable one only causes a warning,
/// because a relay waits for it.
///
/// # Errors
/// [`RelayError::Unfit`] if a broker is not what its address states.
pub async fn check_brokers(brokers: &BTreeMap<String, Arc<dyn Broker>>) -> Result<(), RelayError> {
    let permits = Semaphore::new(BROKERS_AT_ONCE);
    let checks = brokers
        .iter()
        .map(|(name, broker)| check_broker(name, &**broker, &permits));
    join_all(checks).await.into_iter().collect()
}

async fn check_broker(
    destination: &str,
    broker: &dyn Broker,
    permits: &Semaphore,
) -> Result<(), RelayError> {
    let _permit = permits.acquire().await;
    let error = match timeout(BROKER_TIMEOUT, broker.check()).await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(CheckError::Unfit(problem))) => {
            let text = format!("open the broker of destination {destination:?}: {problem}");
            return Err(RelayError::Unfit(text));
        }
        Ok(Err(CheckError::Unavailable(error))) => error,
        Err(_) => format!("no response within {BROKER_TIMEOUT:?}"),
    };
    tracing::warn!(
        target: logger::BROKERS,
        destination,
        error,
        "broker unavailable; starting anyway"
    );
    Ok(())
}

/// Returns a guard's error as that of one of many stores, which stops only itself.
pub(crate) fn as_store_error(relay: &StoreRelay, error: RelayError) -> StoreError {
    let text = match error {
        RelayError::Store(StoreError::Refused { problem, cure }) => {
            format!("{problem}. Hint: {cure}")
        }
        RelayError::Store(error) => return error,
        error => error.to_string(),
    };
    let (problem, cure) = text
        .split_once(". Hint: ")
        .unwrap_or((&text, "run `outbox doctor`"));
    let adapt = &relay.store_options.adapt_text;
    StoreError::Refused {
        problem: adapt(problem),
        cure: adapt(cure),
    }
}
