//! Publishes batches.
//!
//! A request is stored as a whole or not at all, and its messages have one ordering key. So each
//! key has requests of its own, one after the other, and the keys go concurrently; messages without
//! one share theirs.

use std::collections::VecDeque;
use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use outbox_broker_kit::{ConnectError, side_by_side};
use outbox_core::{
    Answer, Batch, Broker, Capabilities, CheckError, Class, Failure, Outcome, Pending, Stopped,
    Targets,
};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use tonic::Code;

use crate::classify::{Refusal, Scope};
use crate::client::{Client, Session};
use crate::encode::wire_message;
use crate::options::Options;
use crate::protocol::{GetTopic, Publish, TestIamPermissions};

/// Messages of a request, by Google's own limit.
const MESSAGES_MAX: usize = 1_000;
/// Bytes of a request with more than one message. Google takes ten times as much, but nothing gets
/// faster by it.
const BYTES_MAX: usize = 1_000_000;
/// Requests in flight at a time: as many as Google takes over one connection.
const REQUESTS: usize = 100;
/// The permission to publish. Having it also proves that the topic exists.
const PUBLISH: &str = "pubsub.topics.publish";

/// Publishes to the topics of one project.
pub struct PubsubBroker {
    options: Options,
    client: Client,
}

/// What the requests of one batch have in common.
struct Round<'b> {
    session: Session<'b>,
    /// Closed when an outage stops the batch.
    turns: Semaphore,
    until: Instant,
}

impl Round<'_> {
    /// Waits until another request may be in flight; `None` when no further one is to begin.
    async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        let turn = self.turns.acquire().await.ok()?;
        (Instant::now() < self.until).then_some(turn)
    }
}

impl PubsubBroker {
    /// Connects when it is used first.
    pub fn new(options: Options) -> Result<Self, ConnectError> {
        Ok(Self {
            client: Client::new(&options)?,
            options,
        })
    }

    /// Publishes what goes to one topic: messages of one key in their order, or some that have
    /// none.
    async fn send(&self, round: &Round<'_>, part: Batch) -> Answer {
        let key = part.messages[0].key.as_deref().filter(|_| part.ordered);
        let mut outcomes = vec![Outcome::Untried; part.messages.len()];
        let stopped = match self.options.topic_of(&part.messages[0]) {
            Ok(topic) => {
                let wire_message = |message| wire_message(message, self.options.format, key);
                let wire_messages: Vec<_> = part.messages.iter().map(wire_message).collect();
                let sending =
                    self.send_to(&topic, &wire_messages, key.is_some(), round, &mut outcomes);
                sending.await
            }
            Err(text) => {
                fail(&mut outcomes, key.is_some(), Class::Permanent, &text);
                None
            }
        };
        Answer { outcomes, stopped }
    }

    /// Sends the requests in sequence, and reports an outage of the whole service.
    async fn send_to(
        &self,
        topic: &str,
        wire_messages: &[Bytes],
        in_order: bool,
        round: &Round<'_>,
        outcomes: &mut [Outcome],
    ) -> Option<Stopped> {
        let mut requests = requests(wire_messages);
        while let Some(request) = requests.pop_front() {
            let _turn = round.turn().await?;
            let outcomes = &mut outcomes[request.clone()];
            let sent = round.session.call(Publish {
                topic: topic.to_owned(),
                messages: wire_messages[request.clone()].to_vec(),
            });
            let Err(refusal) = sent.await else {
                outcomes.fill(Outcome::Sent { duplicate: false });
                continue;
            };
            let class = match refusal.scope() {
                // Google does not identify the invalid message, so try both halves in order.
                Scope::Message if request.len() > 1 => {
                    let middle = request.start + request.len() / 2;
                    requests.push_front(middle..request.end);
                    requests.push_front(request.start..middle);
                    continue;
                }
                Scope::Message if refusal.is_about_size() => Class::Permanent,
                Scope::Message => Class::Transient,
                Scope::Topic => Class::Outage,
                Scope::AllMessages => {
                    round.turns.close();
                    return Some(Stopped::Outage(refusal.text));
                }
            };
            fail(outcomes, in_order, class, &refusal.text);
            if in_order {
                return None;
            }
        }
        None
    }

    /// Checks the permission to publish to `topic`. The call needs no permission itself, but the
    /// emulator lacks it.
    async fn check_topic(&self, session: &Session<'_>, topic: String) -> Result<(), Refusal> {
        let asked = TestIamPermissions {
            resource: topic.clone(),
            permissions: vec![PUBLISH.to_owned()],
        };
        match session.call(asked).await {
            Ok(granted) if granted.permissions.is_empty() => Err(Refusal {
                code: Code::NotFound,
                text: format!(
                    "{topic} does not exist, or these credentials lack the permission {PUBLISH}. \
                     Hint: create it with `gcloud pubsub topics create`, or grant \
                     roles/pubsub.publisher"
                ),
            }),
            Err(refusal) if refusal.code == Code::Unimplemented => {
                session.call(GetTopic { topic }).await.map(drop)
            }
            answer => answer.map(drop),
        }
    }
}

#[async_trait]
impl Broker for PubsubBroker {
    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    fn targets(&self) -> Targets {
        self.options.topic.targets()
    }

    /// Looks for the topics that are known before a message. Without any, a response about another
    /// one will do.
    async fn check(&self) -> Result<(), CheckError> {
        let unavailable = |refusal: Refusal| CheckError::Unavailable(refusal.text);
        let session = self.client.session().await.map_err(unavailable)?;
        let known = self.options.known_topics();
        if known.is_empty() {
            let any = self.options.topic_path("any-topic");
            let looked = self.check_topic(&session, any).await;
            return match looked {
                Err(refusal) if refusal.scope() != Scope::Topic => Err(unavailable(refusal)),
                _ => Ok(()),
            };
        }
        for topic in known {
            self.check_topic(&session, topic)
                .await
                .map_err(unavailable)?;
        }
        Ok(())
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        let round = match self.client.session().await {
            Ok(session) => Round {
                session: session.carrying(batch.messages.iter().map(Pending::size).sum()),
                turns: Semaphore::new(REQUESTS),
                // To connect may take longer than that, and the next batch would have to do it
                // again.
                until: Instant::now() + batch.patience,
            },
            Err(refusal) => return Answer::untried(batch, Stopped::Outage(refusal.text)),
        };
        let place_of = |message: &Pending| {
            let key = message.key_ref().filter(|_| batch.ordered);
            (key, self.options.topic_of(message))
        };
        side_by_side(batch, place_of, |part| self.send(&round, part)).await
    }
}

/// Fails messages that were rejected together. With `in_order`, only the first fails and the rest
/// stay untried.
fn fail(outcomes: &mut [Outcome], in_order: bool, class: Class, text: &str) {
    let failed = if in_order { 1 } else { outcomes.len() };
    outcomes[..failed].fill(Outcome::Failed(Failure {
        class,
        text: text.to_owned(),
    }));
}

/// Divides `wire_messages` into what goes with one request.
fn requests(wire_messages: &[Bytes]) -> VecDeque<Range<usize>> {
    let mut requests = VecDeque::new();
    let (mut start, mut bytes) = (0, 0);
    for (n, wire_message) in wire_messages.iter().enumerate() {
        if n > start && (n - start == MESSAGES_MAX || bytes + wire_message.len() > BYTES_MAX) {
            requests.push_back(start..n);
            (start, bytes) = (n, 0);
        }
        bytes += wire_message.len();
    }
    requests.push_back(start..wire_messages.len());
    requests
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_no_more_than_google_takes_and_at_least_one_message() {
        let sized = |bytes: usize| Bytes::from(vec![0; bytes]);
        assert_eq!(requests(&vec![sized(9); 1_500]), [0..1_000, 1_000..1_500]);
        let large = [10, BYTES_MAX, 2 * BYTES_MAX, 10, 10].map(sized);
        assert_eq!(requests(&large), [0..1, 1..2, 2..3, 3..5]);
    }
}
