//! What becomes of a batch.

use std::time::Duration;

use async_trait::async_trait;
use lapin::options::{ExchangeDeclareOptions, QueueDeclareOptions};
use lapin::protocol::constants::REPLY_SUCCESS;
use lapin::tcp::RustlsConnector;
use lapin::types::FieldTable;
use lapin::{Connection, ExchangeKind};
use outbox_broker_kit::lanes;
use outbox_core::{
    Answer, Batch, Broker, Capabilities, CheckError, Class, Outcome, Pending, Stopped,
};
use tokio::sync::Mutex;

use crate::classify::{Refusal, Scope, Trouble, failure, is_denied};
use crate::connect::connect;
use crate::letter::Letter;
use crate::options::Options;
use crate::refusals::{Place, Refusals, Standing};
use crate::session::{Receipt, Session};

/// Messages in flight. With half as many, a quorum queue idles between its fsyncs.
const WIDTH: usize = 2_000;
/// A message from this size on is sent alone: the server may find it too large, and close its channel.
const LARGE: usize = 256 * 1024;
/// How long a place that has refused is left alone.
const MOMENT: Duration = Duration::from_secs(1);
/// The same for one that does not answer, since a batch waits seconds until that is sure.
const WHILE: Duration = Duration::from_secs(30);

/// Publishes to the exchanges of one virtual host.
pub struct RabbitBroker {
    options: Options,
    tls: Option<RustlsConnector>,
    session: Mutex<Option<Session>>,
    refusals: Refusals,
}

impl RabbitBroker {
    /// Connects when it is used first.
    pub fn new(options: Options, tls: Option<RustlsConnector>) -> Self {
        Self {
            options,
            tls,
            session: Mutex::default(),
            refusals: Refusals::default(),
        }
    }

    async fn connect(&self) -> Result<Connection, String> {
        connect(&self.options, self.tls.as_ref()).await
    }

    /// Sends one message, and again by itself when its channel was closed for one of many.
    async fn send(&self, session: &Session, message: &Pending) -> Result<Outcome, Stopped> {
        let letter = match Letter::of(message, &self.options, session.frame_max()) {
            Ok(letter) => letter,
            Err(text) => return Ok(Outcome::Failed(failure(Class::Permanent, &text))),
        };
        let (exchange, routing_key) = (letter.exchange.as_str(), letter.routing_key.as_str());
        let mut alone = letter.payload.len() >= LARGE;
        loop {
            match self.refusals.standing(exchange, routing_key) {
                Standing::Free => {}
                Standing::Try => alone = true,
                Standing::Refused(failure) => return Ok(Outcome::Failed(failure)),
            }
            let (refusal, lasts) = match session.send(&letter, alone).await {
                Ok(Receipt::Stored) => {
                    self.refusals.clear(exchange, routing_key);
                    return Ok(Outcome::Sent { duplicate: false });
                }
                Ok(Receipt::Returned(text)) => (no_queue(&letter, &text), MOMENT),
                Ok(Receipt::Rejected) => (
                    held("a queue rejected the message: it is full, or has just lost its leader"),
                    MOMENT,
                ),
                Err(Trouble::Silent) => (
                    held("a queue did not confirm the message: it may have no leader"),
                    WHILE,
                ),
                Err(Trouble::Connection(text)) => return Err(Stopped::Outage(text)),
                Err(Trouble::Refused(_) | Trouble::Closed) if !alone => {
                    alone = true;
                    continue;
                }
                Err(Trouble::Refused(refusal)) => (refusal, MOMENT),
                Err(Trouble::Closed) => return Ok(Outcome::Untried),
            };
            if let Some(place) = Place::of(refusal.scope, &letter) {
                self.refusals.add(place, refusal.failure.clone(), lasts);
            }
            return Ok(Outcome::Failed(refusal.failure));
        }
    }
}

fn no_queue(letter: &Letter, text: &str) -> Refusal {
    let (exchange, routing_key) = (&letter.exchange, &letter.routing_key);
    let headers = letter.properties.headers().as_ref();
    let hint = match headers.is_some_and(|headers| headers.contains_key("x-delay")) {
        true => ". Hint: for a delayed message exchange, set mandatory = false",
        false => "",
    };
    held(&format!(
        "{text}: no queue is bound to exchange {:?} with routing key {:?}{hint}",
        exchange.as_str(),
        routing_key.as_str()
    ))
}

/// Since RabbitMQ 4.2.6 a passive declare needs a permission that publishing does not need. A denial
/// therefore proves nothing. It closes the channel.
fn unless_denied(declared: lapin::Result<()>) -> lapin::Result<()> {
    match declared {
        Err(error) if is_denied(&error) => Ok(()),
        other => other,
    }
}

fn held(text: &str) -> Refusal {
    Refusal {
        scope: Scope::RoutingKey,
        failure: failure(Class::Outage, text),
    }
}

#[async_trait]
impl Broker for RabbitBroker {
    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    async fn check(&self) -> Result<(), CheckError> {
        let connection = self.connect().await.map_err(CheckError::Unavailable)?;
        let looked = async {
            if let Some(exchange) = &self.options.only_exchange {
                let name = exchange.as_str().into();
                let look = ExchangeDeclareOptions {
                    passive: true,
                    ..ExchangeDeclareOptions::default()
                };
                let kind = ExchangeKind::default();
                let channel = connection.create_channel().await?;
                let declared = channel.exchange_declare(name, kind, look, FieldTable::default());
                unless_denied(declared.await)?;
            }
            for queue in &self.options.known_queues {
                let look = QueueDeclareOptions {
                    passive: true,
                    ..QueueDeclareOptions::default()
                };
                let name = queue.as_str().into();
                let channel = connection.create_channel().await?;
                let declared = channel.queue_declare(name, look, FieldTable::default());
                unless_denied(declared.await.map(drop))?;
            }
            connection.close(REPLY_SUCCESS, "OK".into()).await
        };
        let looked: lapin::Result<()> = looked.await;
        looked.map_err(|error| CheckError::Unavailable(format!("RabbitMQ: {error}")))
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        // It is taken out for as long as it is used: when this future is dropped, so is the connection, with
        // all that was under way on it.
        let mut kept = self.session.lock().await;
        let usable = |session: &Session| session.is_open() && !session.is_expired();
        let session = match kept.take().filter(usable) {
            Some(session) => session,
            None => match self.connect().await {
                Ok(connection) => Session::new(connection),
                Err(text) => return Answer::untried(batch, Stopped::Outage(text)),
            },
        };
        let answer = match session.blocked() {
            Some(text) => Answer::untried(batch, Stopped::Outage(text.to_owned())),
            None => tokio::select! {
                answer = lanes(batch, WIDTH, |message| self.send(&session, message)) => answer,
                never = session.watch() => match never {},
            },
        };
        // One that is only blocked says itself when it is over.
        if answer.stopped.is_none() || session.blocked().is_some() {
            *kept = Some(session);
        }
        answer
    }
}
