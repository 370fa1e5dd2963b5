//! Decides whether a failure is about a message or about its target, for every adapter.
//!
//! - `evidence`: whether other messages pass where one fails.
//! - `topics`: failures of unknown cause, and a circuit breaker for each topic.
//! - `isolation`: splits a batch that keeps ending the connection.
//! - `window`: batch sizes and deadlines that follow the broker's speed.
//!
//! Those modules do no I/O. This one calls the broker.

mod evidence;
mod isolation;
mod topics;
mod window;

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{
    Answer, Batch, Broker, Capabilities, CheckError, Class, Outcome, PageLimit, Pending, Stopped,
};
use tokio::time::{Instant, timeout};

use crate::limits;
use isolation::{Disconnect, Isolation};
use topics::Topics;
use window::Window;

/// A page gets further probes only if its first ones failed within this time. A target that is slow
/// to fail would otherwise delay every later page.
const QUICK_PROBES: Duration = Duration::from_millis(100);

/// A [`Broker`] that applies the relay's failure policy to an adapter.
///
/// A [`crate::Relay`] wraps each broker in one. Use it directly to test an adapter without a store.
/// In its responses:
///
/// - [`Class::Transient`] and [`Class::Permanent`] mean that the message is at fault. A failure
///   without evidence for that is a [`Class::Outage`].
/// - [`Outcome::Untried`] messages must be offered again, in order. One call may publish only a
///   part of the batch.
/// - A failed message must not delay other keys. They provide the evidence for its next attempt.
///
/// Calls must not overlap.
pub struct Triage {
    broker: Arc<dyn Broker>,
    state: Mutex<State>,
}

struct State {
    window: Window,
    topics: Topics,
    isolation: Isolation,
}

/// Where a batch comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    /// New messages.
    Pages,
    /// Messages with a delivery record, while no page is published.
    Turns,
    /// The same, while pages continue. See [`Broker::can_overlap`].
    Overlapping,
}

/// The result of one call of the adapter.
struct Call {
    answer: Answer,
    timed_out: bool,
}

impl Triage {
    /// Wraps `broker`, with the default page limit and publish timeout.
    pub fn new(broker: Arc<dyn Broker>) -> Self {
        Self::with_limits(broker, PageLimit::default(), limits::PUBLISH_TIMEOUT)
    }

    pub(crate) fn with_limits(broker: Arc<dyn Broker>, max: PageLimit, timeout: Duration) -> Self {
        let state = State {
            window: Window::new(max, timeout),
            topics: Topics::default(),
            isolation: Isolation::default(),
        };
        Self {
            broker,
            state: Mutex::new(state),
        }
    }

    /// Returns how much the broker accepts in about one call.
    pub(crate) fn page_limit(&self) -> PageLimit {
        self.state().window.limit()
    }

    /// Returns since when `message` has failed, if this policy is what holds it.
    pub(crate) fn failing_since(&self, message: &Pending) -> Option<Instant> {
        let state = self.state();
        let isolated = state.isolation.failing_since(message);
        isolated.or_else(|| state.topics.failing_since(message))
    }

    /// Returns since when messages have failed for unknown reasons, and none has passed.
    pub(crate) fn rejecting_since(&self) -> Option<Instant> {
        self.state().topics.rejecting_since()
    }

    /// Returns whether the last check failed, and no message has passed since.
    pub(crate) fn is_unreachable(&self) -> bool {
        self.state().isolation.is_unreachable()
    }

    /// Returns whether a batch may use [`Lane::Overlapping`].
    pub(crate) fn has_overlapping_lane(&self) -> bool {
        self.broker.can_overlap()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Plain data: a panic elsewhere leaves nothing half-done in it.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Like [`Broker::publish`], for a batch of `lane`.
    pub(crate) async fn publish_in(&self, batch: &Batch, lane: Lane) -> Answer {
        let picked = {
            let mut state = self.state();
            let mut picked = state.topics.admit(batch, lane, Instant::now());
            state.isolation.narrow(batch, &mut picked);
            state.window.cut(&batch.messages, &mut picked);
            picked
        };
        if picked.len() == batch.messages.len() {
            return self.publish_part(batch, lane, true).await;
        }
        let mut answer = Answer {
            outcomes: vec![Outcome::Untried; batch.messages.len()],
            stopped: None,
        };
        let began = Instant::now();
        self.publish_picked(batch, &picked, lane, &mut answer).await;
        let is_quick = began.elapsed() < QUICK_PROBES;
        if lane == Lane::Pages && is_quick && answer.stopped.is_none() {
            let probes = {
                let state = self.state();
                let now = Instant::now();
                let mut probes = state.topics.earned_probes(batch, &answer.outcomes, now);
                state.isolation.narrow(batch, &mut probes);
                state.window.cut(&batch.messages, &mut probes);
                probes
            };
            self.publish_picked(batch, &probes, lane, &mut answer).await;
        }
        if answer.stopped.is_none() {
            let topics = &mut self.state().topics;
            topics.hold_rest(batch, lane, &mut answer.outcomes, Instant::now());
        }
        answer
    }

    /// Publishes the messages of `batch` at the indexes `picked`, and adds the result to `answer`.
    async fn publish_picked(
        &self,
        batch: &Batch,
        picked: &[usize],
        lane: Lane,
        answer: &mut Answer,
    ) {
        if picked.is_empty() {
            return;
        }
        let part = Batch {
            messages: picked.iter().map(|n| batch.messages[*n].clone()).collect(),
            fence: batch.fence.clone(),
            ..*batch
        };
        let answered = self.publish_part(&part, lane, false).await;
        answer.stopped = answered.stopped;
        for (n, outcome) in picked.iter().zip(answered.outcomes) {
            answer.outcomes[*n] = outcome;
        }
    }

    /// Publishes `part`, and classifies its failures.
    async fn publish_part(&self, part: &Batch, lane: Lane, is_whole: bool) -> Answer {
        let is_trial = self.state().isolation.is_trial(&part.messages);
        let was_reachable = is_trial && self.is_reachable().await;
        let Call {
            mut answer,
            timed_out,
        } = self.call(part, lane).await;
        {
            let mut state = self.state();
            state.topics.judge(part, lane, &mut answer, Instant::now());
            state
                .isolation
                .record(&part.messages, &answer, is_whole, Instant::now());
        }
        let (Some(Stopped::Outage(text)), [Outcome::Untried], true) =
            (&answer.stopped, &answer.outcomes[..], is_trial)
        else {
            return answer;
        };
        let disconnect = Disconnect {
            text,
            timed_out,
            reachable: was_reachable && self.is_reachable().await,
        };
        let mut state = self.state();
        if let Some(failure) = state
            .isolation
            .judge(&part.messages[0], &disconnect, Instant::now())
        {
            if failure.class != Class::Outage {
                answer.stopped = None;
            }
            answer.outcomes[0] = Outcome::Failed(failure);
        }
        answer
    }

    /// Returns whether the broker accepts connections, and checks it unless that is known.
    async fn is_reachable(&self) -> bool {
        let began = Instant::now();
        if let Some(known) = self.state().isolation.reachable(began) {
            return known;
        }
        let checked = timeout(limits::BROKER_CHECK_MAX, self.broker.check()).await;
        let passed = matches!(checked, Ok(Ok(())));
        self.state()
            .isolation
            .checked(passed, began, Instant::now());
        passed
    }

    /// Calls the adapter once, with a deadline.
    async fn call(&self, batch: &Batch, lane: Lane) -> Call {
        let bytes = batch.messages.iter().map(Pending::size).sum();
        let deadline = self.state().window.deadline(bytes);
        let outage = |text, timed_out| Call {
            answer: Answer::untried(batch, Stopped::Outage(text)),
            timed_out,
        };
        let (size, began) = (batch.messages.len(), Instant::now());
        let publish = match lane {
            Lane::Pages | Lane::Turns => self.broker.publish(batch),
            Lane::Overlapping => self.broker.publish_overlapping(batch),
        };
        // A dropped `publish` leaves unknown what was stored. The same messages are tried again.
        let Ok(answer) = timeout(deadline, publish).await else {
            self.state().window.timed_out(size, bytes);
            return outage(format!("no response within {deadline:.1?}"), true);
        };
        let given = answer.outcomes.len();
        if given != size {
            let text = format!("the broker adapter returned {given} outcomes for {size} messages");
            return outage(text, false);
        }
        if answer.stopped.is_none() && answer.outcomes.iter().all(|o| *o == Outcome::Untried) {
            let text = format!("the broker accepted no message within {:?}", batch.patience);
            return outage(text, true);
        }
        self.state()
            .window
            .record(&batch.messages, bytes, &answer, began.elapsed());
        Call {
            answer,
            timed_out: false,
        }
    }
}

#[async_trait]
impl Broker for Triage {
    fn capabilities(&self) -> Capabilities {
        self.broker.capabilities()
    }

    async fn check(&self) -> Result<(), CheckError> {
        self.broker.check().await
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        self.publish_in(batch, Lane::Pages).await
    }
}

/// Returns the indexes of the messages that wait for no earlier message of `batch`.
fn heads(batch: &Batch) -> impl Iterator<Item = usize> {
    let mut keys = HashSet::new();
    (0..batch.messages.len()).filter(move |n| {
        let key = batch.messages[*n].key_ref().filter(|_| batch.ordered);
        key.is_none_or(|key| keys.insert(key))
    })
}

fn is_sent(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Sent { .. })
}
