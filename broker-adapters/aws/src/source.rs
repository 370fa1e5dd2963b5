//! One queue of SQS, for consumers.
//!
//! SQS hides a received message for a visibility timeout, which the consumer extends while it
//! works. A dead process's messages reappear. A FIFO queue delivers a group's next messages, to any
//! process, once the earlier ones are deleted.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use aws_config::timeout::TimeoutConfig;
use aws_sdk_sqs::Config;
use aws_sdk_sqs::error::BuildError;
use aws_sdk_sqs::types::{
    BatchResultErrorEntry, ChangeMessageVisibilityBatchRequestEntry,
    DeleteMessageBatchRequestEntry, Message, MessageAttributeValue, MessageSystemAttributeName,
};
use outbox_broker_kit::{Delivery, Opened, Queue};
use outbox_core::SourceError;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::classify::Refusal;
use crate::entry::opened;
use crate::queues::Queues;

/// Messages of a request, by Amazon's own limit.
const BATCH: usize = 10;
/// The visibility timeout.
const HIDDEN_SECONDS: i32 = 30;
const EXTEND_INTERVAL: Duration = Duration::from_secs(10);
/// Longest wait for new messages, by Amazon's own limit: each request costs.
const WAIT_SECONDS: i32 = 20;
/// The timeout of a long poll.
const ANSWERED_WITHIN: Duration = Duration::from_secs(25);

/// What one queue hands out.
pub struct SqsQueue {
    held: Arc<Held>,
    /// The task that extends the held messages' visibility timeout. The first request starts it.
    keeping: OnceLock<AbortOnDropHandle<()>>,
}

struct Held {
    queues: Queues,
    name: String,
    /// Receipt handles of messages that were received, and not deleted yet.
    handles: Mutex<BTreeSet<String>>,
}

impl SqsQueue {
    pub fn new(queues: Queues, name: String) -> Self {
        let held = Held {
            queues,
            name,
            handles: Mutex::default(),
        };
        Self {
            held: Arc::new(held),
            keeping: OnceLock::new(),
        }
    }
}

impl Held {
    async fn url(&self) -> Result<String, SourceError> {
        self.queues.url(&self.name).await.map_err(outage)
    }

    async fn receive(&self, most: usize) -> Result<Vec<Message>, SourceError> {
        let asked = self.queues.client.receive_message();
        let asked = asked
            .queue_url(self.url().await?)
            .max_number_of_messages(most.min(BATCH) as i32)
            .visibility_timeout(HIDDEN_SECONDS)
            .wait_time_seconds(WAIT_SECONDS)
            .message_system_attribute_names(MessageSystemAttributeName::MessageGroupId)
            .message_attribute_names("All");
        let patience = TimeoutConfig::builder().operation_timeout(ANSWERED_WITHIN);
        let patient = Config::builder().timeout_config(patience.build());
        let answer = asked.customize().config_override(patient).send().await;
        let answer = answer.map_err(|error| outage(Refusal::of(&error)))?;
        Ok(answer.messages.unwrap_or_default())
    }

    async fn delete(&self, handles: &[String]) -> Result<(), SourceError> {
        let entry = |(n, handle): (usize, &String)| {
            let entry = DeleteMessageBatchRequestEntry::builder().id(n.to_string());
            entry.receipt_handle(handle).build()
        };
        let entries: Result<_, BuildError> = handles.iter().enumerate().map(entry).collect();
        let asked = self.queues.client.delete_message_batch();
        let asked = asked.queue_url(self.url().await?);
        let asked = asked.set_entries(Some(entries.map_err(|e| outage(Refusal::unbuilt(&e)))?));
        let answer = asked.send().await;
        self.pass_over(&answer.map_err(|error| outage(Refusal::of(&error)))?.failed);
        Ok(())
    }

    /// Sets the visibility timeout of the held messages.
    async fn hide(&self, seconds: i32) -> Result<(), SourceError> {
        let handles: Vec<_> = self.handles().iter().cloned().collect();
        for handles in handles.chunks(BATCH) {
            let entry = |(n, handle): (usize, &String)| {
                let entry = ChangeMessageVisibilityBatchRequestEntry::builder().id(n.to_string());
                let entry = entry.receipt_handle(handle);
                entry.visibility_timeout(seconds).build()
            };
            let entries: Result<_, BuildError> = handles.iter().enumerate().map(entry).collect();
            let asked = self.queues.client.change_message_visibility_batch();
            let asked = asked.queue_url(self.url().await?);
            let asked = asked.set_entries(Some(entries.map_err(|e| outage(Refusal::unbuilt(&e)))?));
            let answer = asked.send().await;
            self.pass_over(&answer.map_err(|error| outage(Refusal::of(&error)))?.failed);
        }
        Ok(())
    }

    /// A message with an expired receipt is redelivered, and the inbox deduplicates it.
    fn pass_over(&self, failed: &[BatchResultErrorEntry]) {
        for BatchResultErrorEntry { code, message, .. } in failed {
            tracing::debug!(
                queue = self.name,
                code,
                message,
                "this process no longer holds the message"
            );
        }
    }

    async fn keep(&self) {
        loop {
            tokio::time::sleep(EXTEND_INTERVAL).await;
            if let Err(error) = self.hide(HIDDEN_SECONDS).await {
                tracing::warn!(
                    queue = self.name, %error,
                    "cannot extend the visibility timeout; other processes may receive the \
                     messages"
                );
            }
        }
    }

    fn handles(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.handles.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl Queue for SqsQueue {
    type Tag = String;

    async fn receive(&self, most: usize) -> Result<Vec<Delivery<String>>, SourceError> {
        self.keeping.get_or_init(|| {
            let held = self.held.clone();
            AbortOnDropHandle::new(tokio::spawn(async move { held.keep().await }))
        });
        let messages = self.held.receive(most).await?;
        let deliveries = messages.into_iter().map(|mut message| Delivery {
            tag: message.receipt_handle.take().unwrap_or_default(),
            message: known(message),
        });
        let deliveries: Vec<_> = deliveries.collect();
        let handles = deliveries.iter().map(|delivery| delivery.tag.clone());
        self.held.handles().extend(handles);
        Ok(deliveries)
    }

    async fn settle(&self, tags: Vec<String>) -> Result<(), SourceError> {
        for tags in tags.chunks(BATCH) {
            self.held.delete(tags).await?;
            let mut handles = self.held.handles();
            for tag in tags {
                handles.remove(tag);
            }
        }
        Ok(())
    }

    async fn close(&self) {
        if let Some(keeping) = self.keeping.get() {
            keeping.abort();
        }
        if let Err(error) = self.held.hide(0).await {
            tracing::debug!(
                %error,
                "cannot release messages; they reappear after the visibility timeout"
            );
        }
    }
}

/// A message of another producer is known by the id that Amazon gave it, and its group is its key.
fn known(message: Message) -> Opened {
    let attributes = message.message_attributes.unwrap_or_default().into_iter();
    let attributes = attributes.filter_map(|(name, value)| Some((name, text(value)?)));
    let mut opened = opened(message.body.unwrap_or_default(), attributes.collect());
    if opened.id.is_none() {
        let id = message.message_id.unwrap_or_default();
        opened.id = Uuid::parse_str(&id).ok();
    }
    // The raw format has no key attribute either. There, a message without a key has its id as
    // group.
    if opened.topic.is_none() {
        let mut attributes = message.attributes.unwrap_or_default();
        let group = attributes.remove(&MessageSystemAttributeName::MessageGroupId);
        let group = group.filter(|group| Uuid::parse_str(group).ok() != opened.id);
        opened.key = opened.key.or(group);
    }
    opened
}

fn text(value: MessageAttributeValue) -> Option<String> {
    let binary = value.binary_value.as_ref();
    let binary = binary.map(|bytes| String::from_utf8_lossy(bytes.as_ref()).into_owned());
    value.string_value.or(binary)
}

fn outage(refusal: Refusal) -> SourceError {
    SourceError::Outage(refusal.text)
}

#[cfg(test)]
mod tests {
    use aws_sdk_sqs::primitives::Blob;

    use super::*;

    #[test]
    fn binary_attribute_becomes_text() {
        let value = MessageAttributeValue::builder().data_type("Binary");
        let value = value.binary_value(Blob::new(*b"a\xffb")).build();
        let value = value.expect("an attribute");
        assert_eq!(text(value).as_deref(), Some("a\u{fffd}b"));
    }
}
