//! The configured destinations and their brokers, in the form that operations take them.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use outbox_broker_adapters::{Address, ConnectError, endpoint};
use outbox_core::{Broker, InboxAdmin, Source};
use outbox_operations::difference::Configuration;
use outbox_operations::{BrokerError, Brokers};

use crate::brokers;
use crate::config::{DestinationSettings, Settings};
use crate::exit::{Exit, Problem};
use crate::store::InboxAddress;

/// Timeout of a broker's check. It is short, because a report must not wait for a silent broker.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the destinations of `settings`.
pub(super) fn configuration(settings: &Settings) -> Configuration {
    let mut configuration = Configuration::default();
    configuration.destinations = settings
        .destinations
        .iter()
        .map(DestinationSettings::configured)
        .collect();
    configuration.external.clone_from(&settings.external);
    configuration.from_file = settings.file.is_some() || !settings.has_default_destination;
    configuration
}

#[async_trait]
impl Brokers for Settings {
    async fn check(&self, destination: &str) -> Result<(), BrokerError> {
        brokers::check(find(self, destination)?, CHECK_TIMEOUT)
            .await
            .map_err(classified)
    }

    async fn held(&self, name: &str) -> Result<Arc<dyn Source>, BrokerError> {
        held(self, name).await.map_err(|(error, _)| error)
    }

    async fn inbox(
        &self,
        name: &str,
    ) -> Result<Option<(Arc<dyn InboxAdmin>, String)>, BrokerError> {
        let target = find(self, name).ok().and_then(|d| d.inbox.as_ref());
        let Some((target, address)) =
            target.and_then(|to| Some((to, InboxAddress::of_target(to)?)))
        else {
            return Ok(None);
        };
        let inbox = address.open().await.map_err(classified)?;
        Ok(Some((inbox, target.consumer.clone())))
    }
}

/// Opens the records of a destination's broker. The flag of an error is set if nothing is wrong,
/// and this broker or this configuration just cannot show them.
pub(super) async fn held(
    settings: &Settings,
    name: &str,
) -> Result<Arc<dyn Source>, (BrokerError, bool)> {
    let configured = find(settings, name).map_err(|error| (error, true))?;
    let held = async { endpoint(&configured.address()?)?.held().await };
    held.await.map_err(|error: ConnectError| {
        let has_key = |address: Address| {
            let mut templates = NAMING_OPTIONS
                .iter()
                .filter_map(|name| address.option(name));
            templates.any(|template| template.contains("{key}"))
        };
        let is_inherent = error.shows_no_records() || configured.address().is_ok_and(has_key);
        let text = format!("read the broker of destination {name:?}: {error}");
        (classified(Problem::new((&error).into(), text)), is_inherent)
    })
}

/// Returns whether a destination may give topics other names at its broker.
pub(super) fn renames_topics(destination: &DestinationSettings) -> bool {
    destination.address().map_or(true, |address| {
        maps_names(&address) || address.option("format") == Some("debezium")
    })
}

fn maps_names(address: &Address) -> bool {
    let maps = |option: &&str| address.option(option).is_some_and(|to| to != "{topic}");
    !address.rename().is_empty() || NAMING_OPTIONS.iter().any(maps)
}

/// The options with which a destination gives topics other names at its broker.
pub(super) const NAMING_OPTIONS: [&str; 5] =
    ["topic", "subject", "stream", "address", "routing_key"];

/// Returns whether the consumers of this broker get a message's own topic from its envelope. Those
/// of other brokers get the broker's name for it.
pub(super) fn keeps_topics(address: &Address) -> bool {
    let is_queue = matches!(
        address.scheme(),
        "amqp" | "amqps" | "amqp1" | "amqp1s" | "pubsub" | "sns" | "sqs"
    );
    is_queue && address.option("format") != Some("raw")
}

/// Opens the broker of a destination for a consumer's dead letters. If their topics are the
/// broker's names, a destination that maps names would send them to the wrong place.
pub(super) async fn publisher(
    settings: &Settings,
    name: &str,
) -> Result<Arc<dyn Broker>, BrokerError> {
    let misconfigured = |problem: &str| {
        BrokerError::Misconfigured(format!(
            "republish to destination {name:?}: {problem}. Hint: use `outbox dead redrive --broker \
             URL`"
        ))
    };
    let configured = find(settings, name);
    let configured = configured.map_err(|_| misconfigured("it is not in this configuration"))?;
    let address = configured
        .address()
        .map_err(|e| misconfigured(&e.to_string()))?;
    if configured.inbox.is_some() {
        return Err(misconfigured(
            "it has no broker, and this login cannot add to the queue",
        ));
    }
    if maps_names(&address) && !keeps_topics(&address) {
        return Err(misconfigured("it gives topics other names at the broker"));
    }
    brokers::connect(configured).await.map_err(classified)
}

fn find<'a>(settings: &'a Settings, name: &str) -> Result<&'a DestinationSettings, BrokerError> {
    if settings.external.iter().any(|external| external == name) {
        return Err(BrokerError::Misconfigured(format!(
            "read the broker of destination {name:?}: another program delivers it (external = \
             true). Hint: run this command with that program"
        )));
    }
    let mut configured = settings.destinations.iter();
    configured
        .find(|d| d.destination.name == name)
        .ok_or_else(|| {
            BrokerError::Misconfigured(format!(
                "read the broker of destination {name:?}: the destination is not in this \
             configuration. Hint: pass its relay's file with --config, or compare with --inbox \
             only"
            ))
        })
}

fn classified(problem: Problem) -> BrokerError {
    match problem.exit {
        Exit::Unreachable => BrokerError::Unavailable(problem.text),
        _ => BrokerError::Misconfigured(problem.text),
    }
}
