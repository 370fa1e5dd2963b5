//! One batch on a connection, with a channel for each exchange.
//!
//! RabbitMQ closes a whole channel because of one message: its exchange is missing or forbidden, or
//! it is too large. So each exchange has its own channel, and the others continue. The server
//! reports neither which message caused the close nor which were stored, so each one in flight is
//! resent alone.

use std::collections::HashMap;
use std::convert::Infallible;
use std::future::Future;
use std::sync::{Arc, Mutex};

use lapin::options::{BasicPublishOptions, ConfirmSelectOptions};
use lapin::types::ShortString;
use lapin::{Channel, Confirmation};
use outbox_broker_kit::deadline;
use tokio::sync::{RwLock, RwLockReadGuard, SemaphorePermit, watch};
use tokio::task::yield_now;

use crate::classify::{Fault, fault};
use crate::encode::EncodedMessage;
use crate::session::{ChannelSlot, Session, lock};

/// The server's response to one message.
#[derive(Debug, PartialEq)]
pub enum Receipt {
    /// All queues that it was routed to have it.
    Stored,
    /// It was unroutable, with the server's reply text.
    Returned(String),
    /// One of its queues has rejected it.
    Rejected,
}

/// What is not responding.
#[derive(Clone, Debug)]
enum Silence {
    /// A part of the cluster, such as a queue without a leader.
    Queues,
    /// The server itself, with the reason.
    Server(String),
}

/// The messages of one batch in flight. No other call uses its channels, so it can stall alone.
pub struct Call<'s> {
    pub session: &'s Session,
    lines: Mutex<HashMap<ShortString, ChannelSlot>>,
    /// Returned messages that await their confirmation, with the server's reply text.
    returned: Mutex<Vec<(ShortString, String)>>,
    silence: deadline::Silence,
    given_up: watch::Sender<Silence>,
    _turn: Option<SemaphorePermit<'s>>,
}

impl<'s> Call<'s> {
    /// Waits until the connection has a channel to spare.
    pub async fn begin(session: &'s Session) -> Self {
        Self {
            _turn: session.turn().await,
            session,
            lines: Mutex::default(),
            returned: Mutex::default(),
            silence: deadline::Silence::default(),
            given_up: watch::Sender::new(Silence::Queues),
        }
    }

    /// Leaves its channels to later calls.
    pub fn end(self) {
        self.session.put_back(lock(&self.lines).drain());
    }

    /// Sends a message and waits for its confirmation. With `alone`, nothing else is in flight to
    /// its exchange, so a channel error must be about this message.
    ///
    /// # Errors
    /// If the channel or the connection fails first.
    pub async fn send(&self, outgoing: &EncodedMessage, alone: bool) -> Result<Receipt, Fault> {
        self.silence.sending(outgoing.payload.len());
        self.session.silence.sending(outgoing.payload.len());
        let line = self.line(&outgoing.exchange);
        let receipt = match alone {
            true => {
                let mut own = self.unless_silent(line.write()).await?;
                let channel = self.unless_silent(Box::pin(self.open(&mut own))).await?;
                self.publish(channel.map_err(|e| self.fault(&e))?, outgoing)
                    .await?
            }
            false => {
                let shared = self.unless_silent(self.shared(&line)).await?;
                self.publish(&*shared.map_err(|e| self.fault(&e))?, outgoing)
                    .await?
            }
        };
        if receipt == Receipt::Rejected {
            // A channel that first met a quorum queue while its leader was gone rejects forever:
            // the next message takes a new one.
            lock(&self.lines).retain(|_, other| !Arc::ptr_eq(other, &line));
        }
        Ok(receipt)
    }

    async fn publish(
        &self,
        channel: &Channel,
        outgoing: &EncodedMessage,
    ) -> Result<Receipt, Fault> {
        let options = BasicPublishOptions {
            mandatory: outgoing.mandatory,
            ..BasicPublishOptions::default()
        };
        let (exchange, routing_key) = (outgoing.exchange.clone(), outgoing.routing_key.clone());
        let properties = outgoing.properties.clone();
        let confirmed = async {
            let sent = channel.basic_publish(
                exchange,
                routing_key,
                options,
                &outgoing.payload,
                properties,
            );
            sent.await?.await
        };
        let confirmation = self.unless_silent(confirmed).await?;
        let (stored, returned) = match confirmation.map_err(|e| self.fault(&e))? {
            Confirmation::Ack(returned) => (true, returned),
            Confirmation::Nack(returned) => (false, returned),
            // Every channel enables confirms.
            Confirmation::NotRequested => (false, None),
        };
        self.silence.end();
        self.session.silence.end();
        if let Some(message) = returned
            && let Some(id) = message.properties.message_id()
        {
            let text = message.reply_text.to_string();
            lock(&self.returned).push((id.clone(), text));
        }
        // The client attaches a returned message to the next confirmation, which may be another
        // message's. Earlier confirmations woke their futures first, so after a yield they have
        // recorded any return of this message.
        yield_now().await;
        let mut returned = lock(&self.returned);
        let ours = returned.iter().position(|(id, _)| *id == outgoing.id);
        Ok(match ours.map(|n| returned.swap_remove(n)) {
            Some((_, text)) => Receipt::Returned(text),
            None if stored => Receipt::Stored,
            None => Receipt::Rejected,
        })
    }

    fn line(&self, exchange: &ShortString) -> ChannelSlot {
        let mut lines = lock(&self.lines);
        if let Some(line) = lines.get(exchange) {
            return line.clone();
        }
        if lines.len() >= self.session.channels_max {
            // Those in use stay open until they are done.
            lines.clear();
        }
        let line = self.session.line(exchange);
        lines.insert(exchange.clone(), line.clone());
        line
    }

    async fn shared<'l>(
        &self,
        line: &'l RwLock<Option<Channel>>,
    ) -> lapin::Result<RwLockReadGuard<'l, Channel>> {
        loop {
            let shared = line.read().await;
            if let Ok(open) = RwLockReadGuard::try_map(shared, |channel| {
                channel.as_ref().filter(|channel| is_open(channel))
            }) {
                return Ok(open);
            }
            Box::pin(self.open(&mut *line.write().await)).await?;
        }
    }

    async fn open<'c>(&self, channel: &'c mut Option<Channel>) -> lapin::Result<&'c Channel> {
        let open = match channel.take().filter(is_open) {
            Some(open) => open,
            None => {
                let new = self.session.connection.create_channel().await?;
                new.confirm_select(ConfirmSelectOptions::default()).await?;
                new
            }
        };
        Ok(channel.insert(open))
    }

    /// A channel that was closed with its connection says nothing of any message.
    fn fault(&self, error: &lapin::Error) -> Fault {
        match fault(error) {
            Fault::Closed if !self.session.is_open() => Fault::Connection(error.to_string()),
            fault => fault,
        }
    }

    async fn unless_silent<T>(&self, work: impl Future<Output = T>) -> Result<T, Fault> {
        let mut given_up = self.given_up.subscribe();
        tokio::select! {
            biased;
            done = work => Ok(done),
            // The sender lives as long as we do.
            _ = given_up.changed() => Err(match &*given_up.borrow() {
                Silence::Queues => Fault::Silent,
                Silence::Server(text) => Fault::Connection(text.clone()),
            }),
        }
    }

    /// Runs beside the messages, and ends the wait of those in flight when the call stalls.
    pub async fn watch(&self) -> Infallible {
        loop {
            let session = self.session;
            let silence = match self
                .silence
                .stalls(&session.silence, || session.probe())
                .await
            {
                Ok(()) => Silence::Queues,
                Err(text) => Silence::Server(match session.blocked() {
                    Some(blocked) => blocked.to_owned(),
                    None => format!("RabbitMQ: {text}"),
                }),
            };
            // Closing the channel cancels what the server is still routing. Those messages are sent
            // again.
            lock(&self.lines).clear();
            self.given_up.send_replace(silence);
            self.silence.restart();
        }
    }
}

fn is_open(channel: &Channel) -> bool {
    channel.status().connected()
}
