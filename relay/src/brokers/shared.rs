//! One destination's broker, shared by the stores of a relay.
//!
//! A store publishes through one instance of the adapter for as long as it holds its handle. After
//! a failed call, only that instance knows which messages may still arrive.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use async_trait::async_trait;
use outbox_core::{
    Answer, Attempt, Batch, Broker, Capabilities, CheckError, Headers, Pending, Rate, Response,
    STORE_HEADER, Targets,
};

use crate::brokers::paced::{Paced, SharedPacer};

/// A destination's broker for many stores. Clones share its connections and its rate.
///
/// An instance with serial [`Targets`] gets one call at a time, in the order of arrival. One with
/// independent targets gets all calls at once, and calls of different stores may have the same
/// target. Pipelined targets count as serial while several stores use their instance.
#[derive(Clone)]
pub struct SharedBroker {
    /// Never empty. Each handle that has published holds one of these `Arc`s.
    instances: Arc<Mutex<Vec<Arc<Instance>>>>,
    /// Serves checks, and describes the broker to a handle that has not published.
    first: Arc<dyn Broker>,
    checks: Arc<Checks>,
    pacer: Option<Arc<SharedPacer>>,
}

struct Instance {
    broker: Arc<dyn Broker>,
    /// Held during a serial call, and shared by pipelined ones. It has the last
    /// [`Response::targets`], for the other stores.
    turn: tokio::sync::RwLock<Option<Targets>>,
}

impl Instance {
    /// Returns its targets for a handle that holds it.
    fn targets(self: &Arc<Self>) -> Targets {
        let targets = self.broker.targets();
        // The list of instances has one reference too.
        match targets.is_pipelined() && Arc::strong_count(self) > 2 {
            true => targets.serial(),
            false => targets,
        }
    }
}

impl SharedBroker {
    /// Shares one instance of an adapter.
    pub fn new(broker: Arc<dyn Broker>) -> Self {
        let shared = Self {
            instances: Arc::default(),
            first: broker.clone(),
            checks: Arc::default(),
            pacer: None,
        };
        shared.with_instance(broker)
    }

    /// Adds another instance for the same address, so that one more store can publish at a time.
    /// It is first used when every earlier instance is taken.
    #[must_use]
    pub fn with_instance(self, broker: Arc<dyn Broker>) -> Self {
        let turn = tokio::sync::RwLock::default();
        lock(&self.instances).push(Arc::new(Instance { broker, turn }));
        self
    }

    /// Limits the messages of all stores together to `rate`.
    #[must_use]
    pub fn with_rate(mut self, rate: Rate) -> Self {
        self.pacer = Some(Arc::new(SharedPacer::new(rate)));
        self
    }

    /// Returns a broker that publishes to `broker` instead, and shares only the rate with this one.
    /// It serves a destination whose target differs by store.
    #[must_use]
    pub fn redirected(&self, broker: Arc<dyn Broker>) -> Self {
        Self {
            pacer: self.pacer.clone(),
            ..Self::new(broker)
        }
    }

    /// Returns the broker for the store `name`, which sets [`STORE_HEADER`] on every message.
    ///
    /// Keep it for as long as the lease, and drop it then: that frees its instance.
    pub fn for_store(&self, name: &str) -> Arc<dyn Broker> {
        let handle = Arc::new(Handle {
            shared: self.clone(),
            headers: Arc::new([(STORE_HEADER.to_owned(), name.to_owned())].into()),
            instance: OnceLock::new(),
            reported: Mutex::default(),
        });
        match &self.pacer {
            Some(pacer) => Arc::new(Paced::sharing(handle, pacer.clone())),
            None => handle,
        }
    }

    fn least_used(&self) -> Arc<Instance> {
        let all = lock(&self.instances);
        let least = all.iter().min_by_key(|one| Arc::strong_count(one));
        least.unwrap_or(&all[0]).clone()
    }
}

impl fmt::Debug for SharedBroker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedBroker")
            .field("instances", &lock(&self.instances).len())
            .finish_non_exhaustive()
    }
}

/// Runs one check at a time. Most adapters connect for a check, and an outage makes every store
/// ask.
#[derive(Default)]
struct Checks {
    turn: tokio::sync::Mutex<()>,
    /// The number of finished checks, and the last one's error.
    last: Mutex<(u64, Option<CheckError>)>,
}

impl Checks {
    /// Returns the result of the first check that ends after this call has begun.
    async fn run(&self, broker: &dyn Broker) -> Result<(), CheckError> {
        let before = lock(&self.last).0;
        let _turn = self.turn.lock().await;
        if lock(&self.last).0 == before {
            let error = broker.check().await.err();
            *lock(&self.last) = (before + 1, error);
        }
        lock(&self.last).1.clone().map_or(Ok(()), Err)
    }
}

/// One store's access to a [`SharedBroker`].
struct Handle {
    shared: SharedBroker,
    /// The headers of a message that has none of its own.
    headers: Arc<Headers>,
    /// Chosen at the first call, because a store that wakes for maintenance publishes nothing.
    instance: OnceLock<Arc<Instance>>,
    /// The last [`Response::targets`] that this store has received.
    reported: Mutex<Option<Targets>>,
}

impl Handle {
    /// Returns `response` with `targets`, if they are new to this store.
    fn reporting(&self, targets: Option<Targets>, mut response: Response) -> Response {
        let before = std::mem::replace(&mut *lock(&self.reported), targets.clone());
        response.targets = targets.filter(|targets| before.as_ref() != Some(targets));
        response
    }

    fn with_store_header(&self, message: &Pending) -> Pending {
        let headers = message.headers.as_deref().map(|own| {
            let mut all = own.clone();
            // HTTP ignores the case of a header's name.
            all.retain(|name, _| !name.eq_ignore_ascii_case(STORE_HEADER));
            all.extend(Headers::clone(&self.headers));
            Arc::new(all)
        });
        Pending {
            headers: headers.or_else(|| Some(self.headers.clone())),
            ..message.clone()
        }
    }
}

#[async_trait]
impl Broker for Handle {
    fn capabilities(&self) -> Capabilities {
        self.shared.first.capabilities()
    }

    fn targets(&self) -> Targets {
        match (self.instance.get(), self.shared.first.targets()) {
            (Some(instance), _) => instance.targets(),
            // The first response shows whether this store has an instance to itself.
            (None, targets) if targets.is_pipelined() => targets.serial(),
            (None, targets) => targets,
        }
    }

    async fn check(&self) -> Result<(), CheckError> {
        self.shared.checks.run(&*self.shared.first).await
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        self.deliver(batch, Attempt::First).await.answer
    }

    async fn deliver(&self, batch: &Batch, attempt: Attempt) -> Response {
        let messages = batch.messages.iter();
        let batch = Batch {
            messages: messages.map(|m| self.with_store_header(m)).collect(),
            fence: batch.fence.clone(),
            ..*batch
        };
        let instance = self.instance.get_or_init(|| self.shared.least_used());
        if instance.broker.targets().is_independent() {
            return instance.broker.deliver(&batch, attempt).await;
        }
        if instance.targets().is_pipelined() {
            let _turn = instance.turn.read().await;
            let response = instance.broker.deliver(&batch, attempt).await;
            return self.reporting(Some(instance.targets()), response);
        }
        let mut targets = instance.turn.write().await;
        let mut response = instance.broker.deliver(&batch, attempt).await;
        *targets = match instance.broker.targets().is_pipelined() {
            true => Some(instance.targets()),
            false => response.targets.take().or(targets.take()),
        };
        self.reporting(targets.clone(), response)
    }

    fn announce(&self, fence: &outbox_core::Fence) {
        self.shared.first.announce(fence);
    }

    fn local_log(&self) -> Option<uuid::Uuid> {
        self.shared.first.local_log()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;
    use std::time::Duration;

    use outbox_core::{Fence, Outcome};
    use tokio::task::JoinSet;
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::delivery::testing::pending;

    const CALL: Duration = Duration::from_millis(10);

    /// Every call takes [`CALL`], and every check fails.
    #[derive(Default)]
    struct Slow {
        targets: Targets,
        /// The first response reports these.
        change: Mutex<Option<Targets>>,
        headers: Mutex<Vec<Headers>>,
        checks: Mutex<usize>,
    }

    #[async_trait]
    impl Broker for Slow {
        fn capabilities(&self) -> Capabilities {
            Capabilities::default()
        }

        fn targets(&self) -> Targets {
            self.targets.clone()
        }

        async fn check(&self) -> Result<(), CheckError> {
            *lock(&self.checks) += 1;
            sleep(CALL).await;
            Err(CheckError::Unavailable("down".to_owned()))
        }

        async fn publish(&self, batch: &Batch) -> Answer {
            sleep(CALL).await;
            let headers = batch.messages.iter().flat_map(|m| m.headers.as_deref());
            lock(&self.headers).extend(headers.cloned());
            Answer {
                outcomes: vec![Outcome::Sent { duplicate: false }; batch.messages.len()],
                stopped: None,
            }
        }

        async fn deliver(&self, batch: &Batch, _: Attempt) -> Response {
            let mut response = Response::from(self.publish(batch).await);
            response.targets = lock(&self.change).take();
            response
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

    /// Returns how long `stores` stores take to publish `messages` each, in virtual time.
    async fn together(shared: &SharedBroker, stores: usize, messages: i64) -> Duration {
        let (began, mut calls) = (Instant::now(), JoinSet::new());
        for store in 0..stores {
            let handle = shared.for_store(&store.to_string());
            calls.spawn(async move { handle.publish(&batch(messages)).await });
        }
        calls.join_all().await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn store_header_replaces_the_services_own_in_any_case() {
        let headers = |pairs: &[(&str, &str)]| -> Headers {
            pairs.iter().map(|&(n, v)| (n.into(), v.into())).collect()
        };
        let (broker, mut batch) = (Arc::new(Slow::default()), batch(2));
        let own = [(STORE_HEADER, "us"), ("Outbox-Store", "us"), ("a", "b")];
        batch.messages[1].headers = Some(Arc::new(headers(&own)));
        let handle = SharedBroker::new(broker.clone()).for_store("eu");
        handle.publish(&batch).await;
        let store = (STORE_HEADER, "eu");
        let expected = [headers(&[store]), headers(&[store, ("a", "b")])];
        assert_eq!(*lock(&broker.headers), expected);
    }

    #[tokio::test(start_paused = true)]
    async fn stores_wait_only_when_every_serial_instance_is_taken() {
        let [first, second] = [(); 2].map(|()| Arc::new(Slow::default()));
        let shared = SharedBroker::new(first).with_instance(second.clone());
        let _publishes_nothing = shared.for_store("idle");
        for _ in 0..2 {
            assert_eq!(together(&shared, 1, 1).await, CALL);
        }
        assert!(lock(&second.headers).is_empty(), "the first one was free");
        assert_eq!(together(&shared, 2, 1).await, CALL);
        assert_eq!(together(&shared, 6, 1).await, CALL * 3);

        let independent = Slow {
            targets: Targets::one().independent(),
            ..Slow::default()
        };
        let shared = SharedBroker::new(Arc::new(independent));
        assert_eq!(together(&shared, 6, 1).await, CALL);
    }

    #[tokio::test(start_paused = true)]
    async fn calls_are_pipelined_while_a_store_has_its_instance_to_itself() {
        let broker = Slow {
            targets: Targets::one().pipelined(|_| 0),
            ..Slow::default()
        };
        let (shared, batch) = (SharedBroker::new(Arc::new(broker)), batch(1));
        let [eu, us] = ["eu", "us"].map(|name| shared.for_store(name));
        let twice = async || {
            let (began, call) = (Instant::now(), || eu.deliver(&batch, Attempt::First));
            let (first, second) = tokio::join!(call(), call());
            let change = first.targets.or(second.targets);
            (began.elapsed(), change.map(|new| new.is_pipelined()))
        };
        assert_eq!(twice().await, (CALL, Some(true)));
        assert_eq!(twice().await, (CALL, None));
        us.publish(&batch).await;
        assert_eq!(twice().await, (CALL * 2, Some(false)));
        drop(us);
        assert_eq!(twice().await, (CALL, Some(true)));
    }

    #[tokio::test(start_paused = true)]
    async fn rate_limits_all_stores_together() {
        let rate = Rate(NonZeroU32::new(100).expect("not 0"));
        let shared = SharedBroker::new(Arc::new(Slow::default())).with_rate(rate);
        assert!(together(&shared, 50, 10).await >= Duration::from_millis(4_800));
    }

    #[tokio::test(start_paused = true)]
    async fn changed_targets_reach_each_store_of_the_instance_once() {
        let broker = Slow {
            change: Mutex::new(Some(Targets::one())),
            ..Slow::default()
        };
        let shared = SharedBroker::new(Arc::new(broker));
        let handles = ["eu", "us"].map(|name| shared.for_store(name));
        for expected in [Some(Targets::one()), None] {
            for handle in &handles {
                let response = handle.deliver(&batch(1), Attempt::First).await;
                assert_eq!(response.targets, expected);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_checks_share_one_result() {
        let broker = Arc::new(Slow::default());
        let shared = SharedBroker::new(broker.clone());
        let [eu, us] = ["eu", "us"].map(|name| shared.for_store(name));
        for checks in 1..=2 {
            let (first, second) = tokio::join!(eu.check(), us.check());
            assert!(first.is_err() && first == second);
            assert_eq!(*lock(&broker.checks), checks);
        }
    }
}
