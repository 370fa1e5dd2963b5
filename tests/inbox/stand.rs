//! The fixture that both databases share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use outbox_broker_adapters::inbox::{self, InboxBroker, InboxUrl};
use outbox_broker_kit::conformance::{Proxy, Server, Stand};
use outbox_broker_kit::{Adapter, Address, ConnectError, Endpoint, Opened};
use outbox_core::{Broker, Store};
use outbox_mysql::MySqlStore;
use outbox_postgres::{PostgresOptions, PostgresStore};
use serde_json::Value;
use uuid::Uuid;

/// A case that leaves this many rows has the server for itself.
const BULK: usize = 4_000;

/// A row of the queue: its id, key, payload and envelope.
pub type Row = (Uuid, Option<Vec<u8>>, Vec<u8>, Vec<u8>);

/// A server with an inbox, and the login `app`, which has the role of a relay.
#[async_trait]
pub trait Database: Server + Sized + 'static {
    async fn start() -> Self;

    fn port(&self) -> u16;

    /// Returns the URL of `app` at `server`.
    fn url(&self, password: &str, server: &str) -> String;

    /// Returns the queue of `consumer`, each lane in its order.
    async fn rows(&self, consumer: &str) -> Vec<Row>;

    /// Applies up to 1,024 messages, as a consumer does.
    async fn consume(&self, consumer: &str);
}

pub struct InboxStand<D> {
    pub database: D,
    proxy: Proxy,
    /// No consumer runs, so the cases move on to another consumer before its queue is full.
    consumer: AtomicUsize,
}

/// Opens the database as the CLI and the embedded relay do.
static ADAPTER: Adapter = Adapter {
    configure: |address| Ok(Box::new(Opener(InboxUrl::of(address)?.expect("inbox:")))),
    ..inbox::ADAPTER
};

struct Opener(InboxUrl);

#[async_trait]
impl Endpoint for Opener {
    async fn broker(&self) -> Result<Arc<dyn Broker>, ConnectError> {
        let url = self.0.database.clone().expect("a database");
        Ok(Arc::new(InboxBroker::connecting(&self.0, move || {
            let url = url.clone();
            async move {
                let queue = if outbox_mysql::is_url(&url) {
                    MySqlStore::connect(&url).await?.queue_port()
                } else {
                    let options = PostgresOptions {
                        url,
                        ..PostgresOptions::default()
                    };
                    PostgresStore::connect(options).await?.queue_port()
                };
                Ok(queue.expect("a queue"))
            }
        })))
    }
}

impl<D: Database> InboxStand<D> {
    fn address_of(&self, consumer: &str, password: &str) -> Address {
        let url = self
            .database
            .url(password, &self.proxy.address().to_string());
        let address: Address = format!("inbox:{consumer}").parse().expect("an address");
        let address = address.with_options([("database".to_owned(), url)]);
        address.expect("an option")
    }

    /// Returns a broker for a consumer that only one case uses.
    pub async fn broker(&self, consumer: &str) -> Arc<dyn Broker> {
        let address = self.address_of(consumer, outbox_broker_kit::conformance::PASSWORD);
        let endpoint = (ADAPTER.configure)(&address).expect("a valid address");
        endpoint.broker().await.expect("a broker")
    }

    pub async fn queued(&self, consumer: &str) -> Vec<Opened> {
        let rows = self.database.rows(consumer).await;
        rows.into_iter().map(opened).collect()
    }

    fn consumer(&self) -> String {
        format!("consumer-{}", self.consumer.load(Ordering::Relaxed))
    }
}

fn opened((id, key, payload, envelope): Row) -> Opened {
    let envelope: Value = serde_json::from_slice(&envelope).expect("JSON");
    let text = |name: &str| envelope[name].as_str().map(str::to_owned);
    Opened {
        id: Some(id),
        topic: text("topic"),
        key: key.map(|key| String::from_utf8(key).expect("UTF-8")),
        payload: payload.into(),
        content_type: text("content_type"),
        headers: serde_json::from_value(envelope["headers"].clone()).expect("headers"),
        time: text("time").map(|time| time.parse().expect("RFC 3339")),
    }
}

#[async_trait]
impl<D: Database> Stand for InboxStand<D> {
    async fn start() -> Self {
        let (database, proxy) = (D::start().await, Proxy::start().await);
        proxy.lead_to(([127, 0, 0, 1], database.port()).into());
        Self {
            database,
            proxy,
            consumer: AtomicUsize::new(0),
        }
    }

    fn adapter(&self) -> &'static Adapter {
        &ADAPTER
    }

    fn proxy(&self) -> &Proxy {
        &self.proxy
    }

    fn server(&self) -> &dyn Server {
        &self.database
    }

    fn address(&self, password: &str) -> Address {
        self.address_of(&self.consumer(), password)
    }

    /// All topics share the queue.
    async fn create(&self, _topic: &str) {}

    async fn read(&self, topic: &str, count: usize) -> Vec<Opened> {
        let mut queued = self.queued(&self.consumer()).await;
        queued.retain(|message| message.topic.as_deref() == Some(topic));
        if count >= BULK {
            self.consumer.fetch_add(1, Ordering::Relaxed);
        }
        queued
    }
}

/// The suite and this destination's own cases, with the differences of one database.
macro_rules! suite {
    ($database:ty, with_relay { $($relayed:ident),* } except { $($left_out:ident: $reason:literal),* }) => {
        type Stand = crate::stand::InboxStand<$database>;

        outbox_broker_kit::conformance! {
            Stand {
                bytes_headers_and_id_arrive_unchanged,
                a_wrong_password_is_told_and_not_shown,
                a_repeated_message_is_stored_once,
                an_older_epoch_is_shut_out,
                a_relay_that_dies_loses_nothing,
                a_killed_server_loses_nothing,
                a_frozen_server_is_recognised,
                a_cut_in_a_batch_loses_nothing,
                a_network_that_is_silent_or_resets_loses_nothing,
                a_slow_network_only_takes_longer,
                security_option_is_obeyed_or_rejected,
            }
            with_relay { long_slow_link_causes_no_duplicates, $($relayed),* }
            except {
                what_a_writer_chooses_changes_no_delivery: "an inbox keeps one message of an id; a case below has the headers",
                a_structured_event_reads_back: "the queue has only one format",
                a_certificate_of_another_name_is_refused: "the store opens the connections, and its tests cover TLS",
                long_rotated_password_needs_no_restart: "the store opens the connections, and its tests cover rotation",
                long_moved_name_is_followed: "the store opens the connections, and its tests cover failovers",
                consumers_apply_each_message_once_and_in_order: "clients/conformance runs the consumers",
                a_failing_message_stops_no_other_worker: "clients/conformance runs the consumers",
                messages_of_a_key_keep_their_order: "no message is too large; a case below uses invalid ones",
                a_message_too_large_fails_alone: "the queue takes whatever a store does",
                a_missing_place_holds_up_its_own_messages_only: "all messages share one queue",
                a_forbidden_place_holds_up_its_own_messages_only: "all messages share one queue",
                a_full_place_holds_up_its_own_messages_only: "all messages share one queue; a case below fills it",
                $($left_out: $reason),*
            }
        }

        #[test]
        fn invalid_message_fails_alone() {
            GROUND.run_among_others(crate::cases::invalid_message_fails_alone);
        }

        #[test]
        fn headers_cannot_change_id_topic_or_key() {
            GROUND.run_among_others(crate::cases::headers_cannot_change_id_topic_or_key);
        }

        #[test]
        fn full_queue_is_no_outage_and_resumes() {
            GROUND.run_among_others(crate::cases::full_queue_is_no_outage_and_resumes);
        }
    };
}
pub(crate) use suite;
