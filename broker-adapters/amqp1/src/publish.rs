//! What becomes of a batch.

use std::collections::HashSet;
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
use crate::session::{LINKS_MAX, Session};

/// Messages under way at a time. The server may want fewer for each address, and says so.
const WIDTH: usize = 1_000;
/// Why an address is left alone that says nothing.
const SILENT: &str =
    "the server accepts no messages and gives no reason: the address may be full or blocked";

/// Publishes to one server, or to one of several.
pub struct Amqp1Broker {
    options: Options,
    tls: Option<Arc<ClientConfig>>,
    session: Mutex<Option<Session>>,
    places: Places,
}

impl Amqp1Broker {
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
        let letter = match Letter::of(message, &self.options) {
            Ok(letter) => letter,
            Err(text) => return Ok(failed(Class::Permanent, text)),
        };
        let address = &letter.address;
        if let Some(failure) = self.places.refusal(address) {
            return Ok(Outcome::Failed(failure));
        }
        let began = Instant::now();
        let (class, text) = match session.send(&letter).await {
            Verdict::Taken => {
                self.places.takes(address);
                return Ok(Outcome::Sent { duplicate: false });
            }
            Verdict::Refused(class, text) => (class, text),
            Verdict::Unlinked(text) => (Class::Outage, text),
            Verdict::Silent => (Class::Outage, SILENT.to_owned()),
            Verdict::Disconnected(text) => return Err(Stopped::Outage(text)),
        };
        let text = unaccepted(address, &text);
        Ok(match class {
            Class::Outage => Outcome::Failed(self.places.refuses(address, text, began.elapsed())),
            _ => failed(class, text),
        })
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

    async fn check(&self) -> Result<(), CheckError> {
        self.look().await.map_err(CheckError::Unavailable)
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        // It is taken out for as long as it is used: when this future is dropped, so is the connection, with
        // all that was under way on it.
        let mut kept = self.session.lock().await;
        if let Some(expired) = kept.take_if(|session| session.is_expired()) {
            tokio::spawn(expired.close());
        }
        let session = match kept.take().filter(Session::is_open) {
            Some(session) => session,
            None => match Session::open(&self.options, self.tls.as_ref()).await {
                Ok(session) => session,
                Err(text) => return Answer::untried(batch, Stopped::Outage(text)),
            },
        };
        let answer = tokio::select! {
            answer = lanes(batch, self.width(batch), |message| self.send(&session, message)) => answer,
            never = session.watch() => match never {},
        };
        if answer.stopped.is_none() {
            *kept = Some(session);
        }
        answer
    }
}
