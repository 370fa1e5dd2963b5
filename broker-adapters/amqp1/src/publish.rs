//! Publishes batches.

use std::collections::HashSet;
use std::sync::Arc;

use async_trait::async_trait;
use outbox_broker_kit::{SharedConnection, lanes};
use outbox_core::{
    Answer, Batch, Broker, Capabilities, CheckError, Class, Failure, Outcome, Pending, Stopped,
    Targets,
};
use rustls::ClientConfig;
use tokio::sync::Semaphore;

use crate::classify::Verdict;
use crate::encode::EncodedMessage;
use crate::options::Options;
use crate::session::{Call, LINKS_MAX, Session};

/// Most messages in flight. The server's link credit may allow fewer per address.
const WIDTH: usize = 1_000;
/// The error of an address that does not respond.
const SILENT: &str =
    "the server accepts no messages and gives no reason: the address may be full or blocked";

/// Publishes to one server, or to one of several.
pub struct Amqp1Broker {
    options: Options,
    tls: Option<Arc<ClientConfig>>,
    session: SharedConnection<Session>,
    /// Each call needs a link.
    calls: Semaphore,
}

impl Amqp1Broker {
    /// Connects when it is used first.
    pub fn new(options: Options, tls: Option<Arc<ClientConfig>>) -> Self {
        Self {
            options,
            tls,
            session: SharedConnection::default(),
            calls: Semaphore::new(LINKS_MAX),
        }
    }

    async fn send(&self, call: &Call<'_>, message: &Pending) -> Result<Outcome, Stopped> {
        let outgoing = match EncodedMessage::of(message, &self.options) {
            Ok(outgoing) => outgoing,
            Err(text) => return Ok(failed(Class::Permanent, text)),
        };
        let (class, text) = match call.send(&outgoing).await {
            Verdict::Taken => return Ok(Outcome::Sent { duplicate: false }),
            Verdict::Refused(class, text) => (class, text),
            Verdict::Unlinked(text) => (Class::Outage, text),
            Verdict::Silent => (Class::Outage, SILENT.to_owned()),
            Verdict::Disconnected(text) => return Err(Stopped::Outage(text)),
        };
        Ok(failed(class, unaccepted(&outgoing.address, &text)))
    }

    /// Each address in flight needs a link, so a batch with many addresses gets fewer lanes.
    fn width(&self, batch: &Batch) -> usize {
        let addresses = batch
            .messages
            .iter()
            .map(|message| self.options.address.of(message));
        match addresses.collect::<HashSet<_>>().len() > LINKS_MAX {
            true => LINKS_MAX,
            false => WIDTH,
        }
    }

    async fn look(&self) -> Result<(), String> {
        let session = Session::open(&self.options, self.tls.as_ref()).await?;
        for address in &self.options.known {
            match session.try_address(address).await {
                Ok(()) => {}
                Err(Verdict::Refused(_, text)) => return Err(unaccepted(address, &text)),
                Err(other) => return Err(unaccepted(address, &format!("{other:?}"))),
            }
        }
        session.close().await;
        Ok(())
    }
}

fn unaccepted(address: &str, text: &str) -> String {
    format!("AMQP 1.0 address {address:?}: {text}")
}

fn failed(class: Class, text: String) -> Outcome {
    Outcome::Failed(Failure { class, text })
}

#[async_trait]
impl Broker for Amqp1Broker {
    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    fn targets(&self) -> Targets {
        self.options.address.independent_targets()
    }

    async fn check(&self) -> Result<(), CheckError> {
        self.look().await.map_err(CheckError::Unavailable)
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        let _turn = self.calls.acquire().await;
        let is_usable = |session: &Session| session.is_open() && !session.is_expired();
        let open = |old: Option<Arc<Session>>| {
            if let Some(unused) = old.and_then(Arc::into_inner).filter(Session::is_open) {
                tokio::spawn(unused.close());
            }
            Session::open(&self.options, self.tls.as_ref())
        };
        let session = match self.session.get(is_usable, open).await {
            Ok(session) => session,
            Err(text) => return Answer::untried(batch, Stopped::Outage(text)),
        };
        let (answer, has_stalled) = {
            let call = session.call();
            let answer = tokio::select! {
                answer = lanes(batch, self.width(batch), |message| self.send(&call, message)) => answer,
                never = call.watch() => match never {},
            };
            (answer, call.has_stalled())
        };
        // Messages of a stalled call may still be in flight, and end with the connection.
        if answer.stopped.is_none() && !has_stalled {
            session.keep();
        }
        answer
    }
}
