//! Messages side by side, those of a key one after the other, each with its own answer.
//!
//! A server may refuse one message and take the next (full memory, a failover), so nothing goes behind a
//! message of its key that is not answered. Transactions of many messages would spare a single hot key its
//! round trips. But where the user `default` is off, as it should be, Redis 7 and some later servers forget
//! every transaction when they load their append-only file.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use outbox_broker_kit::{Envelope, Places, lanes};
use outbox_core::{
    Answer, Batch, Broker, Capabilities, CheckError, Class, Failure, Outcome, Pending, Stopped,
};
use tokio::sync::Mutex;

use crate::classify::{Extent, extent, said};
use crate::entry::{PREFIX, added};
use crate::masters::Masters;
use crate::options::{Deployment, Options};
use crate::server::{Refused, Server};

/// Messages that wait for their answer at a time. More make nothing faster.
const WIDTH: usize = 512;

/// Publishes to the streams of one server, or of a cluster.
pub(crate) struct RedisBroker {
    options: Options,
    masters: Mutex<Option<Masters>>,
    places: Places,
}

impl RedisBroker {
    pub fn new(options: Options) -> Self {
        Self {
            options,
            masters: Mutex::default(),
            places: Places::default(),
        }
    }

    async fn send(&self, masters: &Masters, message: &Pending) -> Result<Outcome, Stopped> {
        let stream = self.options.stream.of(message);
        let server = match masters.of(&stream) {
            Ok(server) => server,
            Err(problem) => return masters.outage(problem),
        };
        if let Some(failure) = too_large(message, server).or_else(|| self.places.refusal(&stream)) {
            return Ok(Outcome::Failed(failure));
        }
        let error = match self.store(server, &stream, message).await {
            Ok(()) => return Ok(Outcome::Sent { duplicate: false }),
            Err(Refused::Lost(problem)) => return masters.outage(problem),
            Err(Refused::By(error)) => error,
        };
        let (extent, text) = (extent(&error), said(&error));
        let failure = match extent {
            Extent::Server => {
                server.give_up(&text);
                return masters.outage(text);
            }
            Extent::Message => Failure {
                class: Class::Transient,
                text,
            },
            Extent::Stream | Extent::Moved => {
                masters.may_have_changed(extent == Extent::Moved);
                self.places.refuses(&stream, text, Duration::ZERO)
            }
        };
        Ok(Outcome::Failed(failure))
    }

    async fn store(&self, server: &Server, stream: &str, message: &Pending) -> Result<(), Refused> {
        if server.lacks_confirmation_of(message) {
            return Ok(());
        }
        let envelope = Envelope::new(message, self.options.format, PREFIX);
        let add = added(stream, self.options.maxlen, &envelope, self.options.format);
        server.ask(&add).await.map(drop)
    }

    /// Has the servers confirm what was stored, and takes back that the rest was sent.
    async fn confirm(&self, masters: &Masters, batch: &Batch, answer: &mut Answer) {
        let mut stored = BTreeMap::<_, Vec<&Pending>>::new();
        for (message, outcome) in batch.messages.iter().zip(&answer.outcomes) {
            if matches!(outcome, Outcome::Sent { .. }) {
                let server = masters.number_of(&self.options.stream.of(message));
                stored.entry(server).or_default().push(message);
            }
        }
        let stored = stored
            .into_iter()
            .map(|(number, messages)| self.confirm_at(masters, number, messages));
        let stored: Vec<_> = stored.collect();
        let problems: BTreeMap<_, _> = join_all(stored).await.into_iter().flatten().collect();
        if !problems.is_empty() {
            self.take_back(masters, batch, answer, &problems);
        }
    }

    /// Confirms that server `number` has made the copies that the options require, and that it is
    /// still the master. Returns `number` and the problem if not.
    async fn confirm_at(
        &self,
        masters: &Masters,
        number: usize,
        messages: Vec<&Pending>,
    ) -> Option<(usize, String)> {
        let (options, server) = (&self.options, masters.servers[number].as_ref().ok()?);
        let mut confirmed = Ok(());
        if options.confirmation.is_asked() {
            let copied = server.confirm(options.confirmation).await;
            confirmed = copied.map_err(|unconfirmed| unconfirmed.text);
        }
        // Also when copies are missing: a replaced master loses its replicas.
        let streams: HashSet<_> = messages
            .iter()
            .map(|message| options.stream.of(message))
            .collect();
        let streams: Vec<_> = streams.into_iter().collect();
        let current = masters.expect_current(options, number, &streams).await;
        match current.and(confirmed) {
            Ok(()) => {
                server.forget();
                None
            }
            Err(problem) => {
                server.remember(messages);
                Some((number, problem))
            }
        }
    }

    /// What was stored by a server with a problem was not sent, nor was anything behind it.
    fn take_back(
        &self,
        masters: &Masters,
        batch: &Batch,
        answer: &mut Answer,
        problems: &BTreeMap<usize, String>,
    ) {
        let mut held = HashSet::new();
        for (message, outcome) in batch.messages.iter().zip(&mut answer.outcomes) {
            let key = message.key_ref().filter(|_| batch.ordered);
            if key.as_ref().is_some_and(|key| held.contains(key)) {
                *outcome = Outcome::Untried;
                continue;
            }
            let server = masters.number_of(&self.options.stream.of(message));
            let problem = problems
                .get(&server)
                .filter(|_| matches!(outcome, Outcome::Sent { .. }));
            let Some(problem) = problem else { continue };
            held.extend(key);
            *outcome = masters.outage(problem.clone()).unwrap_or_else(|stopped| {
                answer.stopped.get_or_insert(stopped);
                Outcome::Untried
            });
        }
    }
}

fn too_large(message: &Pending, server: &Server) -> Option<Failure> {
    let (size, limit) = (message.payload.len(), server.value_max);
    (size > limit).then(|| Failure {
        class: Class::Permanent,
        text: format!(
            "the payload is {size} bytes, above the server's limit of {limit} (proto-max-bulk-len)"
        ),
    })
}

#[async_trait]
impl Broker for RedisBroker {
    fn capabilities(&self) -> Capabilities {
        // A stream knows nothing of ids, so what is sent again is stored again.
        Capabilities::default()
    }

    async fn check(&self) -> Result<(), CheckError> {
        let masters = Masters::look_up(&self.options).await;
        let masters = masters.map_err(CheckError::Unavailable)?;
        for server in &masters.servers {
            let server = server.as_ref();
            let server = server.map_err(|problem| CheckError::Unavailable(problem.clone()))?;
            server.warn_of_forgetting(self.options.confirmation).await;
            if self.options.confirmation.is_asked() {
                let confirmed = server.confirm(self.options.confirmation).await;
                confirmed.map_err(|unconfirmed| match unconfirmed.is_unfit {
                    true => CheckError::Unfit(unconfirmed.text),
                    false => CheckError::Unavailable(unconfirmed.text),
                })?;
            }
        }
        Ok(())
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        let mut masters = self.masters.lock().await;
        match Masters::found(&mut masters, &self.options).await {
            Ok(masters) => {
                let mut answer = lanes(batch, WIDTH, |message| self.send(masters, message)).await;
                let may_fail_over = self.options.deployment != Deployment::Single;
                if may_fail_over || self.options.confirmation.is_asked() {
                    self.confirm(masters, batch, &mut answer).await;
                }
                answer
            }
            Err(problem) => Answer::untried(batch, Stopped::Outage(problem)),
        }
    }
}
