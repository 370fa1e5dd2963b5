//! MQTT 5.

use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use outbox_broker_kit::Address;
use rumqttc::{
    AsyncClient, MqttOptions, PubAckReason, PublishOptions, PublishProperties, PublishResult, QoS,
};
use tokio::task::JoinSet;

use super::{Client, Wrapped};
use crate::load::TOPIC;

const WIDTH: u16 = 1_000;

/// rumqttc, with QoS 1.
pub struct Mqtt {
    client: AsyncClient,
    _driver: JoinSet<()>,
}

impl Mqtt {
    pub async fn connect(address: String) -> Result<Box<dyn Client>> {
        let address: Address = address.parse()?;
        let host = address.hosts().first().context("a server")?;
        let port = host.port.context("its port")?;
        let mut settings = MqttOptions::new("bare", (host.name.as_str(), port));
        settings.set_outgoing_inflight_upper_limit(WIDTH);
        if let Some(login) = address.login() {
            let password = login.password.clone().unwrap_or_default();
            settings.set_credentials(&login.user, password);
        }
        let built = AsyncClient::builder(settings).capacity(WIDTH.into());
        let (client, mut events) = built.build();
        let mut driver = JoinSet::new();
        driver.spawn(async move { while events.poll().await.is_ok() {} });
        Ok(Box::new(Self {
            client,
            _driver: driver,
        }))
    }
}

#[async_trait]
impl Client for Mqtt {
    fn prefix(&self) -> &'static str {
        ""
    }

    fn width(&self) -> usize {
        WIDTH.into()
    }

    async fn send(&self, messages: &[Wrapped<'_>]) -> Result<()> {
        let (_, envelope) = &messages[0];
        let headers = envelope.headers.iter();
        let headers = headers.map(|(name, value)| (name.to_string(), value.to_string()));
        let properties = PublishProperties {
            content_type: Some(envelope.content_type.to_owned()),
            user_properties: headers.collect(),
            ..PublishProperties::default()
        };
        let options = PublishOptions::new(QoS::AtLeastOnce).properties(properties);
        let payload = envelope.payload.clone();
        let sent = self.client.publish_tracked(TOPIC, payload, options).await?;
        let answer = sent.wait_async().await?;
        let PublishResult::Qos1(taken) = &answer else {
            anyhow::bail!("not acknowledged: {answer:?}");
        };
        let reasons = [PubAckReason::Success, PubAckReason::NoMatchingSubscribers];
        ensure!(reasons.contains(&taken.reason), "refused: {taken:?}");
        Ok(())
    }
}
