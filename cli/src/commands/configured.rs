//! The configured destinations and their brokers, in the form that operations take them.

use std::sync::Arc;

use async_trait::async_trait;
use outbox_broker_adapters::{ConnectError, endpoint};
use outbox_core::Source;
use outbox_operations::difference::{Configuration, Configured};
use outbox_operations::{BrokerError, Brokers};

use crate::brokers;
use crate::config::{DestinationSettings, Settings};
use crate::exit::{Exit, Problem};

/// Returns the destinations of `settings`.
pub(super) fn configuration(settings: &Settings) -> Configuration {
    let configured = |d: &DestinationSettings| Configured::new(d.destination.clone(), d.says_start);
    let mut configuration = Configuration::default();
    configuration.destinations = settings.destinations.iter().map(configured).collect();
    configuration.from_file = settings.file.is_some() || !settings.has_default_destination;
    configuration
}

#[async_trait]
impl Brokers for Settings {
    async fn check(&self, destination: &str) -> Result<(), BrokerError> {
        brokers::check(find(self, destination)?)
            .await
            .map_err(classified)
    }

    async fn held(&self, name: &str) -> Result<Arc<dyn Source>, BrokerError> {
        let configured = find(self, name)?;
        let held = async { endpoint(&configured.address()?)?.held().await };
        held.await.map_err(|error: ConnectError| {
            let text = format!("read the broker of destination {name:?}: {error}");
            classified(Problem::new((&error).into(), text))
        })
    }
}

fn find<'a>(settings: &'a Settings, name: &str) -> Result<&'a DestinationSettings, BrokerError> {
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
