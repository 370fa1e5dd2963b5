//! What becomes of a batch.

use std::sync::Arc;

use async_trait::async_trait;
use outbox_broker_kit::{Places, lanes};
use outbox_core::{
    Answer, Batch, Broker, Capabilities, CheckError, Class, Failure, Outcome, Pending, Stopped,
};
use rustls::ClientConfig;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::classify::Verdict;
use crate::letter::Letter;
use crate::options::Options;
use crate::session::{Problem, Session};

/// Publishes to one server, or to one of several.
pub struct MqttBroker {
    options: Options,
    tls: Option<Arc<ClientConfig>>,
    session: Mutex<Option<Session>>,
    places: Places,
}

impl MqttBroker {
    /// Connects when it is used first.
    pub fn new(options: Options, tls: Option<Arc<ClientConfig>>) -> Self {
        Self {
            options,
            tls,
            session: Mutex::default(),
            places: Places::default(),
        }
    }

    async fn send(&self, session: &Session, message: &Pending) -> Result<Outcome, Stopped> {
        let letter = match Letter::of(message, &self.options, session.packet_max) {
            Ok(letter) => letter,
            Err(text) => return Ok(failed(Class::Permanent, text)),
        };
        let topic = letter.topic.clone();
        if let Some(failure) = self.places.refusal(&topic) {
            return Ok(Outcome::Failed(failure));
        }
        let began = Instant::now();
        let verdict = session.send(letter).await.map_err(Stopped::Outage)?;
        let text = match verdict {
            Verdict::Unheard if self.options.holds_unheard => {
                format!(
                    "the MQTT topic {topic:?} has no subscribers. Hint: if a server-side rule or \
                     bridge consumes it, as in EMQX, set no_subscriber = \"drop\""
                )
            }
            Verdict::Taken | Verdict::Unheard => {
                self.places.takes(&topic);
                return Ok(Outcome::Sent { duplicate: false });
            }
            Verdict::Refused(class, reason) => {
                let text = format!("the MQTT server rejected a message to {topic:?}: {reason}");
                match class {
                    Class::Outage => text,
                    _ => return Ok(failed(class, text)),
                }
            }
        };
        Ok(Outcome::Failed(self.places.refuses(
            &topic,
            text,
            began.elapsed(),
        )))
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

    async fn check(&self) -> Result<(), CheckError> {
        match Session::open(&self.options, self.tls.as_ref()).await {
            Ok(_) => Ok(()),
            Err(Problem::Away(text)) => Err(CheckError::Unavailable(text)),
            Err(Problem::Unfit(text)) => Err(CheckError::Unfit(text)),
        }
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        // It is taken out for as long as it is used: when this future is dropped, so is the connection, with
        // all that was under way on it.
        let mut kept = self.session.lock().await;
        let session = match kept.take().filter(Session::is_open) {
            Some(session) => session,
            None => match Session::open(&self.options, self.tls.as_ref()).await {
                Ok(session) => session,
                Err(Problem::Away(text) | Problem::Unfit(text)) => {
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
