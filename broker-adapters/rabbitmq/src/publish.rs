//! Publishes batches.

use async_trait::async_trait;
use lapin::options::{ExchangeDeclareOptions, QueueDeclareOptions};
use lapin::protocol::constants::REPLY_SUCCESS;
use lapin::tcp::RustlsConnector;
use lapin::types::FieldTable;
use lapin::{Connection, ExchangeKind};
use outbox_broker_kit::{SharedConnection, lanes};
use outbox_core::{
    Answer, Batch, Broker, Capabilities, CheckError, Class, Failure, Outcome, Pending, Stopped,
    Targets,
};

use crate::call::{Call, Receipt};
use crate::classify::{Fault, failure, is_denied};
use crate::connect::connect;
use crate::encode::EncodedMessage;
use crate::options::Options;
use crate::session::Session;

/// Messages in flight. With half as many, a quorum queue idles between its fsyncs.
const WIDTH: usize = 2_000;
/// A message from this size on is sent alone: the server may find it too large, and close its
/// channel.
const LARGE: usize = 256 * 1024;

/// Publishes to the exchanges of one virtual host.
pub struct RabbitBroker {
    options: Options,
    tls: Option<RustlsConnector>,
    session: SharedConnection<Session>,
}

impl RabbitBroker {
    /// Connects when it is used first.
    pub fn new(options: Options, tls: Option<RustlsConnector>) -> Self {
        Self {
            options,
            tls,
            session: SharedConnection::default(),
        }
    }

    async fn connect(&self) -> Result<Connection, String> {
        connect(&self.options, self.tls.as_ref()).await
    }

    /// Sends one message. If its shared channel is closed, resends it alone.
    async fn send(&self, call: &Call<'_>, message: &Pending) -> Result<Outcome, Stopped> {
        let outgoing = match EncodedMessage::of(message, &self.options, call.session.frame_max()) {
            Ok(outgoing) => outgoing,
            Err(text) => return Ok(Outcome::Failed(failure(Class::Permanent, &text))),
        };
        let mut alone = outgoing.payload.len() >= LARGE;
        loop {
            let failure = match call.send(&outgoing, alone).await {
                Ok(Receipt::Stored) => return Ok(Outcome::Sent { duplicate: false }),
                Ok(Receipt::Returned(text)) => no_queue(&outgoing, &text),
                Ok(Receipt::Rejected) => {
                    held("a queue rejected the message: it is full, or has just lost its leader")
                }
                Err(Fault::Silent) => {
                    held("a queue did not confirm the message: it may have no leader")
                }
                Err(Fault::Connection(text)) => return Err(Stopped::Outage(text)),
                Err(Fault::Refused(_) | Fault::Closed) if !alone => {
                    alone = true;
                    continue;
                }
                Err(Fault::Refused(failure)) => failure,
                Err(Fault::Closed) => return Ok(Outcome::Untried),
            };
            return Ok(Outcome::Failed(failure));
        }
    }
}

fn no_queue(outgoing: &EncodedMessage, text: &str) -> Failure {
    let (exchange, routing_key) = (&outgoing.exchange, &outgoing.routing_key);
    let headers = outgoing.properties.headers().as_ref();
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

/// Since RabbitMQ 4.2.6 a passive declare needs a permission that publishing does not need. A
/// denial therefore proves nothing. It closes the channel.
fn unless_denied(declared: lapin::Result<()>) -> lapin::Result<()> {
    match declared {
        Err(error) if is_denied(&error) => Ok(()),
        other => other,
    }
}

fn held(text: &str) -> Failure {
    failure(Class::Outage, text)
}

#[async_trait]
#[outbox_macros::outline]
impl Broker for RabbitBroker {
    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    /// A target is an exchange with a routing key.
    fn targets(&self) -> Targets {
        let (exchange, routing_key) = (&self.options.exchange, &self.options.routing_key);
        if exchange.targets().is_one() {
            return routing_key.independent_targets();
        }
        let has_keys = exchange.parts_keys() || routing_key.parts_keys();
        let names = [exchange.clone(), routing_key.clone()];
        let targets = Targets::named(move |topic, key| {
            let [exchange, routing_key] = names.each_ref().map(|name| name.name(topic, key));
            format!("{exchange}\0{routing_key}").into()
        });
        match has_keys {
            true => targets,
            false => targets.independent(),
        }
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
        let is_usable = |session: &Session| session.is_open() && !session.is_expired();
        let open = |_| async { self.connect().await.map(Session::new) };
        let session = match self.session.get(is_usable, open).await {
            Ok(session) => session,
            Err(text) => return Answer::untried(batch, Stopped::Outage(text)),
        };
        let answer = match session.blocked() {
            Some(text) => Answer::untried(batch, Stopped::Outage(text.to_owned())),
            None => {
                let call = Call::begin(&session).await;
                let answer = tokio::select! {
                    answer = lanes(batch, WIDTH, |message| self.send(&call, message)) => answer,
                    never = call.watch() => match never {},
                };
                call.end();
                answer
            }
        };
        // Keep a blocked connection, because the server reports when it is unblocked.
        if answer.stopped.is_none() || session.blocked().is_some() {
            session.keep();
        }
        answer
    }
}
