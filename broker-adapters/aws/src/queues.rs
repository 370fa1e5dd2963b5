//! SQS.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use async_trait::async_trait;
use aws_config::SdkConfig;
use aws_sdk_sqs::Client;
use aws_sdk_sqs::error::BuildError;
use aws_sdk_sqs::types::{MessageAttributeValue, SendMessageBatchRequestEntry};

use crate::classify::Refusal;
use crate::entry::Entry;
use crate::service::{Results, Service, results};

/// The queues of one account.
pub struct Queues {
    pub client: Client,
    account: Option<String>,
    /// URLs by name. A recreated queue keeps its URL.
    urls: Mutex<HashMap<String, String>>,
}

impl Queues {
    pub fn new(config: &SdkConfig, account: Option<String>) -> Self {
        Self {
            client: Client::new(config),
            account,
            urls: Mutex::default(),
        }
    }

    /// Where the queue called `name` is.
    pub async fn url(&self, name: &str) -> Result<String, Refusal> {
        let urls = || self.urls.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(url) = urls().get(name) {
            return Ok(url.clone());
        }
        let asked = self.client.get_queue_url().queue_name(name);
        let asked = asked.set_queue_owner_aws_account_id(self.account.clone());
        let found = asked.send().await.map_err(|error| Refusal::of(&error))?;
        let url = found.queue_url.unwrap_or_default();
        urls().insert(name.to_owned(), url.clone());
        Ok(url)
    }
}

#[async_trait]
impl Service for Queues {
    async fn find(&self, name: &str) -> Result<(), Refusal> {
        self.url(name).await.map(drop)
    }

    async fn send(&self, name: &str, entries: &[Entry]) -> Result<Results, Refusal> {
        let url = self.url(name).await?;
        let numbered = entries.iter().enumerate();
        let encoded = numbered.map(|(n, entry)| encoded(n, entry));
        let encoded = encoded.collect::<Result<_, _>>();
        let request = self.client.send_message_batch().queue_url(url);
        let request = request.set_entries(Some(encoded.map_err(|e| Refusal::unbuilt(&e))?));
        let answer = request.send().await.map_err(|error| Refusal::of(&error))?;
        let sent = answer.successful.iter().map(|entry| &*entry.id);
        let refused = answer.failed.iter();
        let refused = refused.map(|entry| (&*entry.id, &*entry.code, entry.message.as_deref()));
        Ok(results(entries.len(), sent, refused))
    }
}

fn encoded(n: usize, entry: &Entry) -> Result<SendMessageBatchRequestEntry, BuildError> {
    let attribute = |(name, value): &(String, String)| {
        let typed = MessageAttributeValue::builder().data_type("String");
        Ok((name.clone(), typed.string_value(value).build()?))
    };
    let attributes = entry.attributes.iter().map(attribute);
    let fifo = entry.fifo.as_ref();
    SendMessageBatchRequestEntry::builder()
        .id(n.to_string())
        .message_body(&entry.body)
        .set_message_attributes(Some(attributes.collect::<Result<_, BuildError>>()?))
        .set_message_group_id(fifo.map(|fifo| fifo.group.clone()))
        .set_message_deduplication_id(fifo.map(|fifo| fifo.deduplication.clone()))
        .build()
}
