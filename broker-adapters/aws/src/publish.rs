//! Publishes up to ten messages with one request, those of a key one after the other.

use std::collections::HashSet;
use std::sync::Arc;

use async_trait::async_trait;
use outbox_broker_kit::{ConnectError, deadline, grouped_lanes, side_by_side};
use outbox_core::{
    Answer, Batch, Broker, Capabilities, CheckError, Class, Failure, Outcome, Pending, Stopped,
    Targets,
};

use crate::classify::{Refusal, Scope};
use crate::entry::Entry;
use crate::options::{Options, is_fifo};
use crate::service::{ANSWERED_WITHIN, Results, Service, service};

/// Messages of a request, by both services' own limit.
const ENTRIES_MAX: usize = 10;
/// Bytes of a request with more than one message. Amazon takes 1 MiB by now, but not everywhere,
/// nor for queues that are older; a single message may have what its queue takes.
const REQUEST_BYTES_MAX: usize = 256 * 1024;
/// Requests to one queue or topic at a time.
const REQUESTS: usize = 16;

/// The `Broker` for SQS queues or SNS topics.
pub struct Amazon {
    options: Options,
    service: Box<dyn Service>,
    /// Each call in progress holds a clone, to count those that share the link.
    calls: Arc<()>,
}

impl Amazon {
    /// Does not connect yet.
    pub async fn new(options: Options) -> Result<Self, ConnectError> {
        Ok(Self {
            service: service(&options).await?,
            options,
            calls: Arc::default(),
        })
    }
}

#[async_trait]
impl Broker for Amazon {
    /// FIFO queues deduplicate for only five minutes, and an outage may last longer.
    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    fn targets(&self) -> Targets {
        self.options.naming.independent_targets()
    }

    /// Checks that the queue or topic exists. If each topic has its own target, any authenticated
    /// response is enough.
    async fn check(&self) -> Result<(), CheckError> {
        let name = self.options.example_name("topic");
        let name = name.map_err(CheckError::Unfit)?;
        let found = within(0, self.service.find(&name)).await;
        match found.map_err(|refusal| refusal.at(&name)) {
            Err(refusal) if refusal.scope == Scope::AllMessages || self.options.is_one => {
                Err(CheckError::Unavailable(refusal.text))
            }
            _ => Ok(()),
        }
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        if let Some(text) = self.disorder(batch) {
            return Answer::untried(batch, Stopped::Outage(text));
        }
        let name_of = |message: &Pending| self.options.name_of(message);
        let places: HashSet<_> = batch.messages.iter().map(name_of).collect();
        let (others, call) = (places.len().saturating_sub(1), self.calls.clone());
        side_by_side(batch, name_of, async |part| {
            let send = |messages| self.send(messages, others + Arc::strong_count(&call) - 1);
            grouped_lanes(&part, REQUESTS, ENTRIES_MAX, send).await
        })
        .await
    }
}

impl Amazon {
    /// Whether `batch` asks for an order that its queue does not keep.
    fn disorder(&self, batch: &Batch) -> Option<String> {
        let keyed = batch
            .messages
            .iter()
            .filter(|message| message.key.is_some());
        let mut names = keyed.filter_map(|message| self.options.name_of(message).ok());
        let name = names.find(|name| batch.ordered && !is_fifo(name))?;
        Some(format!(
            "{name:?} does not preserve message order. Hint: use a FIFO queue or topic, whose name \
             ends with .fifo, or set order = \"none\" for this destination"
        ))
    }

    /// Sends up to ten messages for one queue or topic, of `places` that share the link.
    async fn send(&self, messages: Vec<&Pending>, places: usize) -> Answer {
        let name = match self.options.name_of(messages[0]) {
            Ok(name) => name,
            Err(text) => {
                let scope = Scope::Message(Class::Permanent);
                return self.answer(vec![Err(Refusal { scope, text }); messages.len()]);
            }
        };
        let entry = |message: &&Pending| Entry::of(message, self.options.format, is_fifo(&name));
        let entries: Vec<_> = messages.iter().map(entry).collect();
        let mut results = Vec::new();
        while results.len() < entries.len() {
            let rest = &entries[results.len()..];
            results.extend(self.request(&name, &rest[..fitting(rest)], places).await);
        }
        self.answer(results)
    }

    /// One request. When it is rejected as a whole for what may be the fault of one message, each
    /// goes alone.
    async fn request(&self, name: &str, entries: &[Entry], places: usize) -> Results {
        let bytes = entries.iter().map(Entry::size).sum::<usize>() * places;
        let refusal = match within(bytes, self.service.send(name, entries)).await {
            Ok(results) => return results,
            Err(refusal) => refusal.at(name),
        };
        if !matches!(refusal.scope, Scope::Message(_)) || entries.len() == 1 {
            return vec![Err(refusal); entries.len()];
        }
        let mut results = Vec::new();
        for entry in entries {
            let alone = within(bytes, self.service.send(name, std::slice::from_ref(entry))).await;
            results.extend(alone.unwrap_or_else(|refusal| vec![Err(refusal)]));
        }
        results
    }

    fn answer(&self, results: Results) -> Answer {
        let mut stopped = None;
        let outcomes = results.into_iter().map(|result| {
            let Err(Refusal { scope, text }) = result else {
                return Outcome::Sent { duplicate: false };
            };
            let class = match scope {
                Scope::Message(class) => class,
                Scope::Place if !self.options.is_one => Class::Outage,
                Scope::Place | Scope::AllMessages => {
                    stopped = Some(Stopped::Outage(text));
                    return Outcome::Untried;
                }
            };
            Outcome::Failed(Failure { class, text })
        });
        Answer {
            outcomes: outcomes.collect(),
            stopped,
        }
    }
}

/// Waits for `request` as long as `bytes` can take on a slow link.
async fn within<T>(
    bytes: usize,
    request: impl Future<Output = Result<T, Refusal>>,
) -> Result<T, Refusal> {
    let timeout = deadline::for_bytes(ANSWERED_WITHIN, bytes);
    let response = tokio::time::timeout(timeout, request).await;
    response.unwrap_or_else(|_| Err(Refusal::timed_out(timeout)))
}

/// How many of `entries` go with one request: at least one.
fn fitting(entries: &[Entry]) -> usize {
    let mut bytes = 0;
    let fits = |entry: &&Entry| {
        bytes += entry.size();
        bytes <= REQUEST_BYTES_MAX
    };
    entries.iter().take_while(fits).count().max(1)
}
