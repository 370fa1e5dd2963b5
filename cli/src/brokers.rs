//! Opens or checks the brokers of the configured destinations.

mod inbox;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use outbox_broker_adapters::log::folder;
use outbox_broker_adapters::{Address, AddressError, ConnectError, endpoint};
use outbox_broker_kit::Reopening;
use outbox_core::{Broker, Capabilities, CheckError, Store};
use outbox_log_broker::Log;
use outbox_relay::{HoldLimit, Paced, SharedBroker, check_brokers};

use crate::config::{DestinationSettings, InboxTarget};
use crate::exit::{Exit, Problem};
use crate::traces::traced;

/// How long a broker may take when the user tests a setup. A first connection can include DNS, TLS
/// and a token.
pub const SETUP_TIMEOUT: Duration = Duration::from_secs(20);

/// Stores that can publish to a destination at the same time, each with its own connections.
const SHARED_INSTANCES: usize = 16;

/// Opens the broker of each destination. An unavailable broker is no error, but one that does not
/// match its address is. Messages of a named store get its header.
pub async fn open(
    destinations: &[DestinationSettings],
) -> Result<BTreeMap<String, Arc<dyn Broker>>, Problem> {
    let mut brokers = BTreeMap::new();
    for (destination, broker) in open_checked(destinations, false).await? {
        let broker = match &destination.store {
            Some(store) => SharedBroker::new(broker).for_store(store),
            None => broker,
        };
        let broker = match destination.rate {
            Some(rate) => Arc::new(Paced::new(broker, rate)),
            None => broker,
        };
        brokers.insert(destination.destination.name.clone(), broker);
    }
    Ok(brokers)
}

/// Like [`open`], for a relay with several stores.
pub async fn open_shared(
    destinations: &[DestinationSettings],
) -> Result<BTreeMap<String, SharedBroker>, Problem> {
    let mut brokers = BTreeMap::new();
    for (destination, first) in open_checked(destinations, true).await? {
        // One instance that takes concurrent calls is enough, and keeps a webhook's `concurrency`.
        let is_serial = !first.targets().is_independent();
        let mut shared = SharedBroker::new(first);
        for _ in 1..if is_serial { SHARED_INSTANCES } else { 1 } {
            let instance = instance(destination, true).await?;
            shared = shared.with_instance(traced(destination, instance));
        }
        if let Some(rate) = destination.rate {
            shared = shared.with_rate(rate);
        }
        brokers.insert(destination.destination.name.clone(), shared);
    }
    Ok(brokers)
}

/// Returns the brokers for one of several stores, which is open as `store`.
pub fn for_store(
    name: &str,
    store: &dyn Store,
    destinations: &[DestinationSettings],
    shared: &BTreeMap<String, SharedBroker>,
) -> Result<BTreeMap<String, Arc<dyn Broker>>, Problem> {
    let mut brokers = BTreeMap::new();
    for destination in destinations {
        let called = &destination.destination.name;
        let Some(shared) = shared.get(called) else {
            continue;
        };
        let broker = match destination.inbox.as_ref().filter(|target| target.is_own) {
            None => shared.for_store(name),
            Some(target) => {
                let own = inbox::within(target, store).map_err(|e| misconfigured(called, e))?;
                let own = traced(destination, Arc::new(own));
                shared.redirected(own).for_store(name)
            }
        };
        brokers.insert(called.clone(), broker);
    }
    Ok(brokers)
}

async fn open_checked(
    destinations: &[DestinationSettings],
    is_shared: bool,
) -> Result<Vec<(&DestinationSettings, Arc<dyn Broker>)>, Problem> {
    let mut brokers = Vec::new();
    for destination in destinations {
        let broker = instance(destination, is_shared || destination.store.is_some()).await?;
        brokers.push((destination, traced(destination, broker)));
    }
    // Each of several stores gets its own queue when it is opened.
    let is_located = |target: &InboxTarget| target.database.is_some();
    let named = brokers
        .iter()
        .filter(|(of, _)| of.inbox.as_ref().is_none_or(is_located))
        .map(|(of, broker)| (of.destination.name.clone(), broker.clone()));
    check_brokers(&named.collect()).await?;
    Ok(brokers)
}

/// Checks that a relay could publish to `destination` now. Opens and creates nothing.
///
/// # Errors
/// [`Exit::Unreachable`] if the broker does not respond or its log is corrupt. [`Exit::Config`] if
/// another kind of server responds.
pub async fn check(destination: &DestinationSettings, timeout: Duration) -> Result<(), Problem> {
    // A registry's subjects can be checked only by name.
    let address = destination.address();
    match address.is_ok_and(|address| address.option("schema_registry").is_some()) {
        true => check_exactly(&destination.expecting_listed(), timeout).await,
        false => check_exactly(destination, timeout).await,
    }
}

/// Like [`check`], but only for the topics that `destination` expects.
pub async fn check_exactly(
    destination: &DestinationSettings,
    timeout: Duration,
) -> Result<(), Problem> {
    let name = &destination.destination.name;
    if let Some(target) = &destination.inbox {
        inbox::check_kind(target).map_err(|problem| misconfigured(name, problem))?;
        let Some(database) = &target.database else {
            return Ok(());
        };
        let checked = ask(inbox::check(target, database), timeout).await;
        return checked.map_err(|error| refused(name, &error));
    }
    let failed = |e: ConnectError| unopened(name, &e);
    let address = destination.address().map_err(|e| failed(e.into()))?;
    match folder(&address).map_err(|e| failed(e.into()))? {
        Some(folder) => check_folder(name, &folder),
        None => {
            let broker = connect(destination).await?;
            let checked = ask(broker.check(), timeout).await;
            checked.map_err(|error| refused(name, &error))
        }
    }
}

/// Checks that the kind of broker supports the settings of `destination`. Opens no directory and
/// connects to no server.
///
/// # Errors
/// [`Exit::Config`] if it does not.
pub async fn check_kind(destination: &DestinationSettings) -> Result<(), Problem> {
    let failed = |e: AddressError| unopened(&destination.destination.name, &e.into());
    let address = destination.address().map_err(failed)?;
    let is_folder = folder(&address).map_err(failed)?.is_some();
    match destination.inbox.is_some() || destination.exactly_once && !is_folder {
        true => connect(destination).await.map(drop),
        false => Ok(()),
    }
}

/// Returns the broker of `destination`. It connects to a server only at its first use.
pub async fn connect(destination: &DestinationSettings) -> Result<Arc<dyn Broker>, Problem> {
    instance(destination, false).await
}

/// `is_shared`: it is for a [`SharedBroker`].
async fn instance(
    destination: &DestinationSettings,
    is_shared: bool,
) -> Result<Arc<dyn Broker>, Problem> {
    let name = &destination.destination.name;
    if let Some(target) = &destination.inbox {
        inbox::check_kind(target).map_err(|problem| misconfigured(name, problem))?;
        return Ok(Arc::new(inbox::connecting(target)));
    }
    let marked = move |address: Address| if is_shared { address.shared() } else { address };
    let opened = async {
        let address = destination.address()?;
        if folder(&address)?.is_some() {
            return endpoint(&address)?.broker().await;
        }
        let destination = destination.clone();
        let reread = move || server_address(&destination).map(marked);
        let broker = Reopening::open(endpoint, marked(address), reread);
        Ok(Arc::new(broker.await?) as Arc<dyn Broker>)
    };
    let broker = opened.await.map_err(|e: ConnectError| unopened(name, &e))?;
    if destination.exactly_once {
        check_exactly_once(name, broker.capabilities())?;
    }
    Ok(match destination.max_hold {
        Some(limit) => Arc::new(HoldLimit::new(broker, limit)),
        None => broker,
    })
}

/// Reads the address again. A log directory is compared with the store only at startup, so a
/// running relay cannot switch to one.
fn server_address(destination: &DestinationSettings) -> Result<Address, String> {
    let address = destination.reread_address()?;
    match folder(&address).map_err(|error| error.to_string())? {
        None => Ok(address),
        Some(_) => Err(format!(
            "{address} is a directory. Hint: restart the relay to use it"
        )),
    }
}

/// A missing log passes, because its relay creates it.
fn check_folder(name: &str, folder: &Path) -> Result<(), Problem> {
    if !folder.exists() {
        return Ok(());
    }
    let problem = match Log::view(folder) {
        Ok(log) => log.damage().map(|damage| damage.to_string()),
        Err(error) => Some(error.to_string()),
    };
    match problem {
        None => Ok(()),
        Some(problem) => Err(Problem::new(
            Exit::Unreachable,
            describe_problem(name, &problem),
        )),
    }
}

async fn ask(
    check: impl Future<Output = Result<(), CheckError>>,
    timeout: Duration,
) -> Result<(), CheckError> {
    let checked = tokio::time::timeout(timeout, check).await;
    checked.unwrap_or_else(|_| {
        let text = format!("no response within {timeout:?}");
        Err(CheckError::Unavailable(text))
    })
}

fn refused(destination: &str, error: &CheckError) -> Problem {
    let exit = match error {
        CheckError::Unavailable(_) => Exit::Unreachable,
        CheckError::Unfit(_) => Exit::Config,
    };
    Problem::new(exit, describe_problem(destination, &error.to_string()))
}

/// Only a broker that fences and drops duplicates stores a message once even if the relay crashes.
fn check_exactly_once(destination: &str, capabilities: Capabilities) -> Result<(), Problem> {
    if capabilities.fences && capabilities.drops_duplicates {
        return Ok(());
    }
    let text = "exactly_once = true, but this kind of broker stores a duplicate when a relay \
        crashes and resends a message. Hint: use the bundled broker, Kafka or a PostgreSQL \
        table; or set exactly_once = false and use an inbox in the consumers";
    Err(misconfigured(destination, text))
}

fn misconfigured(destination: &str, problem: &str) -> Problem {
    Problem::new(Exit::Config, describe_problem(destination, problem))
}

fn unopened(destination: &str, error: &ConnectError) -> Problem {
    Problem::new(
        error.into(),
        describe_problem(destination, &error.to_string()),
    )
}

fn describe_problem(destination: &str, problem: &str) -> String {
    format!("open the broker of destination {destination:?}: {problem}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_once_wants_a_broker_that_fences_and_drops_duplicates() {
        let all = Capabilities {
            fences: true,
            drops_duplicates: true,
        };
        check_exactly_once("orders", all).expect("it will do");
        let lacking = [
            Capabilities {
                fences: false,
                ..all
            },
            Capabilities {
                drops_duplicates: false,
                ..all
            },
        ];
        for capabilities in lacking {
            let refused = check_exactly_once("orders", capabilities).expect_err("it will not do");
            assert_eq!(refused.exit, Exit::Config);
            assert!(refused.text.contains("\"orders\""), "{refused:?}");
        }
    }
}
