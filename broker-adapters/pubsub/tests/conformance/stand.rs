//! Google's own fake of Pub/Sub behind a proxy, inspected without a client.

use std::collections::HashMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use outbox_broker_kit::conformance::{PASSWORD, Process, Proxy, Refusal, Server, Stand};
use outbox_broker_kit::{Adapter, Address, Opened};
use outbox_pubsub::ADAPTER;
use outbox_test_servers::pubsub;
use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde::Deserialize;
use tempfile::TempDir;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::block_in_place;
use tokio_rustls::TlsAcceptor;

use crate::google::{Google, TokenState};

pub struct PubsubStand {
    pub google: Google,
    pub folder: TempDir,
    process: Process,
    proxy: Proxy,
}

/// A message as the server shows it.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Stored {
    data: Option<String>,
    attributes: Option<HashMap<String, String>>,
    ordering_key: String,
}

pub fn topic(name: &str) -> String {
    format!("projects/shop/topics/{name}")
}

impl PubsubStand {
    /// Sends a control command to the server.
    pub fn ask(&self, command: &str) -> String {
        let answer = block_in_place(|| pubsub::ask(&self.process.get(), command));
        answer.expect("it answers")
    }

    /// An address with these credentials.
    pub fn address_with(&self, credentials: &std::path::Path, options: &str) -> Address {
        let (proxy, credentials) = (self.proxy.address(), credentials.display());
        let options = format!("credentials={credentials}{options}");
        let address = format!("pubsub://shop?endpoint=http://{proxy}&{options}");
        address.parse().expect("an address")
    }
}

#[async_trait::async_trait]
impl Stand for PubsubStand {
    /// With its attributes it is more than Google takes.
    const TOO_LARGE: usize = 10_000_000;

    async fn start() -> Self {
        let server = block_in_place(pubsub::start).expect("Pub/Sub starts");
        let token = format!("ya29.{PASSWORD}");
        pubsub::accept_tokens(&server, &[&token]).expect("written");
        let proxy = Proxy::start().await;
        proxy.lead_to(server.address().parse().expect("an address"));
        let google = Google::start(TokenState {
            password: PASSWORD.to_owned(),
            tokens: vec![token],
            seconds: 3_600,
            asked: 0,
        });
        let (google, folder) = (google.await, tempfile::tempdir().expect("a folder"));
        google.user(folder.path(), "right.json", PASSWORD);
        Self {
            google,
            folder,
            process: Process::new(server),
            proxy,
        }
    }

    fn adapter(&self) -> &'static Adapter {
        &ADAPTER
    }

    fn proxy(&self) -> &Proxy {
        &self.proxy
    }

    fn server(&self) -> &dyn Server {
        &self.process
    }

    fn address(&self, password: &str) -> Address {
        let folder = self.folder.path();
        let credentials = match password {
            PASSWORD => folder.join("right.json"),
            _ => self.google.user(folder, "wrong.json", password),
        };
        self.address_with(&credentials, "")
    }

    /// The fake has no TLS, so a proxy terminates it.
    async fn tls_address(&self, host: &str) -> Address {
        let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("made");
        let ca = self.folder.path().join(format!("{host}.pem"));
        std::fs::write(&ca, own.cert.pem()).expect("written");
        let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
        #[allow(deprecated, reason = "ring is our one crypto library")]
        let ring = Arc::new(rustls::crypto::ring::default_provider());
        let config =
            ServerConfig::builder_with_provider(ring).with_safe_default_protocol_versions();
        let config = config.expect("versions").with_no_client_auth();
        let config = config.with_single_cert(vec![own.cert.der().clone()], key.into());
        let mut config = config.expect("a certificate");
        config.alpn_protocols = vec![b"h2".to_vec()];
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("it listens").port();
        let server = self.proxy.address();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                // A client that distrusts the certificate disconnects.
                if let Ok(mut client) = acceptor.accept(client).await {
                    let mut server = TcpStream::connect(server).await.expect("it is there");
                    tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });
                }
            }
        });
        let credentials = self.folder.path().join("right.json");
        let (ca, credentials) = (ca.display(), credentials.display());
        let options = format!("endpoint=https://{host}:{port}&ca={ca}&credentials={credentials}");
        let address = format!("pubsub://shop?{options}");
        address.parse().expect("an address")
    }

    async fn create(&self, name: &str) {
        let made = self.ask(&format!("topic {}", topic(name)));
        assert_eq!(made.trim(), "null", "{name} is made");
    }

    /// Behind a subscription that keeps their order.
    async fn create_for_consumers(&self, name: &str) {
        self.create(name).await;
        let subscription = format!("projects/shop/subscriptions/{name}");
        let made = self.ask(&format!("subscription {subscription} {}", topic(name)));
        assert_eq!(made.trim(), "null");
    }

    fn source_address(&self, name: &str) -> Address {
        let right = self.folder.path().join("right.json");
        self.address_with(&right, &format!("&subscription={name}"))
    }

    /// Acknowledged messages are already stored, so this need not wait.
    async fn read(&self, name: &str, _count: usize) -> Vec<Opened> {
        let shown = self.ask(&format!("messages {}", topic(name)));
        let stored: Option<Vec<Stored>> = serde_json::from_str(&shown).expect("messages");
        let opened = stored.into_iter().flatten().map(|stored| {
            let mut attributes = stored.attributes.unwrap_or_default();
            let content_type = attributes.remove("content-type");
            let data = BASE64.decode(stored.data.unwrap_or_default());
            let data = data.expect("base64").into();
            let opened = Opened::of(attributes, content_type, data, "ce-");
            match opened.topic {
                Some(_) => assert_eq!(stored.ordering_key, opened.key.clone().unwrap_or_default()),
                None => assert_eq!(
                    opened.content_type, None,
                    "the raw format adds no attribute"
                ),
            }
            opened
        });
        opened.collect()
    }

    async fn spoil(&self, topic: &str, refusal: Refusal) {
        if refusal == Refusal::Forbidden {
            pubsub::forbid(&self.process.get(), &[topic]).expect("written");
        }
    }

    async fn mend(&self, topic: &str, refusal: Refusal) {
        match refusal {
            Refusal::Forbidden => pubsub::forbid(&self.process.get(), &[]).expect("written"),
            _ => self.create(topic).await,
        }
    }
}
