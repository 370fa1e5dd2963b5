//! Messages concurrently, those of a key one after the other, each with its own response.
//!
//! A server may reject one message and accept the next (full memory, a failover), so a key's next
//! message waits for the previous reply. Transactions would save a hot key its round trips. But
//! with the user `default` disabled, as it should be, Redis 7 and some later servers lose every
//! transaction when they load their append-only file.

use std::collections::{BTreeMap, HashSet};
use std::ops::ControlFlow::{self, Break, Continue};

use async_trait::async_trait;
use futures_util::future::join_all;
use outbox_broker_kit::{Envelope, grouped_lanes};
use outbox_core::{
    Answer, Batch, Broker, Capabilities, CheckError, Class, Failure, Outcome, Pending, Stopped,
    Targets,
};
use redis::{Pipeline, ServerError, Value};
use tokio::sync::Mutex;

use crate::classify::{Extent, error_text, extent};
use crate::entry::{PREFIX, added};
use crate::masters::Masters;
use crate::options::{Deployment, Options};
use crate::server::Server;

/// Pipelines in flight.
const WIDTH: usize = 4;
/// Messages of one pipeline. More share an fsync, but more are stored twice after a lost
/// connection.
const PIPELINE_MAX: usize = 500;

/// Publishes to the streams of one server, or of a cluster.
pub(crate) struct RedisBroker {
    options: Options,
    masters: Mutex<Option<Masters>>,
}

impl RedisBroker {
    pub fn new(options: Options) -> Self {
        Self {
            options,
            masters: Mutex::default(),
        }
    }

    /// Sends messages of different keys, in one pipeline for each server.
    async fn send(&self, masters: &Masters, messages: Vec<&Pending>) -> Answer {
        let mut results = vec![Ok(Outcome::Untried); messages.len()];
        let mut pipelines = BTreeMap::<usize, (&Server, Vec<usize>, Pipeline)>::new();
        for (n, message) in messages.iter().enumerate() {
            let stream = self.options.stream.of(message);
            match server_for(masters, &stream, message) {
                Break(result) => results[n] = result,
                Continue(server) => {
                    let entry = pipelines.entry(masters.number_of(&stream));
                    let (_, numbers, pipeline) =
                        entry.or_insert_with(|| (server, Vec::new(), Pipeline::new()));
                    let (format, maxlen) = (self.options.format, self.options.maxlen);
                    let envelope = Envelope::new(message, format, PREFIX);
                    pipeline.add_command(added(&stream, maxlen, &envelope, format));
                    numbers.push(n);
                }
            }
        }
        let mut asked = Vec::new();
        for (server, _, pipeline) in pipelines.values() {
            asked.push(server.ask_all(pipeline));
        }
        let responses = join_all(asked).await;
        for ((server, numbers, _), responses) in pipelines.values().zip(responses) {
            for (at, &n) in numbers.iter().enumerate() {
                results[n] = match responses.as_ref().map(|all| all.get(at)) {
                    Err(problem) => masters.outage(problem.clone()),
                    Ok(None) => Ok(Outcome::Untried),
                    Ok(Some(Value::ServerError(error))) => rejected(masters, server, error),
                    Ok(Some(_)) => Ok(Outcome::Sent { duplicate: false }),
                };
            }
        }
        let stopped = results.iter().find_map(|result| result.as_ref().err());
        Answer {
            stopped: stopped.cloned(),
            outcomes: (results.into_iter())
                .map(|result| result.unwrap_or(Outcome::Untried))
                .collect(),
        }
    }

    /// Asks the servers to confirm the writes, and retracts the outcomes of unconfirmed messages.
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
            self.retract_unconfirmed(masters, batch, answer, &problems);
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

    /// Retracts the outcomes of messages on a server with a problem, and of the later ones with
    /// their keys.
    fn retract_unconfirmed(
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

/// Returns the server that must be asked, or the result if it is known without a request.
fn server_for<'m>(
    masters: &'m Masters,
    stream: &str,
    message: &Pending,
) -> ControlFlow<Result<Outcome, Stopped>, &'m Server> {
    let server = match masters.of(stream) {
        Ok(server) => server,
        Err(problem) => return Break(masters.outage(problem)),
    };
    match too_large(message, server) {
        Some(failure) => Break(Ok(Outcome::Failed(failure))),
        None if server.lacks_confirmation_of(message) => {
            Break(Ok(Outcome::Sent { duplicate: false }))
        }
        None => Continue(server),
    }
}

fn rejected(masters: &Masters, server: &Server, error: &ServerError) -> Result<Outcome, Stopped> {
    let (extent, text) = (extent(error), error_text(error));
    let class = match extent {
        Extent::Server => {
            server.give_up(&text);
            return masters.outage(text);
        }
        Extent::Message => Class::Transient,
        Extent::Stream | Extent::Moved => {
            masters.may_have_changed(extent == Extent::Moved);
            Class::Outage
        }
    };
    Ok(Outcome::Failed(Failure { class, text }))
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

    fn targets(&self) -> Targets {
        self.options.stream.targets()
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
                let send = |messages| self.send(masters, messages);
                let mut answer = grouped_lanes(batch, WIDTH, PIPELINE_MAX, send).await;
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
