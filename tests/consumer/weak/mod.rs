//! Consumers over weak inboxes, on the real servers: what any of them must do, and what is particular to each.

use std::sync::Arc;

use outbox_consumer::testing::{MemorySource, record};
use outbox_consumer::{Consumer, ConsumerError, DeadPolicy, HandlerError};
use outbox_core::{Inbox, Record};
use outbox_test_servers::Server;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::{JoinHandle, block_in_place, spawn_blocking};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::world::{TIMEOUT, check, filled, quick_retries, settled};

const NAME: &str = "mailer";

/// What must hold for each [`Kind`].
macro_rules! weak_inbox {
    ($kind:ty) => {
        $crate::weak::weak_inbox! { $kind:
            two_processes_with_the_same_records_apply_each_once_and_in_order
            a_crash_between_effect_and_mark_repeats_the_effect_and_loses_none
            a_server_that_was_killed_costs_no_attempt_and_repeats_nothing
            a_failed_attempt_does_not_keep_the_next_one_waiting
        }
    };
    ($kind:ty: $($case:ident)*) => {
        $(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $case() {
                $crate::weak::$case::<$kind>().await;
            }
        )*
    };
}
use weak_inbox;

mod redis;
mod zookeeper;

/// A server, and how a process opens an inbox there.
pub trait Kind: 'static {
    type Inbox: Inbox;
    fn start() -> anyhow::Result<Server>;
    fn open(server: &str) -> impl Future<Output = Self::Inbox>;
}

/// What handlers did, outside of any database: (key, payload), in the order in which it was done.
#[derive(Clone, Debug, Default)]
pub struct Effects(watch::Sender<Vec<(String, String)>>);

impl Effects {
    pub fn add(&self, record: &Record) {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let effect = (
            text(record.key.as_deref().unwrap_or_default()),
            text(&record.payload),
        );
        self.0.send_modify(|done| done.push(effect));
    }

    pub fn done(&self) -> Vec<(String, String)> {
        self.0.borrow().clone()
    }

    /// Waits until there are `count` effects.
    pub async fn reach(&self, count: usize) {
        let mut done = self.0.subscribe();
        let reached = timeout(TIMEOUT, done.wait_for(|done| done.len() >= count)).await;
        drop(reached.expect("so much is done in time"));
    }
}

/// A consumer with an effect for each record of `orders` that no rollback undoes.
pub fn mailer<I: Inbox>(source: &MemorySource, inbox: I, effects: &Effects) -> Consumer<I> {
    let effects = effects.clone();
    Consumer::new(Arc::new(source.clone()), inbox)
        .name(NAME)
        .retry(quick_retries(Some(1)))
        .on_dead(DeadPolicy::Stop)
        .on("orders", move |record, _tx| {
            effects.add(&record);
            async { Ok(()) }
        })
}

/// A consumer at work.
pub struct Running(CancellationToken, JoinHandle<Result<(), ConsumerError>>);

impl Running {
    pub fn start<I: Inbox>(consumer: Consumer<I>) -> Self {
        let stop = CancellationToken::new();
        Self(stop.clone(), tokio::spawn(consumer.run(stop)))
    }

    pub async fn stop(self) {
        self.0.cancel();
        self.1.await.expect("no panic").expect("clean");
    }
}

/// After a rebalance the old owner of a partition still works on what it has read, while the new one begins.
pub async fn two_processes_with_the_same_records_apply_each_once_and_in_order<K: Kind>() {
    const MESSAGES: usize = 400;
    let server = block_in_place(K::start).expect("it starts");
    let (seed, effects) = (outbox_tests::servers::seed(), Effects::default());
    let source = filled(MESSAGES, 20, seed);
    let first = Running::start(mailer(&source, K::open(server.url()).await, &effects));
    let second = Running::start(mailer(&source, K::open(server.url()).await, &effects));
    settled(&source, NAME).await;
    first.stop().await;
    second.stop().await;
    check(&effects.done(), MESSAGES, &format!("seed {seed}"));
}

pub async fn a_crash_between_effect_and_mark_repeats_the_effect_and_loses_none<K: Kind>() {
    let server = block_in_place(K::start).expect("it starts");
    let (source, effects) = (MemorySource::new(), Effects::default());
    for n in 0..3 {
        source.append(record("orders", "a", n.to_string()));
    }
    let (url, read, done) = (server.url().to_owned(), source.clone(), effects.clone());
    let crash = move || {
        let runtime = Runtime::new().expect("a runtime");
        let inbox = runtime.block_on(K::open(&url));
        let counted = done.clone();
        let consumer = Consumer::new(Arc::new(read), inbox).name(NAME);
        let consumer = consumer.on("orders", move |record, _tx| {
            counted.add(&record);
            // The effect happens, but the process never records it.
            let is_second = &record.payload[..] == b"1";
            async move {
                match is_second {
                    true => std::future::pending().await,
                    false => Ok(()),
                }
            }
        });
        runtime.spawn(consumer.run(CancellationToken::new()));
        runtime.block_on(done.reach(2));
        runtime.shutdown_background();
    };
    spawn_blocking(crash).await.expect("crashed as told");
    let next = Running::start(mailer(&source, K::open(server.url()).await, &effects));
    settled(&source, NAME).await;
    next.stop().await;
    let done: Vec<String> = effects
        .done()
        .into_iter()
        .map(|(_, payload)| payload)
        .collect();
    assert_eq!(done, ["0", "1", "1", "2"]);
}

pub async fn a_server_that_was_killed_costs_no_attempt_and_repeats_nothing<K: Kind>() {
    const MESSAGES: usize = 300;
    let mut server = block_in_place(K::start).expect("it starts");
    let (seed, effects) = (outbox_tests::servers::seed(), Effects::default());
    let source = filled(MESSAGES, 20, seed);
    let running = Running::start(mailer(&source, K::open(server.url()).await, &effects));
    effects.reach(MESSAGES / 3).await;
    block_in_place(|| server.kill()).expect("killed");
    block_in_place(|| server.restart()).expect("it is back");
    settled(&source, NAME).await;
    running.stop().await;
    check(&effects.done(), MESSAGES, &format!("seed {seed}"));
}

/// If a failed attempt kept its claim until that expires, these attempts would exceed the test's
/// timeout.
pub async fn a_failed_attempt_does_not_keep_the_next_one_waiting<K: Kind>() {
    const ATTEMPTS: usize = 20;
    let server = block_in_place(K::start).expect("it starts");
    let (source, effects) = (MemorySource::new(), Effects::default());
    source.append(record("orders", "a", "0"));
    let counted = effects.clone();
    let consumer = Consumer::new(Arc::new(source.clone()), K::open(server.url()).await)
        .name(NAME)
        .retry(quick_retries(None))
        .on("orders", move |record, _tx| {
            counted.add(&record);
            let attempts = counted.done().len();
            async move {
                match attempts < ATTEMPTS {
                    true => Err(HandlerError::transient("not yet")),
                    false => Ok(()),
                }
            }
        });
    let running = Running::start(consumer);
    settled(&source, NAME).await;
    running.stop().await;
    assert_eq!(effects.done().len(), ATTEMPTS);
}
