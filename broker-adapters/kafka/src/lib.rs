//! Publishes to Apache Kafka and compatible brokers, and consumes from them.
//!
//! Publishing uses this crate's own client. Reading uses librdkafka.
//!
//! # Layers
//! A module imports only from the rows below its own. A test checks the code against this table.
//!
//! | modules | purpose |
//! |---|---|
//! | `source`, `shelf` | The [`Source`] in a consumer group, and topic scans for reconciliation |
//! | `once` | The [`Broker`] with transactions, for `exactly_once = true` |
//! | `publish` | The [`Broker`] without transactions |
//! | `check` | Whether a cluster accepts the login, and has the topics |
//! | `producer` | The rounds in which both brokers publish a batch |
//! | `options` | From an address to validated options, and from those to the clients |
//! | `admin`, `offsets`, `reader` | Requests about topics and groups, and consumers outside a group |
//! | `client` | Connections, logins and metadata |
//! | `oauth` | Tokens for SASL/OAUTHBEARER and Amazon MSK |
//! | `format`, `avro` | Messages as records, and payloads in a registry's schemas |
//! | `work` | The outcome of each message of a batch, and which may be sent next |
//! | `partitioner`, `compression` | A key's partition, and a record batch's codec |
//! | `backoff`, `choice`, `http` | Short retries, options with fixed values, and HTTP errors |

mod admin;
mod avro;
mod backoff;
mod check;
mod choice;
mod client;
mod compression;
mod format;
mod http;
mod oauth;
mod offsets;
mod once;
mod options;
mod partitioner;
mod producer;
mod publish;
mod reader;
mod shelf;
#[cfg(test)]
#[path = "../tests/simulation/mod.rs"]
mod simulation;
mod source;
mod work;

use std::sync::Arc;

use async_trait::async_trait;
use outbox_broker_kit::{Adapter, ConnectError, Endpoint, Promises, ShelfSource};
use outbox_core::{Broker, Source};

use once::OnceBroker;
use options::Options;
use publish::KafkaBroker;
use shelf::KafkaShelf;
use source::KafkaSource;

/// Kafka.
pub static ADAPTER: Adapter = Adapter {
    name: "kafka",
    schemes: &["kafka", "kafkas"],
    example: "kafka://user:password@host:9092",
    options: options::OPTIONS,
    promises: Promises {
        sent: "stored by all in-sync replicas",
        order: "one partition per key",
        once: "none after a crash, unless `exactly_once = true` (transactions)",
    },
    configure: |address| {
        Ok(Box::new(KafkaAddress {
            options: Options::of_address(address)?,
            exactly_once: address.exactly_once(),
        }))
    },
};

struct KafkaAddress {
    options: Options,
    exactly_once: bool,
}

impl KafkaAddress {
    fn options(&self) -> Result<Options, ConnectError> {
        self.options.tls.expect_files()?;
        Ok(self.options.clone())
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Endpoint for KafkaAddress {
    async fn broker(&self) -> Result<Arc<dyn Broker>, ConnectError> {
        let options = self.options()?;
        if let Some(avro) = &options.avro {
            avro.expect_files()?;
        }
        Ok(match self.exactly_once {
            true => Arc::new(OnceBroker::new(options)),
            false => Arc::new(KafkaBroker::new(options)),
        })
    }

    /// The producer renews its own connections, and keeps its ID.
    fn reopen_after(&self) -> Option<std::time::Duration> {
        None
    }

    async fn source(&self, group: &str) -> Result<Arc<dyn Source>, ConnectError> {
        Ok(Arc::new(KafkaSource::new(self.options()?, group)))
    }

    async fn held(&self) -> Result<Arc<dyn Source>, ConnectError> {
        let shelf = KafkaShelf::new(self.options()?);
        Ok(Arc::new(ShelfSource::new(shelf, &self.options.naming)?))
    }

    async fn create_test_target(&self, topic: &str) -> Result<Option<String>, String> {
        let name = self.options.naming.name_of(topic);
        // A Kafka topic that other topics share needs the user's own settings.
        if self.options.naming.topic_of(&name) != Some(topic) {
            return Ok(None);
        }
        let options = self.options().map_err(|error| error.to_string())?;
        admin::create_test_topic(&mut options.cluster(), &name).await
    }

    async fn copy_offsets(&self, old: &str, new: &str) -> Result<usize, String> {
        let options = self.options().map_err(|error| error.to_string())?;
        let copied = offsets::copy(&mut options.cluster(), old, new).await;
        copied.map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_manual_has_every_option() {
        outbox_broker_kit::testing::expect_manual(&super::ADAPTER, include_str!("kafka.md"));
    }
}
