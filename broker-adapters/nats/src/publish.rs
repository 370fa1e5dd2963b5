//! Messages concurrently, those of a key one after the other, each with its acknowledgement.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_nats::{HeaderMap, ServerAddr};
use async_trait::async_trait;
use outbox_broker_kit::{
    CONNECTION_LIFETIME, Envelope, Naming, SharedConnection, Watermarks, lanes,
};
use outbox_core::{
    Answer, Attempt, Batch, Broker, Capabilities, CheckError, Class, Failure, Outcome, Pending,
    Response, Stopped, Targets,
};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::classify::{Ack, ack, no_stream};
use crate::headers::{MESSAGE_ID, PREFIX, encoded};
use crate::ids::{Ids, message_id};
use crate::link::{Link, NoAnswer};
use crate::options::{Options, check_subject};

/// Messages that wait for their acknowledgement at a time. More make nothing faster.
const WIDTH: usize = 512;
/// The JetStream API that lists the streams of a subject.
const STREAM_NAMES: &str = "$JS.API.STREAM.NAMES";

/// Publishes to the streams of one NATS system.
pub(crate) struct NatsBroker {
    options: Options,
    /// With the time at which it is due for renewal.
    link: SharedConnection<(Arc<Link>, Instant)>,
    /// The servers that the cluster had advertised when a link went silent.
    peers: Mutex<Vec<ServerAddr>>,
    ids: Ids,
    watermarks: Mutex<Watermarks>,
}

impl NatsBroker {
    pub fn new(options: Options) -> Self {
        Self {
            options,
            link: SharedConnection::default(),
            peers: Mutex::default(),
            ids: Ids::default(),
            watermarks: Mutex::default(),
        }
    }

    fn watermarks(&self) -> MutexGuard<'_, Watermarks> {
        self.watermarks
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Connects on first use, when the connection has gone silent, and after
    /// [`CONNECTION_LIFETIME`] in case the server's name has moved.
    async fn link(&self) -> Result<Arc<Link>, String> {
        let is_usable = |(link, renew_at): &(Arc<Link>, Instant)| {
            !link.is_silent() && Instant::now() < *renew_at
        };
        let open = |old: Option<Arc<(Arc<Link>, Instant)>>| async move {
            let link = self.replace(old.map(|old| old.0.clone())).await?;
            Ok((link, Instant::now() + CONNECTION_LIFETIME))
        };
        let in_use = self.link.get(is_usable, open).await?;
        let link = in_use.0.clone();
        in_use.keep();
        let connected = link.reconnected().await;
        connected.map_err(|error| format!("not connected to NATS: {error}"))?;
        Ok(link)
    }

    async fn replace(&self, old: Option<Arc<Link>>) -> Result<Arc<Link>, String> {
        if let Some(old) = old.as_ref().filter(|old| !old.is_silent()) {
            // The address's servers may be down while a server they advertised works.
            let renewed = Link::connect(&self.options, Vec::new()).await;
            return Ok(renewed.map_or_else(|_| old.clone(), Arc::new));
        }
        let peers = {
            let mut peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(old) = old {
                *peers = old.peers();
            }
            peers.clone()
        };
        let link = Link::connect(&self.options, peers).await;
        link.map(Arc::new)
            .map_err(|error| format!("cannot connect to NATS: {error}"))
    }

    async fn send(
        &self,
        link: &Link,
        batch: &Batch,
        message: &Pending,
    ) -> Result<Outcome, Stopped> {
        let subject = self.options.subject.of(message);
        let legal =
            check_subject(&subject).and_then(|()| self.options.subject.keep_out(message, "$"));
        if let Err(text) = legal {
            let class = Class::Permanent;
            return Ok(Outcome::Failed(Failure { class, text }));
        }
        let envelope = Envelope::new(message, self.options.format, PREFIX);
        let first = message_id(&batch.fence.destination, &subject, message);
        let place = format!("the stream of subject {subject:?}");
        let floor = self.watermarks().end(&place);
        let failure = loop {
            let attempt = self.ids.begin(&first);
            let mut headers = encoded(&envelope, self.options.format);
            headers.insert(MESSAGE_ID, &*attempt.id);
            let answer = link.request(&subject, headers, envelope.payload.clone());
            match ack(&subject, answer.await)? {
                Ack::Stored {
                    duplicate,
                    sequence,
                } => {
                    self.ids.stored(&first);
                    // A duplicate has the sequence of its first copy.
                    if !duplicate {
                        let offsets = sequence as i64..sequence as i64 + 1;
                        self.watermarks()
                            .stored(&place, floor, offsets, message.created_at);
                    }
                    return Ok(Outcome::Sent { duplicate });
                }
                Ack::Reserved if self.ids.reserved(&first, &attempt) => {}
                Ack::Reserved => {
                    let text = format!(
                        "the stream of {subject:?} has received an earlier copy of the message, \
                         but has not stored it yet"
                    );
                    let class = Class::Outage;
                    break Failure { class, text };
                }
                Ack::Rejected(failure) => {
                    self.ids.rejected(&first);
                    break failure;
                }
                Ack::Missing(failure) => break failure,
            }
        };
        Ok(Outcome::Failed(failure))
    }
}

#[async_trait]
impl Broker for NatsBroker {
    fn capabilities(&self) -> Capabilities {
        // A stream deduplicates within a time window. After a longer outage, a relay's unsettled
        // messages are stored again.
        Capabilities::default()
    }

    fn targets(&self) -> Targets {
        self.options.subject.independent_targets()
    }

    async fn check(&self) -> Result<(), CheckError> {
        let link = self.link().await.map_err(CheckError::Unavailable)?;
        let mut subjects = self.options.subject.known();
        if subjects.is_empty() {
            subjects.push(any_of(&self.options.subject));
        }
        for subject in subjects {
            expect_stream(&link, &subject)
                .await
                .map_err(CheckError::Unavailable)?;
        }
        Ok(())
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        match self.link().await {
            Ok(link) => lanes(batch, WIDTH, |message| self.send(&link, batch, message)).await,
            Err(text) => Answer::untried(batch, Stopped::Outage(text)),
        }
    }

    async fn deliver(&self, batch: &Batch, _attempt: Attempt) -> Response {
        let mut response = Response::from(self.publish(batch).await);
        response.losses = self.watermarks().take_losses();
        response
    }
}

/// A pattern that covers every subject: which ones there will be is not known yet.
fn any_of(naming: &Naming) -> String {
    let whole_tokens = naming.beginning().rsplit_once('.');
    whole_tokens.map_or_else(|| ">".to_owned(), |(tokens, _)| format!("{tokens}.>"))
}

/// Asks JetStream whether a stream takes `subject`, or something that this pattern covers. A user
/// without permission to ask passes the check.
async fn expect_stream(link: &Link, subject: &str) -> Result<(), String> {
    let question = json!({ "subject": subject }).to_string();
    let answer = match link
        .request(STREAM_NAMES, HeaderMap::new(), question.into())
        .await
    {
        Ok(answer) => answer,
        Err(NoAnswer::Forbidden(_)) => return Ok(()),
        Err(NoAnswer::Lost(text) | NoAnswer::TooLarge(text)) => return Err(text),
        Err(NoAnswer::Late) => return Err("no response from JetStream".to_owned()),
    };
    if answer.status.is_some() {
        return Err("JetStream is not enabled on this server".to_owned());
    }
    let answer: Value = serde_json::from_slice(&answer.payload).unwrap_or_default();
    if let Some(problem) = answer["error"]["description"].as_str() {
        return Err(problem.to_owned());
    }
    match answer["total"].as_u64() {
        Some(0) if subject == ">" => {
            Err("no stream exists. Hint: create one (nats stream add)".to_owned())
        }
        Some(0) => Err(no_stream(subject)),
        _ => Ok(()),
    }
}
