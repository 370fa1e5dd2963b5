//! Webhooks.

use anyhow::Result;
use async_trait::async_trait;

use super::{Client, Wrapped};
use crate::load::TOPIC;

/// reqwest, over as many connections as there are requests.
pub struct Http {
    client: reqwest::Client,
    url: reqwest::Url,
}

impl Http {
    pub async fn connect(address: String) -> Result<Box<dyn Client>> {
        outbox_relay::ensure_crypto_provider();
        let url = address.split('?').next().unwrap_or_default();
        let client = reqwest::Client::builder().no_proxy();
        Ok(Box::new(Self {
            client: client.user_agent("outbox/0.1.0").build()?,
            url: url.replace("{topic}", TOPIC).parse()?,
        }))
    }
}

#[async_trait]
impl Client for Http {
    fn prefix(&self) -> &'static str {
        "ce-"
    }

    fn width(&self) -> usize {
        100
    }

    async fn send(&self, messages: &[Wrapped<'_>]) -> Result<()> {
        let (message, envelope) = &messages[0];
        let id = message.id.to_string();
        let mut request = self.client.post(self.url.clone());
        for (name, value) in &envelope.headers {
            request = request.header(name.as_ref(), value.as_ref());
        }
        request = request.header("content-type", envelope.content_type);
        request = request
            .header("idempotency-key", &id)
            .header("webhook-id", &id)
            .header("webhook-timestamp", message.created_at.timestamp());
        let answer = request.body(envelope.payload.clone()).send().await?;
        answer.error_for_status()?.bytes().await?;
        Ok(())
    }
}
