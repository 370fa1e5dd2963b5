//! One connection, and the channels that its calls take turns with.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use lapin::types::ShortString;
use lapin::{Channel, Connection};
use outbox_broker_kit::{CONNECTION_LIFETIME, deadline};
use tokio::sync::{RwLock, Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// Most channels in use, and most idle ones. RabbitMQ allows 2,047 on a connection.
const CHANNELS_MAX: usize = 500;
/// What `connection.blocked` means.
const BLOCKED: &str = "RabbitMQ has blocked all publishers because it is low on memory or disk \
                       space. Hint: run `rabbitmq-diagnostics alarms`";

/// The channel of one exchange. Concurrent publishes share the lock, and a message that is sent
/// alone takes it exclusively.
pub type ChannelSlot = Arc<RwLock<Option<Channel>>>;

/// A connection that concurrent calls share.
pub struct Session {
    pub connection: Connection,
    /// The time since the server confirmed a message of any call.
    pub silence: deadline::Silence,
    /// A quarter of the server's limit, which leaves room for idle, probing and closing channels.
    pub channels_max: usize,
    turns: Semaphore,
    /// With their exchanges, the least recently used first.
    idle: Mutex<VecDeque<(ShortString, ChannelSlot)>>,
    opened_at: Instant,
}

impl Session {
    /// Nothing was published on `connection` yet.
    pub fn new(connection: Connection) -> Self {
        let allowed = usize::from(connection.configuration().channel_max());
        let channels_max = (allowed / 4).clamp(1, CHANNELS_MAX);
        Self {
            connection,
            silence: deadline::Silence::default(),
            channels_max,
            turns: Semaphore::new(channels_max),
            idle: Mutex::default(),
            opened_at: Instant::now(),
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

    /// Why the server has blocked publishers, if it has.
    pub fn blocked(&self) -> Option<&'static str> {
        self.connection.status().blocked().then_some(BLOCKED)
    }

    /// The largest frame that the server takes: a message's properties must fit into one.
    pub fn frame_max(&self) -> usize {
        self.connection.configuration().frame_max() as usize
    }

    /// Waits until another call may begin.
    pub async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        if self.turns.available_permits() == self.channels_max {
            self.silence.restart();
        }
        self.turns.acquire().await.ok()
    }

    /// Takes an idle channel of `exchange`, or one that its first message opens.
    pub fn line(&self, exchange: &ShortString) -> ChannelSlot {
        let mut idle = lock(&self.idle);
        let found = idle.iter().rposition(|(name, _)| name == exchange);
        let found = found.and_then(|index| idle.remove(index));
        found.map(|(_, line)| line).unwrap_or_default()
    }

    /// Keeps channels without messages in flight for later calls.
    pub fn put_back(&self, lines: impl Iterator<Item = (ShortString, ChannelSlot)>) {
        let mut idle = lock(&self.idle);
        idle.extend(lines);
        let surplus = idle.len().saturating_sub(self.channels_max);
        idle.drain(..surplus);
    }

    /// Makes a request that needs no queue.
    ///
    /// # Errors
    /// Why the server does not serve it.
    pub async fn probe(&self) -> Result<(), String> {
        if let Some(text) = self.blocked() {
            return Err(text.to_owned());
        }
        let channel = self.connection.create_channel().await;
        channel.map(drop).map_err(|error| error.to_string())
    }
}

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
