//! The conformance suite against moto: FIFO topics, each with a FIFO queue behind it.

use std::path::PathBuf;
use std::sync::Arc;

use crate::stand::{Reader, name_of};
use aws_sdk_sns::Client;
use aws_sdk_sns::config::{BehaviorVersion, Credentials, Region};
use aws_smithy_http_client::Builder;
use outbox_broker_kit::conformance::consuming::{Inbox, applied, consume, expect_order, publish};
use outbox_broker_kit::conformance::{Process, Proxy, Relay, Server, Stand, judge};
use outbox_broker_kit::testing::pending;
use outbox_broker_kit::{Adapter, Address, Opened};
use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

/// moto's account id.
const ACCOUNT: &str = "123456789012";

struct Moto {
    folder: PathBuf,
    process: Process,
    proxy: Proxy,
    reader: Reader,
    topics: Client,
}

#[async_trait::async_trait]
impl Stand for Moto {
    /// The body is encoded, and the attributes count.
    const LARGEST: usize = 190_000;

    async fn start() -> Self {
        let server = outbox_test_servers::moto::start().expect("moto starts");
        let (proxy, reader) = (Proxy::start().await, Reader::new(server.url()).await);
        proxy.lead_to(([127, 0, 0, 1], server.port()).into());
        let config = aws_sdk_sns::Config::builder()
            .behavior_version(BehaviorVersion::latest())
            .http_client(Builder::new().build_http())
            .region(Region::new("eu-central-1"))
            .endpoint_url(server.url())
            .credentials_provider(Credentials::new("reader", "reader", None, None, "test"));
        let topics = Client::from_conf(config.build());
        // Moto loads a service on its first request, which can outlast the adapter's timeout.
        topics.list_topics().send().await.expect("moto serves SNS");
        Self {
            folder: server.folder().to_owned(),
            process: Process::new(server),
            proxy,
            reader,
            topics,
        }
    }

    fn adapter(&self) -> &'static Adapter {
        &outbox_aws::ADAPTER
    }

    fn proxy(&self) -> &Proxy {
        &self.proxy
    }

    fn server(&self) -> &dyn Server {
        &self.process
    }

    fn address(&self, password: &str) -> Address {
        let endpoint = format!("http://{}", self.proxy.address());
        let place = format!("eu-central-1/{ACCOUNT}/{{topic}}.fifo");
        let address = format!("sns://KEY:{password}@{place}?endpoint={endpoint}");
        address.parse().expect("an address")
    }

    /// moto has no TLS, so a proxy terminates it.
    async fn tls_address(&self, host: &str) -> Address {
        let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("made");
        let ca = self.folder.join(format!("{host}.pem"));
        std::fs::write(&ca, own.cert.pem()).expect("written");
        let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
        #[allow(deprecated, reason = "ring is our one crypto library")]
        let ring = Arc::new(rustls::crypto::ring::default_provider());
        let config =
            ServerConfig::builder_with_provider(ring).with_safe_default_protocol_versions();
        let config = config.expect("versions").with_no_client_auth();
        let config = config.with_single_cert(vec![own.cert.der().clone()], key.into());
        let acceptor = TlsAcceptor::from(Arc::new(config.expect("a certificate")));
        let listener = TcpListener::bind("127.0.0.1:0")
            .await
            .expect("a port is free");
        let port = listener.local_addr().expect("it listens").port();
        let moto = self.proxy.address();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                // A client that distrusts the certificate disconnects.
                if let Ok(mut client) = acceptor.accept(client).await {
                    let mut server = TcpStream::connect(moto).await.expect("moto is there");
                    tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });
                }
            }
        });
        let place = format!("eu-central-1/{ACCOUNT}/{{topic}}.fifo");
        let options = format!("endpoint=https://{host}:{port}&ca={}", ca.display());
        let address = format!("sns://KEY:any@{place}?{options}");
        address.parse().expect("an address")
    }

    async fn create(&self, topic: &str) {
        self.reader.create(topic).await;
        let asked = self.topics.create_topic().name(name_of(topic));
        let made = asked.attributes("FifoTopic", "true").send().await;
        let made = made.expect("a topic is made");
        let subscribed = self.topics.subscribe().protocol("sqs");
        let queue = format!("arn:aws:sqs:eu-central-1:{ACCOUNT}:{}", name_of(topic));
        let subscribed = subscribed.set_topic_arn(made.topic_arn).endpoint(queue);
        let subscribed = subscribed.attributes("RawMessageDelivery", "true");
        subscribed.send().await.expect("the queue is subscribed");
    }

    fn source_address(&self, topic: &str) -> Address {
        crate::stand::source_address(self.proxy(), topic)
    }

    async fn read(&self, topic: &str, count: usize) -> Vec<Opened> {
        self.reader.read(topic, count).await
    }
}

outbox_broker_kit::conformance! {
    Moto {
        bytes_headers_and_id_arrive_unchanged,
        what_a_writer_chooses_changes_no_delivery,
        a_structured_event_reads_back,
        raw_format_adds_only_the_id,
        a_message_too_large_fails_alone,
        a_certificate_of_another_name_is_refused,
        security_option_is_obeyed_or_rejected,
        long_moved_name_is_followed,
    }
    with_relay {
        long_slow_link_causes_no_duplicates,
        long_outage_uses_no_retry_attempts,
        long_message_that_ends_connections_fails_alone,
    }
    except {
        long_rotated_password_needs_no_restart: "moto takes any credentials",
        consumers_apply_each_message_once_and_in_order: "moto gives one group to two consumers: see below",
        a_failing_message_stops_no_other_worker: "the source is the same: see sqs.rs",
        messages_of_a_key_keep_their_order: "a thousand messages take moto minutes: see below for fewer",
        a_missing_place_holds_up_its_own_messages_only: "likewise: see below",
        a_relay_that_dies_loses_nothing: "likewise; see the suite of SQS",
        a_frozen_server_is_recognised: "likewise; the suite of SQS drives the same code through it",
        a_cut_in_a_batch_loses_nothing: "likewise; the suite of SQS drives the same code through it",
        a_network_that_is_silent_or_resets_loses_nothing: "likewise; see the suite of SQS",
        a_slow_network_only_takes_longer: "likewise; see the suite of SQS",
        a_killed_server_loses_nothing: "moto keeps everything in memory",
        a_forbidden_place_holds_up_its_own_messages_only: "moto takes any credentials",
        a_full_place_holds_up_its_own_messages_only: "no topic of Amazon's is ever full",
        a_wrong_password_is_told_and_not_shown: "moto takes any credentials",
        a_repeated_message_is_stored_once: "a topic remembers messages for five minutes only",
        an_older_epoch_is_shut_out: "topics know nothing of epochs",
    }
}

#[test]
fn a_missing_topic_holds_up_its_own_messages_and_others_keep_their_order() {
    GROUND.run("few", async |stand: &Moto| {
        stand.create("there").await;
        let message = |n: i64| match n % 4 {
            0 => pending(n, "missing", None),
            key => pending(n, "there", Some(&format!("k{key}"))),
        };
        let (missing, there): (Vec<_>, Vec<_>) = (1..=60)
            .map(message)
            .partition(|message| &*message.topic == "missing");
        let relay = Relay::to(stand).await;
        let mending = async {
            relay
                .until(|now| now.sent == there.len() && now.held > 0)
                .await;
            stand.create("missing").await;
        };
        let all = missing.iter().chain(&there).cloned().collect();
        let (failed, ()) = tokio::join!(relay.send(all), mending);
        assert!(failed.is_empty(), "an attempt was burnt: {:?}", failed[0].1);
        judge(&there, &stand.read("there", there.len()).await, true);
        // A topic drops messages until its queue subscribes, so these are not read back. The
        // absence of failures shows that all were accepted.
    });
}

/// What the first one has not deleted comes again, in its old order. They do not read at the same
/// time: moto would give both of them messages of one group, as Amazon does not.
#[test]
fn a_consumer_that_replaces_another_keeps_the_order_of_each_key() {
    const COUNT: usize = 150;
    GROUND.run("replaced", async |stand: &Moto| {
        stand.create("replaced").await;
        publish(stand, "replaced", 1..=COUNT).await;
        let inbox = Inbox::new();
        for part in [COUNT / 3, COUNT] {
            let stop = CancellationToken::new();
            let running = consume(stand, "replaced", &inbox, &stop).await;
            applied(&inbox, part).await;
            stop.cancel();
            running.await.expect("no panic").expect("it stops");
        }
        expect_order(&inbox);
        assert_eq!(inbox.effects().len(), COUNT);
    });
}
