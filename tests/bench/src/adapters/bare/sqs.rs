//! SQS.

use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use aws_sdk_sqs::config::{BehaviorVersion, Credentials, Region};
use aws_sdk_sqs::types::{MessageAttributeValue, QueueAttributeName, SendMessageBatchRequestEntry};
use outbox_broker_kit::Address;

use super::{Client, Wrapped};

/// The AWS SDK, with batches into a FIFO queue.
pub struct Sqs {
    client: aws_sdk_sqs::Client,
    queue: String,
    url: String,
}

impl Sqs {
    pub async fn connect(address: String) -> Result<Box<dyn Client>> {
        let address: Address = address.parse()?;
        let config = aws_sdk_sqs::Config::builder()
            .behavior_version(BehaviorVersion::latest())
            .http_client(aws_smithy_http_client::Builder::new().build_http())
            .region(Region::new("eu-central-1"))
            .endpoint_url(address.option("endpoint").context("an endpoint")?)
            .credentials_provider(Credentials::new("KEY", "secret", None, None, "bench"));
        let client = aws_sdk_sqs::Client::from_conf(config.build());
        let queue = address.path().trim_start_matches('/').to_owned();
        let url = create(&client, &queue).await?;
        Ok(Box::new(Self { client, queue, url }))
    }
}

/// Creates a FIFO queue and returns its URL.
async fn create(client: &aws_sdk_sqs::Client, queue: &str) -> Result<String> {
    let request = client.create_queue().queue_name(queue);
    let request = request.attributes(QueueAttributeName::FifoQueue, "true");
    request.send().await?.queue_url.context("the queue's URL")
}

#[async_trait]
impl Client for Sqs {
    fn prefix(&self) -> &'static str {
        "ce_"
    }

    fn width(&self) -> usize {
        16
    }

    fn group(&self) -> usize {
        10
    }

    async fn send(&self, messages: &[Wrapped<'_>]) -> Result<()> {
        let mut request = self.client.send_message_batch().queue_url(&self.url);
        for (n, (message, envelope)) in messages.iter().enumerate() {
            let mut entry = SendMessageBatchRequestEntry::builder()
                .id(n.to_string())
                .message_body(std::str::from_utf8(&envelope.payload)?)
                .set_message_group_id(message.key.as_deref().map(str::to_owned))
                .message_deduplication_id(format!("{}-{}", message.id, message.seq));
            let headers = envelope.headers.iter();
            let headers = headers.map(|(name, value)| (name.as_ref(), value.as_ref()));
            for (name, value) in headers.chain([("content-type", envelope.content_type)]) {
                let attribute = MessageAttributeValue::builder().data_type("String");
                entry = entry.message_attributes(name, attribute.string_value(value).build()?);
            }
            request = request.entries(entry.build()?);
        }
        let failed = request.send().await?.failed;
        ensure!(failed.is_empty(), "not stored: {failed:?}");
        Ok(())
    }

    async fn clear(&self) -> Result<()> {
        // Each run of the relay sends the same IDs, which a purged queue could still drop.
        let deleted = self.client.delete_queue().queue_url(&self.url);
        deleted.send().await?;
        create(&self.client, &self.queue).await.map(drop)
    }
}
