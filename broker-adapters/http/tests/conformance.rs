//! The conformance suite, against a receiver of its own in Python.

use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use outbox_broker_kit::conformance::{PASSWORD, Proxy, Refusal, Server, Stand};
use outbox_broker_kit::{Adapter, Address, Opened};
use outbox_test_servers::{Greeting, free_port};
use percent_encoding::percent_decode_str;

/// Headers that are HTTP's or the adapter's, and not the message's.
const OF_THE_REQUEST: [&str; 9] = [
    "accept",
    "authorization",
    "content-length",
    "content-type",
    "host",
    "idempotency-key",
    "user-agent",
    "webhook-id",
    "webhook-timestamp",
];

/// The receiver stores accepted messages in `taken`, and rejects those that `places` selects.
struct Receiver {
    process: Process,
    folder: PathBuf,
    proxy: Proxy,
    tls_port: u16,
}

struct Process(Mutex<outbox_test_servers::Server>);

impl Process {
    fn get(&self) -> MutexGuard<'_, outbox_test_servers::Server> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Server for Process {
    fn kill(&self) {
        self.get().kill().expect("killed");
    }

    fn restart(&self) {
        let mut server = self.get();
        if server.pid().is_none() {
            server.restart().expect("it starts again");
        }
    }

    fn pause(&self) {
        self.get().pause().expect("frozen");
    }

    fn resume(&self) {
        let server = self.get();
        if server.pid().is_some() {
            server.resume().expect("it goes on");
        }
    }
}

#[async_trait]
impl Stand for Receiver {
    const HAS_AMBIGUOUS_FAILURES: bool = true;

    async fn start() -> Self {
        let greeting = Greeting {
            say: b"HEAD / HTTP/1.0\r\n\r\n",
            hear: b"401",
        };
        let mut server = outbox_test_servers::Server::empty("http", greeting).expect("a folder");
        let folder = server.folder().to_owned();
        let login = BASE64.encode(format!("shop:{PASSWORD}"));
        std::fs::write(folder.join("login"), format!("Basic {login}")).expect("written");
        let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("made");
        let (certificate, key) = (own.cert.pem(), own.signing_key.serialize_pem());
        std::fs::write(folder.join("ca.pem"), &certificate).expect("written");
        std::fs::write(folder.join("tls.pem"), key + &certificate).expect("written");
        let tls_port = free_port().expect("a port is free");
        let mut command = Command::new("python3");
        command
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/receiver.py"))
            .args([server.port().to_string(), tls_port.to_string()]);
        server.spawn(command).expect("Python 3 is installed");
        let proxy = Proxy::start().await;
        proxy.lead_to(([127, 0, 0, 1], server.port()).into());
        Self {
            process: Process(Mutex::new(server)),
            folder,
            proxy,
            tls_port,
        }
    }

    fn adapter(&self) -> &'static Adapter {
        &outbox_http::ADAPTER
    }

    fn proxy(&self) -> &Proxy {
        &self.proxy
    }

    fn server(&self) -> &dyn Server {
        &self.process
    }

    fn address(&self, password: &str) -> Address {
        let place = self.proxy.address();
        // The adapter's default timeout is longer than the suite's.
        let options = "allow_private=true&timeout=5s";
        let address = format!("http://shop:{password}@{place}/in/{{topic}}?{options}");
        address.parse().expect("an address")
    }

    async fn tls_address(&self, host: &str) -> Address {
        let (port, ca) = (self.tls_port, self.folder.join("ca.pem"));
        let options = format!("allow_private=true&ca={}", ca.display());
        let address = format!("https://shop:{PASSWORD}@{host}:{port}/in/{{topic}}?{options}");
        address.parse().expect("an address")
    }

    async fn create(&self, topic: &str) {
        std::fs::write(self.folder.join("places").join(topic), "").expect("written");
    }

    async fn read(&self, topic: &str, count: usize) -> Vec<Opened> {
        let file = self.folder.join("taken").join(topic);
        loop {
            let lines = std::fs::read_to_string(&file).unwrap_or_default();
            let taken: Vec<_> = lines.lines().map(opened).collect();
            let mut ids: Vec<_> = taken.iter().map(|taken| taken.id).collect();
            ids.sort();
            ids.dedup();
            if ids.len() >= count {
                return taken;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn spoil(&self, topic: &str, refusal: Refusal) {
        let status = match refusal {
            Refusal::Missing => return,
            Refusal::Forbidden => "403",
            Refusal::Full => "503",
        };
        std::fs::write(self.folder.join("places").join(topic), status).expect("written");
    }

    async fn mend(&self, topic: &str, _refusal: Refusal) {
        self.create(topic).await;
    }
}

/// Decodes every value, as the manual describes.
fn opened(line: &str) -> Opened {
    let line: serde_json::Value = serde_json::from_str(line).expect("a line is JSON");
    let body = BASE64.decode(line["body"].as_str().expect("a body"));
    let headers = line["headers"].as_array().expect("headers").iter();
    let headers = headers.map(|header| {
        let value = percent_decode_str(header[1].as_str().expect("a value"));
        let value = value.decode_utf8().expect("UTF-8").into_owned();
        (header[0].as_str().expect("a name").to_owned(), value)
    });
    let headers: Vec<_> = headers.collect();
    let content_type = headers.iter().find(|(name, _)| name == "content-type");
    let content_type = content_type.map(|(_, value)| value.clone());
    let id = headers.iter().find(|(name, _)| name == "webhook-id");
    let id = id.and_then(|(_, id)| id.parse().ok());
    let own = headers.into_iter();
    let own = own.filter(|(name, _)| !OF_THE_REQUEST.contains(&name.as_str()));
    let mut opened = Opened::of(own, content_type, body.expect("base64").into(), "ce-");
    // The raw format has no CloudEvents attributes.
    if opened.topic.is_none() {
        assert_eq!(opened.id, None);
        opened.id = id;
    }
    opened
}

outbox_broker_kit::conformance! {
    Receiver {
        bytes_headers_and_id_arrive_unchanged,
        what_a_writer_chooses_changes_no_delivery,
        a_structured_event_reads_back,
        raw_format_adds_only_the_id,
        messages_of_a_key_keep_their_order,
        a_message_too_large_fails_alone,
        a_missing_place_holds_up_its_own_messages_only,
        a_forbidden_place_holds_up_its_own_messages_only,
        a_full_place_holds_up_its_own_messages_only,
        a_wrong_password_is_told_and_not_shown,
        a_certificate_of_another_name_is_refused,
        a_relay_that_dies_loses_nothing,
        a_killed_server_loses_nothing,
        a_frozen_server_is_recognised,
        a_cut_in_a_batch_loses_nothing,
        a_network_that_is_silent_or_resets_loses_nothing,
        a_slow_network_only_takes_longer,
        security_option_is_obeyed_or_rejected,
        long_rotated_password_needs_no_restart,
        long_moved_name_is_followed,
    }
    with_relay {
        missing_target_uses_no_attempts,
        full_target_uses_no_attempts,
        long_slow_link_causes_no_duplicates,
        long_outage_uses_no_retry_attempts,
        long_message_that_ends_connections_fails_alone,
    }
    except {
        consumers_apply_each_message_once_and_in_order: "the adapter publishes only",
        a_failing_message_stops_no_other_worker: "the adapter publishes only",
        a_repeated_message_is_stored_once: "whether it is, is the receiver's business",
        an_older_epoch_is_shut_out: "receivers know nothing of epochs",
    }
}
