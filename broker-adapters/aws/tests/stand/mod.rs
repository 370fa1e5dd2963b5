//! A queue reader on Amazon's own client, for both fixtures.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use aws_config::{BehaviorVersion, Region};
use aws_sdk_sqs::Client;
use aws_sdk_sqs::config::Credentials;
use aws_sdk_sqs::types::{DeleteMessageBatchRequestEntry, Message, QueueAttributeName};
use aws_smithy_http_client::Builder;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use outbox_broker_kit::conformance::{PASSWORD, Proxy};
use outbox_broker_kit::{Address, Opened};

/// Longer than any stored message takes to arrive.
const ENOUGH: Duration = Duration::from_secs(30);

/// Where the queue of `topic` is consumed.
pub fn source_address(proxy: &Proxy, topic: &str) -> Address {
    let (proxy, queue) = (proxy.address(), name_of(topic));
    let address = format!("sqs://KEY:{PASSWORD}@eu-central-1/{queue}?endpoint=http://{proxy}");
    address.parse().expect("an address")
}

/// Makes FIFO queues, and reads them.
pub struct Reader {
    pub client: Client,
}

impl Reader {
    pub async fn new(endpoint: &str) -> Self {
        let config = aws_config::defaults(BehaviorVersion::latest())
            .http_client(Builder::new().build_http())
            .region(Region::new("eu-central-1"))
            .endpoint_url(endpoint)
            .credentials_provider(Credentials::new("reader", "reader", None, None, "test"));
        let client = Client::new(&config.load().await);
        Self { client }
    }

    /// The queue of `topic`, and its URL.
    pub async fn create(&self, topic: &str) -> String {
        let asked = self.client.create_queue().queue_name(name_of(topic));
        let asked = asked.attributes(QueueAttributeName::FifoQueue, "true");
        let made = asked.send().await.expect("a queue is made");
        made.queue_url.expect("it has a URL")
    }

    /// Everything that is in the queue of `topic`, once there are `count` different messages.
    pub async fn read(&self, topic: &str, count: usize) -> Vec<Opened> {
        let url = self.create(topic).await;
        let (mut read, mut ids, mut last) = (Vec::new(), HashSet::new(), Instant::now());
        loop {
            let asked = self.client.receive_message().queue_url(&url);
            let asked = asked
                .max_number_of_messages(10)
                .message_attribute_names("All");
            let messages = asked
                .send()
                .await
                .expect("an answer")
                .messages
                .unwrap_or_default();
            // A message that has not arrived by then is lost, which `judge` reports.
            if messages.is_empty() && (ids.len() >= count || last.elapsed() > ENOUGH) {
                return read;
            }
            if !messages.is_empty() {
                last = Instant::now();
                let read = messages.iter().enumerate().map(|(n, message)| {
                    let entry = DeleteMessageBatchRequestEntry::builder().id(n.to_string());
                    let entry = entry.set_receipt_handle(message.receipt_handle.clone());
                    entry.build().expect("it has a handle")
                });
                let deleted = self.client.delete_message_batch().queue_url(&url);
                let deleted = deleted.set_entries(Some(read.collect())).send().await;
                assert!(deleted.expect("an answer").failed.is_empty());
            }
            for message in messages {
                let opened = opened(message);
                ids.insert(opened.id);
                read.push(opened);
            }
        }
    }
}

/// As the adapter names queues and topics.
pub fn name_of(topic: &str) -> String {
    format!("{}.fifo", topic.replace('.', "-"))
}

/// Decodes a message as the manual describes.
fn opened(message: Message) -> Opened {
    let attributes = message.message_attributes.unwrap_or_default().into_iter();
    let attributes = attributes.map(|(name, value)| (name, value.string_value.unwrap_or_default()));
    let mut headers: HashMap<String, String> = attributes.collect();
    if let Some(rest) = headers.remove("headers") {
        let rest: HashMap<String, String> = serde_json::from_str(&rest).expect("an object");
        headers.extend(rest);
    }
    let body = message.body.unwrap_or_default();
    let payload = match headers.remove("content-transfer-encoding") {
        Some(_) => BASE64.decode(body.trim()).expect("base64"),
        None => body.into_bytes(),
    };
    let content_type = headers.remove("content-type");
    Opened::of(headers, content_type, payload.into(), "ce_")
}
