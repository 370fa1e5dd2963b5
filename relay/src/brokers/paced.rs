//! A broker with a limit on its messages per second.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{
    Answer, Attempt, Batch, Broker, Capabilities, CheckError, Outcome, Pacer, Rate, Response,
    Stopped, Targets,
};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

/// The least time that a broker gets to begin a call.
const SHORTEST: Duration = Duration::from_millis(100);

/// Passes messages to a broker in order, at a bounded [`Rate`]. The backlog waits in the store.
pub struct Paced {
    broker: Arc<dyn Broker>,
    pacer: Arc<SharedPacer>,
}

impl std::fmt::Debug for Paced {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Paced").finish_non_exhaustive()
    }
}

impl Paced {
    /// Wraps `broker`. All calls through the result share `rate`.
    pub fn new(broker: Arc<dyn Broker>, rate: Rate) -> Self {
        Self::sharing(broker, Arc::new(SharedPacer::new(rate)))
    }

    /// Wraps `broker`. All brokers with the same `pacer` share its rate.
    pub(crate) fn sharing(broker: Arc<dyn Broker>, pacer: Arc<SharedPacer>) -> Self {
        Self { broker, pacer }
    }
}

/// Divides a rate between calls, in the order of their arrival.
pub(crate) struct SharedPacer {
    pacer: Mutex<Pacer>,
    began: Instant,
}

impl SharedPacer {
    pub fn new(rate: Rate) -> Self {
        Self {
            pacer: Mutex::new(Pacer::new(rate)),
            began: Instant::now(),
        }
    }

    /// How many messages may go next, once this resolves. The lock is held during the wait, so a
    /// call that is cancelled in the queue uses none of the rate.
    async fn turn(&self, waiting: usize) -> usize {
        let mut pacer = self.pacer.lock().await;
        let count = waiting.min(pacer.burst());
        sleep(pacer.grant(count, self.began.elapsed())).await;
        count
    }
}

#[async_trait]
impl Broker for Paced {
    fn capabilities(&self) -> Capabilities {
        self.broker.capabilities()
    }

    async fn check(&self) -> Result<(), CheckError> {
        self.broker.check().await
    }

    /// One rate is shared by all targets, so calls go one at a time.
    fn targets(&self) -> Targets {
        self.broker.targets().serial()
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        self.deliver(batch, Attempt::First).await.answer
    }

    async fn deliver(&self, batch: &Batch, attempt: Attempt) -> Response {
        let (mut retry_after, mut invalid, mut targets) = (None, Vec::new(), None);
        let (began, mut losses) = (Instant::now(), Vec::new());
        let mut answer = Answer {
            outcomes: Vec::with_capacity(batch.messages.len()),
            stopped: None,
        };
        let mut waiting = batch.messages.as_slice();
        // The first messages are sent however long they waited, because an empty result would look
        // like an outage.
        while !waiting.is_empty()
            && (answer.outcomes.is_empty() || began.elapsed() < batch.patience)
        {
            let (turn, rest) = waiting.split_at(self.pacer.turn(waiting.len()).await);
            let turn = Batch {
                messages: turn.to_vec(),
                fence: batch.fence.clone(),
                patience: batch.patience.saturating_sub(began.elapsed()).max(SHORTEST),
                ..*batch
            };
            let response = self.broker.deliver(&turn, attempt).await;
            (retry_after, invalid) = (response.retry_after, response.invalid);
            targets = response.targets.or(targets);
            losses.extend(response.losses);
            let answered = response.answer;
            if answered.outcomes.len() != turn.messages.len() {
                // The outcomes cannot be matched to their messages, so none of them counts.
                let given = answered.outcomes.len();
                let text = format!(
                    "the broker adapter returned {given} outcomes for {} messages",
                    turn.messages.len()
                );
                answer.stopped = Some(Stopped::Outage(text));
                break;
            }
            answer.outcomes.extend(answered.outcomes);
            answer.stopped = answered.stopped;
            waiting = rest;
            // An unsent message stops the later ones of its key, and only the relay knows the keys.
            let all_sent = |outcome: &Outcome| matches!(outcome, Outcome::Sent { .. });
            if !answer.outcomes.iter().all(all_sent) {
                break;
            }
        }
        answer
            .outcomes
            .resize(batch.messages.len(), Outcome::Untried);
        let mut response = Response::from(answer);
        (response.retry_after, response.invalid) = (retry_after, invalid);
        (response.targets, response.losses) = (targets, losses);
        response
    }

    fn announce(&self, fence: &outbox_core::Fence) {
        self.broker.announce(fence);
    }

    fn local_log(&self) -> Option<uuid::Uuid> {
        self.broker.local_log()
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use outbox_core::{Class, Failure, Fence, Pending};

    use super::*;
    use crate::delivery::testing::pending;

    /// Accepts every message except the one with this seq.
    struct Taker {
        refuses: i64,
    }

    #[async_trait]
    impl Broker for Taker {
        fn capabilities(&self) -> Capabilities {
            Capabilities::default()
        }

        async fn check(&self) -> Result<(), CheckError> {
            Ok(())
        }

        async fn publish(&self, batch: &Batch) -> Answer {
            let outcome = |message: &Pending| match message.seq == self.refuses {
                true => Outcome::Failed(Failure {
                    class: Class::Permanent,
                    text: "no".to_owned(),
                }),
                false => Outcome::Sent { duplicate: false },
            };
            Answer {
                outcomes: batch.messages.iter().map(outcome).collect(),
                stopped: None,
            }
        }
    }

    fn batch(messages: i64) -> Batch {
        Batch {
            fence: Fence {
                incarnation: "store".into(),
                destination: "orders".into(),
                epoch: 1,
            },
            messages: (1..=messages).map(|seq| pending(seq, None)).collect(),
            ordered: true,
            patience: Duration::from_secs(1),
            last_seq: None,
        }
    }

    fn paced(rate: u32, refuses: i64) -> Paced {
        let rate = Rate(NonZeroU32::new(rate).expect("not 0"));
        Paced::new(Arc::new(Taker { refuses }), rate)
    }

    fn sent(answer: &Answer) -> usize {
        let sent = |outcome: &&Outcome| matches!(outcome, Outcome::Sent { .. });
        answer.outcomes.iter().filter(sent).count()
    }

    #[tokio::test(start_paused = true)]
    async fn a_second_takes_what_the_rate_says_and_the_rest_is_not_tried() {
        let (broker, batch) = (paced(100, 0), batch(1_000));
        let mut all = 0;
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(10) {
            let answer = broker.publish(&batch).await;
            assert_eq!(answer.outcomes.len(), 1_000);
            assert_eq!(answer.stopped, None);
            assert!(sent(&answer) > 0, "it would look like an outage");
            all += sent(&answer);
        }
        assert!((950..=1_120).contains(&all), "{all} messages in 10 s");
    }

    #[tokio::test(start_paused = true)]
    async fn behind_a_message_that_was_not_sent_nothing_more_is_tried() {
        let answer = paced(100, 15).publish(&batch(50)).await;
        // Ten at a time: the turn with the rejected message ends, and no other begins.
        assert_eq!(sent(&answer), 19);
        assert_eq!(answer.outcomes[20..], vec![Outcome::Untried; 30]);
    }

    #[tokio::test(start_paused = true)]
    async fn one_a_second_is_not_an_outage() {
        let broker = paced(1, 0);
        for _ in 0..5 {
            let sent = sent(&broker.publish(&batch(5)).await);
            assert!((1..=2).contains(&sent), "{sent}");
        }
    }
}
