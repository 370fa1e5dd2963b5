//! One connection, and what is in flight on it.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use outbox_broker_kit::CONNECTION_LIFETIME;
use outbox_broker_kit::deadline::Silence;
use rustls::ClientConfig;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::classify::Verdict;
use crate::connect::{CONNECTED_WITHIN, begin, connect};
use crate::encode::EncodedMessage;
use crate::link::{Link, LinkFactory};
use crate::options::Options;

/// Links that are kept open. With a key in their names there may be any number of addresses.
/// Service Bus allows 255 in a session; the rest is for links that are being closed.
pub const LINKS_MAX: usize = 200;

/// A connection that a server has accepted.
pub struct Session {
    link_factory: LinkFactory,
    /// Held during a probe.
    probing: tokio::sync::Mutex<()>,
    links: Mutex<HashMap<String, Arc<Link>>>,
    opened_at: Instant,
    silence: Arc<Silence>,
}

/// One batch on a [`Session`]. It can stall alone.
pub struct Call<'s> {
    session: &'s Session,
    /// The silence of the connection. Its clones count the calls.
    connection: Arc<Silence>,
    silence: Silence,
    /// The verdict on all its messages in flight, once it has stalled.
    given_up: watch::Sender<Option<Verdict>>,
}

impl Session {
    /// Connects to the first server that accepts the login.
    ///
    /// # Errors
    /// Each server's error, without secrets.
    pub async fn open(options: &Options, tls: Option<&Arc<ClientConfig>>) -> Result<Self, String> {
        let mut conn = connect(options, tls).await?;
        let session = begin(&mut conn.amqp, CONNECTED_WITHIN).await?;
        Ok(Self {
            link_factory: LinkFactory::new(conn, session, options),
            probing: tokio::sync::Mutex::default(),
            links: Mutex::default(),
            opened_at: Instant::now(),
            silence: Arc::default(),
        })
    }

    /// Whether it can be used again. While it is being probed, that is in doubt.
    pub fn is_open(&self) -> bool {
        let is_closed = (self.link_factory.conn.try_lock()).is_ok_and(|conn| conn.amqp.is_closed());
        !is_closed && self.probing.try_lock().is_ok()
    }

    /// Whether it should be replaced, in case the server's name has moved.
    pub fn is_expired(&self) -> bool {
        self.opened_at.elapsed() >= CONNECTION_LIFETIME
    }

    /// Asks for a link to `address`, without sending anything.
    ///
    /// # Errors
    /// Why there is none.
    pub async fn try_address(&self, address: &str) -> Result<(), Verdict> {
        self.link_factory.attach(address).await.map(drop)
    }

    /// Closes the connection gracefully.
    pub async fn close(self) {
        self.link_factory.conn.into_inner().close().await;
    }

    /// Begins a batch.
    pub fn call(&self) -> Call<'_> {
        if Arc::strong_count(&self.silence) == 1 {
            self.silence.restart();
        }
        Call {
            session: self,
            connection: self.silence.clone(),
            silence: Silence::default(),
            given_up: watch::Sender::new(None),
        }
    }

    async fn probe(&self) -> Result<(), String> {
        // The caller has the timeout.
        let _probing = self.probing.lock().await;
        let mut conn = self.link_factory.conn.lock().await;
        begin(&mut conn.amqp, Duration::MAX).await.map(drop)
    }

    fn link(&self, address: &str) -> Arc<Link> {
        let mut links = lock(&self.links);
        if let Some(link) = links.get(address) {
            return link.clone();
        }
        if links.len() >= LINKS_MAX {
            let idle = links.iter().find(|(_, link)| Arc::strong_count(link) == 1);
            if let Some(idle) = idle.map(|(address, _)| address.clone()) {
                links.remove(&idle);
            }
        }
        links.entry(address.to_owned()).or_default().clone()
    }
}

impl Call<'_> {
    /// Sends a message, and waits for the server's verdict.
    pub async fn send(&self, outgoing: &EncodedMessage) -> Verdict {
        let bytes = outgoing.message.message.body.0.len();
        self.silence.sending(bytes);
        self.connection.sending(bytes);
        let link = self.session.link(&outgoing.address);
        let mut given_up = self.given_up.subscribe();
        let verdict = tokio::select! {
            biased;
            verdict = link.send(outgoing, &self.session.link_factory) => verdict,
            // The sender lives as long as we do.
            _ = given_up.changed() => return given_up.borrow().clone().unwrap_or(Verdict::Silent),
        };
        self.silence.end();
        self.connection.end();
        verdict
    }

    /// Runs beside the messages, and ends the wait of those in flight when the call stalls.
    pub async fn watch(&self) -> Infallible {
        loop {
            let stalled = self
                .silence
                .stalls(&self.connection, || self.session.probe());
            let verdict = match stalled.await {
                Ok(()) => Verdict::Silent,
                Err(text) => Verdict::Disconnected(format!("AMQP 1.0 server: {text}")),
            };
            self.given_up.send_replace(Some(verdict));
            self.silence.restart();
        }
    }

    /// Whether the wait for a message was ended.
    pub fn has_stalled(&self) -> bool {
        self.given_up.borrow().is_some()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
