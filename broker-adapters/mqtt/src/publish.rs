//! Publishes batches.

use std::sync::Arc;

use async_trait::async_trait;
use outbox_broker_kit::lanes;
use outbox_core::{
    Answer, Batch, Broker, Capabilities, CheckError, Class, Failure, Outcome, Pending, Stopped,
    Targets,
};
use rustls::ClientConfig;
use tokio::sync::Mutex;

use crate::classify::Verdict;
use crate::encode::EncodedMessage;
use crate::options::Options;
use crate::session::{Problem, Session};

/// Publishes to one server, or to one of several.
pub struct MqttBroker {
    options: Options,
    tls: Option<Arc<ClientConfig>>,
    session: Mutex<Option<Session>>,
}

impl MqttBroker {
    /// Connects when it is used first.
    pub fn new(options: Options, tls: Option<Arc<ClientConfig>>) -> Self {
        Self {
            options,
            tls,
            session: Mutex::default(),
        }
    }

    async fn send(&self, session: &Session, message: &Pending) -> Result<Outcome, Stopped> {
        let outgoing = match EncodedMessage::of(message, &self.options, session.packet_max) {
            Ok(outgoing) => outgoing,
            Err(text) => return Ok(failed(Class::Permanent, text)),
        };
        let topic = outgoing.topic.clone();
        let verdict = session.send(outgoing).await.map_err(Stopped::Outage)?;
        Ok(match verdict {
            Verdict::NoSubscriber if self.options.holds_unrouted => {
                let text = format!(
                    "the MQTT topic {topic:?} has no subscribers. Hint: if a server-side rule or \
                     bridge consumes it, as in EMQX, set no_subscriber = \"drop\""
                );
                failed(Class::Outage, text)
            }
            Verdict::Taken | Verdict::NoSubscriber => Outcome::Sent { duplicate: false },
            Verdict::Refused(class, reason) => {
                let text = format!("the MQTT server rejected a message to {topic:?}: {reason}");
                failed(class, text)
            }
        })
    }
}

fn failed(class: Class, text: String) -> Outcome {
    Outcome::Failed(Failure { class, text })
}

#[async_trait]
impl Broker for MqttBroker {
    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    /// A server acknowledges in the order of receipt, so no topic is slow alone.
    fn targets(&self) -> Targets {
        self.options.topic.targets()
    }

    async fn check(&self) -> Result<(), CheckError> {
        match Session::open(&self.options, self.tls.as_ref()).await {
            Ok(_) => Ok(()),
            Err(Problem::Unavailable(text)) => Err(CheckError::Unavailable(text)),
            Err(Problem::Unsupported(text)) => Err(CheckError::Unfit(text)),
        }
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        // It is taken out for as long as it is used: when this future is dropped, so is the
        // connection, with all that was in flight on it.
        let mut kept = self.session.lock().await;
        let session = match kept.take().filter(Session::is_open) {
            Some(session) => session,
            None => match Session::open(&self.options, self.tls.as_ref()).await {
                Ok(session) => session,
                Err(Problem::Unavailable(text) | Problem::Unsupported(text)) => {
                    return Answer::untried(batch, Stopped::Outage(text));
                }
            },
        };
        let answer = tokio::select! {
            answer = lanes(batch, session.width, |message| self.send(&session, message)) => answer,
            never = session.watch() => match never {},
        };
        if answer.stopped.is_none() {
            *kept = Some(session);
        }
        answer
    }
}
