//! A relay without a store. It calls a broker as the real relay does, and checks the port's
//! contract.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{Batch, Broker, Class, Failure, Outcome, Pending, Seq, Stopped};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};

use super::{PASSWORD, Stand};
use crate::deadline::for_bytes;
use crate::testing::batch;

/// Messages of a batch.
const PAGE: usize = 500;
/// An adapter starts no new request after this long.
const BATCH_TIMEOUT: Duration = Duration::from_secs(4);
/// Extra time to detect an unresponsive server. Some adapters give a queue seven seconds, and the
/// machine may be busy.
const RECOGNISED_WITHIN: Duration = Duration::from_secs(20);
/// Between two tries while nothing gets through.
const PAUSE: Duration = Duration::from_millis(100);
/// Nothing that a case does takes longer.
const ENOUGH: Duration = Duration::from_secs(120);

/// Publishes to one broker.
pub struct Relay {
    broker: Arc<dyn Broker>,
    /// Unique, because two relays of one destination would fence each other.
    destination: String,
    epoch: i64,
    /// See [`Stand::HAS_AMBIGUOUS_FAILURES`].
    retries_transient: bool,
    progress: watch::Sender<Progress>,
    /// Held while a batch is published.
    publishing: Mutex<()>,
}

/// What has happened so far.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// Messages that were sent.
    pub sent: usize,
    /// How often the whole broker was unavailable.
    pub outages: usize,
    /// How often a message was held because its target rejected it.
    pub held: usize,
    /// The broker's last error.
    pub said: String,
}

impl Relay {
    /// A relay to `stand`, by its own address.
    pub async fn to(stand: &impl Stand) -> Self {
        fn is_ambiguous<S: Stand>(_: &S) -> bool {
            S::HAS_AMBIGUOUS_FAILURES
        }
        let address = stand.address(PASSWORD);
        let endpoint = (stand.adapter().configure)(&address).expect("the stand's address is right");
        let broker = endpoint.broker().await.expect("the broker can be opened");
        Self {
            retries_transient: is_ambiguous(stand),
            ..Self::new(broker, 1)
        }
    }

    /// A relay that has this epoch.
    pub fn new(broker: Arc<dyn Broker>, epoch: i64) -> Self {
        Self {
            broker,
            destination: format!("relay-{}", uuid::Uuid::now_v7().simple()),
            epoch,
            retries_transient: false,
            progress: watch::Sender::new(Progress::default()),
            publishing: Mutex::new(()),
        }
    }

    /// The relay that takes over from this one, with the next epoch.
    pub async fn successor(&self, stand: &impl Stand) -> Self {
        Self {
            destination: self.destination.clone(),
            epoch: self.epoch + 1,
            ..Self::to(stand).await
        }
    }

    /// What it publishes to.
    pub fn broker(&self) -> &dyn Broker {
        &*self.broker
    }

    /// Waits until something has happened.
    pub async fn until(&self, what: impl Fn(&Progress) -> bool) {
        let mut progress = self.progress.subscribe();
        let waited = timeout(ENOUGH, progress.wait_for(|now| what(now))).await;
        assert!(
            waited.is_ok(),
            "it never came to it: {:?}",
            self.progress.borrow()
        );
    }

    /// Sends `messages`, retrying while their targets or the broker are unavailable. Returns those
    /// that failed for another reason, which do not block their keys.
    pub async fn send(&self, mut messages: Vec<Pending>) -> Vec<(Pending, Failure)> {
        let (mut progressed, mut failed) = (Instant::now(), Vec::new());
        let last_seq = messages.iter().map(|message| message.seq).max();
        while !messages.is_empty() {
            let waiting = messages.len();
            // Three restarts take minutes on a busy machine, so only a lack of progress fails the
            // test.
            assert!(
                progressed.elapsed() < ENOUGH,
                "{waiting} messages are not sent: {:?}",
                self.progress.borrow()
            );
            let rest = messages.split_off(messages.len().min(PAGE));
            let (kept, refused) = self.publish(messages, last_seq).await;
            failed.extend(refused);
            let nothing_went = kept.len() == waiting.min(PAGE);
            // Held messages are retried after the others, as in the real relay, but stay ahead of
            // later messages with their key.
            messages = behind_the_free(kept, rest);
            match nothing_went {
                true => sleep(PAUSE).await,
                false => progressed = Instant::now(),
            }
        }
        failed
    }

    /// Runs `change` while no batch is in flight.
    pub(crate) async fn between_batches(&self, change: impl Future<Output = ()>) {
        let _idle = self.publishing.lock().await;
        change.await;
    }

    async fn publish(
        &self,
        messages: Vec<Pending>,
        last_seq: Option<Seq>,
    ) -> (Vec<Pending>, Vec<(Pending, Failure)>) {
        let _publishing = self.publishing.lock().await;
        let batch = Batch {
            last_seq,
            patience: BATCH_TIMEOUT,
            ..batch(&self.destination, self.epoch, messages)
        };
        // An adapter's deadlines grow with the size of a message, so this one does too.
        let largest = batch.messages.iter().map(Pending::size).max();
        let limit = for_bytes(
            BATCH_TIMEOUT + RECOGNISED_WITHIN,
            largest.unwrap_or_default(),
        );
        let answer = timeout(limit, self.broker.publish(&batch)).await;
        let answer = answer.unwrap_or_else(|_| panic!("publish did not return within {limit:?}"));
        assert_eq!(
            answer.outcomes.len(),
            batch.messages.len(),
            "one outcome for each message"
        );
        expect_nothing_behind_a_failure(&batch, &answer.outcomes);
        let (mut kept, mut failed) = (Vec::new(), Vec::new());
        self.progress.send_modify(|progress| {
            let is_transient = |outcome: &Outcome| {
                matches!(outcome, Outcome::Failed(failure) if failure.class == Class::Transient)
            };
            match answer.stopped {
                None if self.retries_transient && answer.outcomes.iter().any(is_transient) => {
                    progress.outages += 1;
                }
                None => {}
                Some(Stopped::Outage(text)) => {
                    progress.outages += 1;
                    progress.said = text;
                }
                Some(stopped) => panic!("{stopped}"),
            }
            for (message, outcome) in batch.messages.into_iter().zip(answer.outcomes) {
                match outcome {
                    Outcome::Sent { .. } => progress.sent += 1,
                    Outcome::Untried => kept.push(message),
                    Outcome::Failed(failure) => {
                        progress.said.clone_from(&failure.text);
                        match failure.class {
                            Class::Outage => {
                                progress.held += 1;
                                kept.push(message);
                            }
                            Class::Transient if self.retries_transient => {
                                progress.held += 1;
                                kept.push(message);
                            }
                            _ => failed.push((message, failure)),
                        }
                    }
                }
            }
        });
        (kept, failed)
    }
}

/// Half a page of held messages, then the untried ones, so that those make progress.
fn behind_the_free(mut kept: Vec<Pending>, rest: Vec<Pending>) -> Vec<Pending> {
    let waiting = kept.split_off(kept.len().min(PAGE / 2));
    let held: HashSet<_> = waiting.iter().filter_map(Pending::key_ref).collect();
    let is_held = |message: &Pending| message.key_ref().is_some_and(|key| held.contains(&key));
    let (behind, free): (Vec<_>, Vec<_>) = rest.into_iter().partition(is_held);
    kept.into_iter()
        .chain(free)
        .chain(waiting)
        .chain(behind)
        .collect()
}

fn expect_nothing_behind_a_failure(batch: &Batch, outcomes: &[Outcome]) {
    let mut stopped = HashSet::new();
    for (message, outcome) in batch.messages.iter().zip(outcomes) {
        let Some(key) = message.key_ref() else {
            continue;
        };
        if stopped.contains(&key) {
            assert_eq!(
                *outcome,
                Outcome::Untried,
                "seq {} of a key that stopped",
                message.seq
            );
        } else if !matches!(outcome, Outcome::Sent { .. }) {
            stopped.insert(key);
        }
    }
}
