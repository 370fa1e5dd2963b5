//! A broker that follows a test's script, and checks the relay's batches.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{
    Answer, Attempt, Batch, Broker, Capabilities, CheckError, Class, Failure, KeyRef, Outcome,
    Pending, Response, Seq, Stopped, Targets,
};
use uuid::Uuid;

/// What becomes of one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Accept,
    Transient,
    Permanent,
    /// The broker reports a failure, but has stored it.
    Timeout,
    /// Its target is unavailable.
    Held,
    /// The connection drops, so neither it nor any later message is stored.
    Cut,
    /// The same, but this one was stored.
    Lost,
}

type Script = Box<dyn FnMut(&Pending) -> Fate + Send>;

/// A message as it was stored.
#[derive(Clone, Debug, PartialEq)]
pub struct Stored {
    pub seq: Seq,
    pub key: Option<KeyRef>,
    pub epoch: i64,
    pub redelivery: u32,
    pub late: bool,
    pub scheduled: bool,
    pub headers: Option<Arc<outbox_core::Headers>>,
}

pub struct State {
    pub stored: Vec<Stored>,
    pub batches: u64,
    pub largest_batch: usize,
    pub calls: u64,
    pub outage: bool,
    pub fenced: bool,
    /// It reports every message as a duplicate.
    pub swallows: bool,
    pub latency: Duration,
    /// Added to an overlapping call.
    pub overlapping_latency: Duration,
    pub overlapping_calls: u64,
    /// How long each message takes, one after the other.
    pub pace: Duration,
    /// Bytes per second of its link. Each message is stored as it arrives.
    pub link: Option<f64>,
    /// Messages that reached the script.
    pub tried: usize,
    pub targets: Targets,
    /// What `targets` becomes in the next call that fails a message.
    pub divided: Option<Targets>,
    pub retry_after: Option<Duration>,
    pub max_hold: Option<Duration>,
    script: Script,
    /// What a broker that drops duplicates knows.
    known: HashMap<Place, Uuid>,
    /// The last seq that each store is known to have taken.
    highest: HashMap<Arc<str>, Seq>,
}

/// Store, destination, seq and redelivery.
type Place = (Arc<str>, Arc<str>, Seq, u32);

#[derive(Clone)]
pub struct ScriptedBroker {
    state: Arc<Mutex<State>>,
    capabilities: Capabilities,
}

impl ScriptedBroker {
    /// One that neither fences nor drops duplicates.
    pub fn plain() -> Self {
        Self::with(Capabilities::default())
    }

    /// A plain one that takes retries while a page is in flight.
    pub fn overlapping() -> Self {
        let broker = Self::plain();
        broker.state().targets = Targets::by_topic().independent();
        broker
    }

    pub fn with(capabilities: Capabilities) -> Self {
        let state = State {
            stored: Vec::new(),
            batches: 0,
            largest_batch: 0,
            calls: 0,
            outage: false,
            fenced: false,
            swallows: false,
            latency: Duration::ZERO,
            overlapping_latency: Duration::ZERO,
            overlapping_calls: 0,
            pace: Duration::ZERO,
            link: None,
            tried: 0,
            targets: Targets::default(),
            divided: None,
            retry_after: None,
            max_hold: None,
            script: Box::new(|_| Fate::Accept),
            known: HashMap::new(),
            highest: HashMap::new(),
        };
        Self {
            state: Arc::new(Mutex::new(state)),
            capabilities,
        }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state
            .lock()
            .expect("no test panics while it holds the broker")
    }

    /// Decides about each message that gets as far as being tried.
    pub fn script(&self, script: impl FnMut(&Pending) -> Fate + Send + 'static) {
        self.state().script = Box::new(script);
    }

    /// Seqs in the order they were stored.
    pub fn seqs(&self) -> Vec<Seq> {
        self.state().stored.iter().map(|s| s.seq).collect()
    }

    /// Returns the first deliveries of each key that were stored out of order. Late and scheduled
    /// ones have no order.
    pub fn out_of_order(&self) -> Vec<(Seq, Seq)> {
        let mut highest: BTreeMap<KeyRef, Seq> = BTreeMap::new();
        let mut seen = HashSet::new();
        let mut wrong = Vec::new();
        for stored in &self.state().stored {
            let plain = !stored.late && !stored.scheduled && stored.redelivery == 0;
            let Some(key) = stored
                .key
                .clone()
                .filter(|_| plain && seen.insert(stored.seq))
            else {
                continue;
            };
            let last = highest.entry(key).or_insert(stored.seq);
            if stored.seq < *last {
                wrong.push((*last, stored.seq));
            }
            *last = stored.seq.max(*last);
        }
        wrong
    }
}

impl State {
    /// Stores the first `count` of `batch`.
    fn store(&mut self, batch: &Batch, count: usize, drops: bool) -> Answer {
        let mut failed: HashSet<KeyRef> = HashSet::new();
        let mut answer = Answer {
            outcomes: Vec::with_capacity(batch.messages.len()),
            stopped: None,
        };
        for message in &batch.messages[..count] {
            let key = message.key_ref().filter(|_| batch.ordered);
            if answer.stopped.is_some() || key.as_ref().is_some_and(|k| failed.contains(k)) {
                answer.outcomes.push(Outcome::Untried);
                continue;
            }
            self.tried += 1;
            let fate = (self.script)(message);
            if fate == Fate::Lost {
                self.keep(batch, message);
            }
            if fate == Fate::Cut || fate == Fate::Lost {
                answer.stopped = Some(Stopped::Outage("connection reset".into()));
                answer.outcomes.push(Outcome::Untried);
                continue;
            }
            if fate == Fate::Accept || fate == Fate::Timeout {
                let duplicate = self.swallows || (drops && self.knows(batch, message));
                if !duplicate {
                    self.keep(batch, message);
                }
                if fate == Fate::Accept {
                    answer.outcomes.push(Outcome::Sent { duplicate });
                    continue;
                }
            }
            failed.extend(key);
            answer.outcomes.push(Outcome::Failed(Failure {
                class: match fate {
                    Fate::Permanent => Class::Permanent,
                    Fate::Held => Class::Outage,
                    _ => Class::Transient,
                },
                text: format!("{fate:?}"),
            }));
        }
        answer
            .outcomes
            .resize(batch.messages.len(), Outcome::Untried);
        answer
    }

    /// Whether a broker that drops duplicates has this message.
    fn knows(&self, batch: &Batch, message: &Pending) -> bool {
        let place = place(batch, message);
        self.known.get(&place) == Some(&message.id)
    }

    fn keep(&mut self, batch: &Batch, message: &Pending) {
        self.known.insert(place(batch, message), message.id);
        self.stored.push(Stored {
            seq: message.seq,
            key: message.key_ref(),
            epoch: batch.fence.epoch,
            redelivery: message.redelivery,
            late: message.late,
            scheduled: message.deliver_after.is_some(),
            headers: message.headers.clone(),
        });
    }

    /// A seq of the batch that is stored for another message, or that the store has not taken yet.
    fn forked(&mut self, batch: &Batch) -> Option<Seq> {
        let last = batch.last_seq.expect("a store's seqs are counted");
        let highest = self.highest.entry(batch.fence.incarnation.clone());
        let highest = highest.or_insert(last);
        if last < *highest {
            return Some(*highest);
        }
        *highest = last;
        let other = |m: &&Pending| {
            let known = self.known.get(&place(batch, m));
            known.is_some_and(|id| *id != m.id)
        };
        batch.messages.iter().find(other).map(|m| m.seq)
    }
}

fn place(batch: &Batch, message: &Pending) -> Place {
    let fence = &batch.fence;
    (
        fence.incarnation.clone(),
        fence.destination.clone(),
        message.seq,
        message.redelivery,
    )
}

#[async_trait]
impl Broker for ScriptedBroker {
    fn capabilities(&self) -> Capabilities {
        self.capabilities
    }

    async fn check(&self) -> Result<(), CheckError> {
        match self.state().outage {
            true => Err(CheckError::Unavailable("connection refused".into())),
            false => Ok(()),
        }
    }

    fn targets(&self) -> Targets {
        self.state().targets.clone()
    }

    async fn deliver(&self, batch: &Batch, attempt: Attempt) -> Response {
        if attempt == Attempt::Retry {
            self.state().overlapping_calls += 1;
            let latency = self.state().overlapping_latency;
            tokio::time::sleep(latency).await;
        }
        let mut response = Response::from(self.publish(batch).await);
        let mut outcomes = response.answer.outcomes.iter();
        let has_failed = outcomes.any(|outcome| matches!(outcome, Outcome::Failed(_)));
        let mut state = self.state();
        response.retry_after = state.retry_after;
        response.targets = state.divided.take_if(|_| has_failed);
        if let Some(targets) = &response.targets {
            state.targets = targets.clone();
        }
        response
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        assert!(!batch.messages.is_empty(), "an empty batch");
        let (latency, pace) = {
            let mut state = self.state();
            state.calls += 1;
            (state.latency, state.pace)
        };
        let mut count = batch.messages.len();
        let link = self.state().link;
        if let Some(rate) = link {
            for message in &batch.messages {
                tokio::time::sleep(Duration::from_secs_f64(message.size() as f64 / rate)).await;
                self.state().keep(batch, message);
            }
            return Answer {
                outcomes: vec![Outcome::Sent { duplicate: false }; count],
                stopped: None,
            };
        }
        if !pace.is_zero() {
            let in_time = batch.patience.as_nanos() / pace.as_nanos();
            count = count.min(in_time as usize);
        }
        let time = latency + pace * count as u32;
        if !time.is_zero() {
            tokio::time::sleep(time).await;
        }
        let mut state = self.state();
        if state.outage {
            return Answer::untried(batch, Stopped::Outage("connection refused".into()));
        }
        if state.fenced {
            let newer = Some(batch.fence.epoch + 1);
            return Answer::untried(batch, Stopped::Fenced { newer });
        }
        if self.capabilities.drops_duplicates
            && let Some(seq) = state.forked(batch)
        {
            return Answer::untried(batch, Stopped::Forked { seq });
        }
        state.batches += 1;
        state.largest_batch = state.largest_batch.max(count);
        state.store(batch, count, self.capabilities.drops_duplicates)
    }
}
