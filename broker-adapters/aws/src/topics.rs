//! SNS.

use async_trait::async_trait;
use aws_config::SdkConfig;
use aws_sdk_sns::Client;
use aws_sdk_sns::error::{BuildError, ProvideErrorMetadata};
use aws_sdk_sns::types::{MessageAttributeValue, PublishBatchRequestEntry};

use crate::classify::Refusal;
use crate::entry::Entry;
use crate::service::{Results, Service, results};

/// The topics of one account.
pub struct Topics {
    client: Client,
    /// The part of an ARN before the topic's name.
    prefix: String,
}

impl Topics {
    pub fn new(config: &SdkConfig, region: &str, account: &str) -> Self {
        let partition = partition(region);
        Self {
            client: Client::new(config),
            prefix: format!("arn:{partition}:sns:{region}:{account}:"),
        }
    }

    fn arn(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }
}

#[async_trait]
impl Service for Topics {
    async fn find(&self, name: &str) -> Result<(), Refusal> {
        let asked = self.client.get_topic_attributes().topic_arn(self.arn(name));
        match asked.send().await {
            Ok(_) => Ok(()),
            // Amazon knows the caller, and publishing needs only sns:Publish.
            Err(error) if error.code() == Some("AuthorizationError") => Ok(()),
            Err(error) => Err(Refusal::of(&error)),
        }
    }

    async fn send(&self, name: &str, entries: &[Entry]) -> Result<Results, Refusal> {
        let numbered = entries.iter().enumerate();
        let encoded = numbered.map(|(n, entry)| encoded(n, entry));
        let encoded = encoded.collect::<Result<_, _>>();
        let request = self.client.publish_batch().topic_arn(self.arn(name));
        let encoded = encoded.map_err(|e| Refusal::unbuilt(&e))?;
        let request = request.set_publish_batch_request_entries(Some(encoded));
        let answer = request.send().await.map_err(|error| Refusal::of(&error))?;
        let sent = answer.successful().iter().filter_map(|entry| entry.id());
        let refused = answer.failed().iter();
        let refused = refused.map(|entry| (&*entry.id, &*entry.code, entry.message.as_deref()));
        Ok(results(entries.len(), sent, refused))
    }
}

/// Returns the partition of `region`, which is part of every ARN. The SDK keeps its table private.
fn partition(region: &str) -> &'static str {
    const PREFIXES: [(&str, &str); 7] = [
        ("cn-", "aws-cn"),
        ("eu-isoe-", "aws-iso-e"),
        ("eusc-", "aws-eusc"),
        ("us-gov-", "aws-us-gov"),
        ("us-iso-", "aws-iso"),
        ("us-isob-", "aws-iso-b"),
        ("us-isof-", "aws-iso-f"),
    ];
    let found = PREFIXES
        .iter()
        .find(|(prefix, _)| region.starts_with(prefix));
    found.map_or("aws", |(_, partition)| partition)
}

fn encoded(n: usize, entry: &Entry) -> Result<PublishBatchRequestEntry, BuildError> {
    let attribute = |(name, value): &(String, String)| {
        let typed = MessageAttributeValue::builder().data_type("String");
        Ok((name.clone(), typed.string_value(value).build()?))
    };
    let attributes = entry.attributes.iter().map(attribute);
    let fifo = entry.fifo.as_ref();
    PublishBatchRequestEntry::builder()
        .id(n.to_string())
        .message(&entry.body)
        .set_message_attributes(Some(attributes.collect::<Result<_, BuildError>>()?))
        .set_message_group_id(fifo.map(|fifo| fifo.group.clone()))
        .set_message_deduplication_id(fifo.map(|fifo| fifo.deduplication.clone()))
        .build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_follows_the_region() {
        for (region, expected) in [
            ("eu-central-1", "aws"),
            ("us-east-1", "aws"),
            ("cn-north-1", "aws-cn"),
            ("eusc-de-east-1", "aws-eusc"),
            ("us-gov-west-1", "aws-us-gov"),
            ("us-isob-east-1", "aws-iso-b"),
        ] {
            assert_eq!(partition(region), expected, "{region}");
        }
    }
}
