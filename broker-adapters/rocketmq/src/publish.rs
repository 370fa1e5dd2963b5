//! Publishes message by message, those of a key one after the other.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use outbox_broker_kit::{deadline, lanes};
use outbox_core::{
    Answer, Batch, Broker, Capabilities, CheckError, Class, Failure, Outcome, Pending, Stopped,
    Targets,
};
use tokio::sync::OnceCell;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::classify::{Refusal, Scope};
use crate::client::{ANSWERED_WITHIN, Client, silent};
use crate::encode::wire_message;
use crate::options::Options;
use crate::proto::{FIFO, MessageQueue, NORMAL};

/// Messages in flight at a time.
const WIDTH: usize = 256;

/// Topics of RocketMQ behind the port.
pub struct RocketBroker {
    options: Arc<Options>,
    tls: Option<TlsConnector>,
    client: tokio::sync::Mutex<Option<Client>>,
    /// The type of each topic, looked up on first use.
    topic_type: Mutex<HashMap<String, Arc<OnceCell<TopicType>>>>,
}

/// Which messages a topic takes.
#[derive(Clone, Copy, Debug, PartialEq)]
enum TopicType {
    /// FIFO messages, each with its group.
    InOrder,
    /// Unordered messages.
    Alone,
    /// Delayed or transactional ones.
    Others,
}

impl TopicType {
    /// A topic of before RocketMQ 5 has no type, and takes everything.
    fn of(queues: &[MessageQueue]) -> Self {
        let types = queues.first().map(|queue| &*queue.accept_message_types);
        match types.unwrap_or_default() {
            [] | [0] => Self::InOrder,
            types if types.contains(&FIFO) => Self::InOrder,
            types if types.contains(&NORMAL) => Self::Alone,
            _ => Self::Others,
        }
    }

    /// Why it does not take a message, if it does not.
    fn objection(self, wants_order: bool) -> Option<&'static str> {
        match self {
            Self::Alone if wants_order => Some(
                "does not preserve message order. Hint: change its type to FIFO, or set order = \
                 \"none\" for this destination",
            ),
            Self::Others => Some(
                "accepts only delayed or transactional messages. Hint: use a FIFO or NORMAL topic",
            ),
            _ => None,
        }
    }
}

impl RocketBroker {
    /// Connects when it is used first.
    pub fn new(options: Arc<Options>, tls: Option<TlsConnector>) -> Self {
        Self {
            options,
            tls,
            client: tokio::sync::Mutex::default(),
            topic_type: Mutex::default(),
        }
    }

    async fn send(
        &self,
        client: &Client,
        message: &Pending,
        ordered: bool,
    ) -> Result<Outcome, Stopped> {
        let failed = |class, text| Ok(Outcome::Failed(Failure { class, text }));
        let topic = match self.options.topic_of(message) {
            Ok(topic) => topic,
            Err(text) => return failed(Class::Permanent, text),
        };
        // The timeout also covers waiting for another send's topic lookup, so all sends in flight
        // end together.
        let sending = self.try_to_send(client, message, &topic, ordered);
        let within = deadline::for_bytes(ANSWERED_WITHIN, message.size());
        let sent = timeout(within, sending).await;
        let sent = sent.unwrap_or_else(|_| Err(silent(within).into()));
        let Err(Refusal { scope, text }) = sent else {
            return Ok(Outcome::Sent { duplicate: false });
        };
        match scope {
            Scope::AllMessages => Err(Stopped::Outage(text)),
            Scope::Message(class) => failed(class, text),
            Scope::Topic => {
                // The topic's type may have changed.
                self.known().remove(&topic);
                failed(Class::Outage, text)
            }
        }
    }

    async fn try_to_send(
        &self,
        client: &Client,
        message: &Pending,
        topic: &str,
        ordered: bool,
    ) -> Result<(), Refusal> {
        let topic_type = self.known().entry(topic.to_owned()).or_default().clone();
        let topic_type = topic_type.get_or_try_init(|| find(client, topic)).await?;
        if let Some(objection) = topic_type.objection(ordered && message.key.is_some()) {
            return Err(objected(topic, objection));
        }
        let (resource, format) = (client.resource(topic), self.options.format);
        let wire_message =
            wire_message(message, resource, format, *topic_type == TopicType::InOrder);
        client.send(wire_message).await
    }

    fn known(&self) -> std::sync::MutexGuard<'_, HashMap<String, Arc<OnceCell<TopicType>>>> {
        self.topic_type
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

async fn find(client: &Client, topic: &str) -> Result<TopicType, Refusal> {
    Ok(TopicType::of(&client.queues(topic).await?))
}

fn objected(topic: &str, objection: &str) -> Refusal {
    Refusal {
        scope: Scope::Topic,
        text: format!("RocketMQ topic {topic:?} {objection}"),
    }
}

#[async_trait]
impl Broker for RocketBroker {
    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    fn targets(&self) -> Targets {
        self.options.naming.targets()
    }

    async fn check(&self) -> Result<(), CheckError> {
        let client = Client::connect(&self.options, self.tls.as_ref()).await;
        let client = client.map_err(CheckError::Unavailable)?;
        for topic in &self.options.known_topics {
            let found = find(&client, topic).await.and_then(|topic_type| {
                // Whether the destination wants order is not known here.
                let objection = topic_type.objection(false);
                objection.map_or(Ok(()), |objection| Err(objected(topic, objection)))
            });
            found.map_err(|refusal| {
                CheckError::Unavailable(format!("topic {topic:?}: {}", refusal.text))
            })?;
        }
        Ok(())
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        // It is taken out for as long as it is used: when this future is dropped, so is the
        // connection, with all that was in flight on it.
        let mut kept = self.client.lock().await;
        let client = match kept.take().filter(Client::is_open) {
            Some(client) => client,
            None => match Client::connect(&self.options, self.tls.as_ref()).await {
                Ok(client) => client,
                Err(text) => return Answer::untried(batch, Stopped::Outage(text)),
            },
        };
        let send = |message| self.send(&client, message, batch.ordered);
        let answer = lanes(batch, WIDTH, send).await;
        if answer.stopped.is_none() {
            *kept = Some(client);
        }
        answer
    }
}
