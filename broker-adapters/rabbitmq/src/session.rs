//! One connection, with a channel for each exchange.
//!
//! RabbitMQ closes a whole channel because of one message: its exchange is missing, its user may not write
//! there, it is too large. So every exchange has a channel of its own, and the others go on. Of the messages
//! that were under way on a closed channel nobody says which one was meant, nor which were stored: each must
//! be sent again while it has the channel for itself.

use std::collections::HashMap;
use std::convert::Infallible;
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lapin::options::{BasicPublishOptions, ConfirmSelectOptions};
use lapin::types::ShortString;
use lapin::{Channel, Confirmation, Connection};
use outbox_broker_kit::{CONNECTION_LIFETIME, deadline};
use tokio::sync::{RwLock, RwLockReadGuard, watch};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until, timeout};

use crate::classify::{Trouble, trouble};
use crate::letter::Letter;

/// When no message was confirmed for so long, although some are under way, somebody does not answer.
const SILENCE: Duration = Duration::from_secs(4);
/// So long a queue may take when the server itself answers: its disk may be busy.
const QUEUE_SILENCE: Duration = Duration::from_secs(7);
/// How long a server may take to answer when it is asked whether it is there.
const ANSWERS_WITHIN: Duration = Duration::from_secs(1);
/// Channels of one connection; RabbitMQ allows 2,047. Beyond that they are closed and opened again.
const LINES_MAX: usize = 500;
/// What `connection.blocked` means.
const BLOCKED: &str = "RabbitMQ has blocked all publishers because it is low on memory or disk \
                       space. Hint: run `rabbitmq-diagnostics alarms`";

/// What the server said of one message.
#[derive(Debug, PartialEq)]
pub enum Receipt {
    /// All queues that it was routed to have it.
    Stored,
    /// It was routed to no queue: the server's words.
    Returned(String),
    /// One of its queues has refused it.
    Rejected,
}

/// Who does not answer.
#[derive(Clone, Debug)]
enum Silence {
    /// Somebody behind the server, such as a queue without a leader.
    Queues,
    /// The server itself: why.
    Server(String),
}

/// The channel of one exchange. Many publish side by side; whoever must be alone waits for them.
type Line = Arc<RwLock<Option<Channel>>>;

/// A connection, and what is under way on it.
pub struct Session {
    connection: Connection,
    lines: Mutex<HashMap<ShortString, Line>>,
    /// Messages that came back and whose own confirmation was not seen yet, with the server's words.
    returned: Mutex<Vec<(ShortString, String)>>,
    opened_at: Instant,
    silence: deadline::Silence,
    given_up: watch::Sender<Silence>,
}

impl Session {
    /// Nothing was published on `connection` yet.
    pub fn new(connection: Connection) -> Self {
        Self {
            connection,
            lines: Mutex::default(),
            returned: Mutex::default(),
            opened_at: Instant::now(),
            silence: deadline::Silence::default(),
            given_up: watch::Sender::new(Silence::Queues),
        }
    }

    /// Whether it can be used again.
    pub fn is_open(&self) -> bool {
        self.connection.status().connected()
    }

    /// Whether it should be replaced, in case the server's name has moved. A blocked connection is
    /// kept: each new one would leave another copy of the batch waiting at the server.
    pub fn is_expired(&self) -> bool {
        self.opened_at.elapsed() >= CONNECTION_LIFETIME && self.blocked().is_none()
    }

    /// Why the server lets nobody publish, if it has said so.
    pub fn blocked(&self) -> Option<&'static str> {
        self.connection.status().blocked().then_some(BLOCKED)
    }

    /// The largest frame that the server takes: a message's properties must fit into one.
    pub fn frame_max(&self) -> usize {
        self.connection.configuration().frame_max() as usize
    }

    /// Sends a message and waits for what the server says; `alone`, when nothing else may be under way to its
    /// exchange, so that what befalls the channel is meant for this message.
    ///
    /// # Errors
    /// When the server says nothing of it, but something of the channel or the connection.
    pub async fn send(&self, letter: &Letter, alone: bool) -> Result<Receipt, Trouble> {
        self.silence.sending(letter.payload.len());
        let line = self.line(&letter.exchange);
        let receipt = match alone {
            true => {
                let mut own = self.unless_silent(line.write()).await?;
                let channel = self.unless_silent(Box::pin(self.open(&mut own))).await?;
                self.publish(channel.map_err(|e| self.trouble(&e))?, letter)
                    .await?
            }
            false => {
                let shared = self.unless_silent(self.shared(&line)).await?;
                self.publish(&*shared.map_err(|e| self.trouble(&e))?, letter)
                    .await?
            }
        };
        if receipt == Receipt::Rejected {
            // A channel that first met a quorum queue while its leader was gone refuses for ever: the next
            // message takes a new one.
            lock(&self.lines).retain(|_, other| !Arc::ptr_eq(other, &line));
        }
        Ok(receipt)
    }

    async fn publish(&self, channel: &Channel, letter: &Letter) -> Result<Receipt, Trouble> {
        let options = BasicPublishOptions {
            mandatory: letter.mandatory,
            ..BasicPublishOptions::default()
        };
        let (exchange, routing_key) = (letter.exchange.clone(), letter.routing_key.clone());
        let properties = letter.properties.clone();
        let confirmed = async {
            let sent =
                channel.basic_publish(exchange, routing_key, options, &letter.payload, properties);
            sent.await?.await
        };
        let confirmation = self.unless_silent(confirmed).await?;
        let (stored, returned) = match confirmation.map_err(|e| self.trouble(&e))? {
            Confirmation::Ack(returned) => (true, returned),
            Confirmation::Nack(returned) => (false, returned),
            // Every channel asks for them.
            Confirmation::NotRequested => (false, None),
        };
        self.silence.end();
        if let Some(message) = returned
            && let Some(id) = message.properties.message_id()
        {
            let text = message.reply_text.to_string();
            lock(&self.returned).push((id.clone(), text));
        }
        // The client hands a returned message to whoever is confirmed next, which need not be its sender. All
        // who were confirmed before us were woken before us: once they have spoken, we know whether we came back.
        yield_now().await;
        let mut returned = lock(&self.returned);
        let ours = returned.iter().position(|(id, _)| *id == letter.id);
        Ok(match ours.map(|n| returned.swap_remove(n)) {
            Some((_, text)) => Receipt::Returned(text),
            None if stored => Receipt::Stored,
            None => Receipt::Rejected,
        })
    }

    fn line(&self, exchange: &ShortString) -> Line {
        let mut lines = lock(&self.lines);
        if let Some(line) = lines.get(exchange) {
            return line.clone();
        }
        let allowed = usize::from(self.connection.configuration().channel_max());
        if lines.len() >= LINES_MAX.min(allowed / 2) {
            // Those in use stay open until they are done.
            lines.clear();
        }
        lines.entry(exchange.clone()).or_default().clone()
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
                let new = self.connection.create_channel().await?;
                new.confirm_select(ConfirmSelectOptions::default()).await?;
                new
            }
        };
        Ok(channel.insert(open))
    }

    /// A channel that was closed with its connection says nothing of any message.
    fn trouble(&self, error: &lapin::Error) -> Trouble {
        match trouble(error) {
            Trouble::Closed if !self.is_open() => Trouble::Connection(error.to_string()),
            trouble => trouble,
        }
    }

    async fn unless_silent<T>(&self, work: impl Future<Output = T>) -> Result<T, Trouble> {
        let mut given_up = self.given_up.subscribe();
        tokio::select! {
            biased;
            done = work => Ok(done),
            // The sender lives as long as we do.
            _ = given_up.changed() => Err(match &*given_up.borrow() {
                Silence::Queues => Trouble::Silent,
                Silence::Server(text) => Trouble::Connection(text.clone()),
            }),
        }
    }

    /// Runs beside what is sent, and gives up what is under way when nothing is confirmed any more.
    ///
    /// What is left from the batch before is forgotten at this call, and not when the future is polled: by then messages of this
    /// batch may have come back.
    pub fn watch(&self) -> impl Future<Output = Infallible> {
        lock(&self.returned).clear();
        self.silence.restart();
        self.give_up_in_silence()
    }

    async fn give_up_in_silence(&self) -> Infallible {
        loop {
            self.silence.lasts(SILENCE).await;
            let deadline = self.silence.deadline(QUEUE_SILENCE);
            let silence = self.who_is_silent().await;
            if matches!(silence, Silence::Queues) {
                sleep_until(deadline).await;
                if self.silence.deadline(QUEUE_SILENCE) > deadline {
                    continue;
                }
            }
            // With its channel ends what the server still tries to hand to a queue: it is sent again.
            lock(&self.lines).clear();
            self.given_up.send_replace(silence);
            self.silence.restart();
        }
    }

    async fn who_is_silent(&self) -> Silence {
        if let Some(text) = self.blocked() {
            return Silence::Server(text.to_owned());
        }
        match timeout(ANSWERS_WITHIN, self.connection.create_channel()).await {
            Ok(Ok(_)) => Silence::Queues,
            Ok(Err(error)) => Silence::Server(error.to_string()),
            Err(_) => Silence::Server(format!("no response from RabbitMQ for {SILENCE:?}")),
        }
    }
}

fn is_open(channel: &Channel) -> bool {
    channel.status().connected()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
