//! The consumer over a broker that keeps no offsets: a queue in memory, whose connection breaks.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use outbox_broker_kit::{Delivery, HELD_MAX, Opened, Queue, QueueSource};
use outbox_consumer::testing::{MemoryInbox, record, worker_of};
use outbox_consumer::{Consumer, HandlerError};
use outbox_core::{RetryPolicy, SourceError};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

#[derive(Clone, Default)]
struct Memory(Arc<Inner>);

#[derive(Default)]
struct Inner {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Opened>,
    given: BTreeMap<u64, Opened>,
    next: u64,
    most_given: usize,
    /// The next call fails, and requeues the unsettled deliveries.
    cut: bool,
}

impl Memory {
    fn filled(topic: &str, count: usize) -> Self {
        let message = |n: usize| Opened {
            id: Some(Uuid::now_v7()),
            topic: Some(topic.to_owned()),
            key: Some(format!("k{}", n % 7)),
            payload: n.to_string().into(),
            ..Opened::default()
        };
        let memory = Self::default();
        memory.0.state.lock().unwrap().waiting = (0..count).map(message).collect();
        memory
    }

    fn cut(&self) {
        let mut state = self.0.state.lock().unwrap();
        let given = std::mem::take(&mut state.given);
        for message in given.into_values().rev() {
            state.waiting.push_front(message);
        }
        state.cut = true;
    }

    fn is_empty(&self) -> bool {
        let state = self.0.state.lock().unwrap();
        state.waiting.is_empty() && state.given.is_empty()
    }

    async fn emptied(&self) {
        loop {
            let changed = self.0.changed.notified();
            if self.is_empty() {
                return;
            }
            changed.await;
        }
    }
}

#[async_trait]
impl Queue for Memory {
    type Tag = u64;

    async fn receive(&self, most: usize) -> Result<Vec<Delivery<u64>>, SourceError> {
        loop {
            let changed = self.0.changed.notified();
            {
                let mut state = self.0.state.lock().unwrap();
                if std::mem::take(&mut state.cut) {
                    return Err(SourceError::Outage("the connection was cut".to_owned()));
                }
                let mut deliveries = Vec::new();
                while deliveries.len() < most.min(100)
                    && let Some(message) = state.waiting.pop_front()
                {
                    state.next += 1;
                    let tag = state.next;
                    state.given.insert(tag, message.clone());
                    deliveries.push(Delivery { tag, message });
                }
                state.most_given = state.most_given.max(state.given.len());
                if !deliveries.is_empty() {
                    return Ok(deliveries);
                }
            }
            changed.await;
        }
    }

    async fn settle(&self, tags: Vec<u64>) -> Result<(), SourceError> {
        let mut state = self.0.state.lock().unwrap();
        for tag in tags {
            state.given.remove(&tag);
        }
        drop(state);
        self.0.changed.notify_waiters();
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn each_message_is_applied_once_and_settled_behind_its_effect_though_the_connection_breaks() {
    const COUNT: usize = 3 * HELD_MAX;
    let queue = Memory::filled("orders", COUNT);
    let inbox = MemoryInbox::<usize>::new();
    let source = Arc::new(QueueSource::new(queue.clone(), "queue"));
    let (shutdown, breaking) = (CancellationToken::new(), queue.clone());
    let consumer =
        Consumer::new(source, inbox.clone())
            .name("billing")
            .on("orders", move |record, mut tx| {
                let n: usize = std::str::from_utf8(&record.payload)
                    .unwrap()
                    .parse()
                    .unwrap();
                if n % 1_000 == 500 {
                    breaking.cut();
                }
                async move {
                    tx.push(n);
                    Ok::<(), HandlerError>(())
                }
            });
    let run = tokio::spawn(consumer.run(shutdown.clone()));
    queue.emptied().await;
    shutdown.cancel();
    run.await.expect("no panic").expect("a clean end");
    let mut applied = inbox.effects();
    for key in 0..7 {
        let of_key = applied.iter().filter(|n| *n % 7 == key);
        assert!(of_key.is_sorted(), "key {key} is out of order");
    }
    applied.sort_unstable();
    assert_eq!(applied, (0..COUNT).collect::<Vec<_>>());
    assert!(queue.0.state.lock().unwrap().most_given <= HELD_MAX);
}

#[tokio::test(start_paused = true)]
async fn others_are_settled_and_received_while_one_message_fails() {
    const COUNT: usize = 3 * HELD_MAX;
    const WORKERS: usize = 16;
    let queue = Memory::filled("orders", COUNT);
    let worker = |key: &str| worker_of(&record("orders", key, ""), WORKERS);
    let is_free = |key: &String| (0..7).all(|n| worker(&format!("k{n}")) != worker(key));
    // Its worker has no other.
    let alone = (0..1_000).map(|n| format!("alone{n}")).find(is_free);
    queue.0.state.lock().unwrap().waiting[0].key = alone;
    let inbox = MemoryInbox::<String>::new();
    let source = Arc::new(QueueSource::new(queue.clone(), "queue"));
    let (shutdown, mended) = (CancellationToken::new(), Arc::new(AtomicBool::new(false)));
    let passes = mended.clone();
    let consumer = Consumer::new(source, inbox.clone())
        .name("billing")
        .workers(WORKERS)
        .retry(RetryPolicy {
            max_attempts: None,
            ..RetryPolicy::default()
        })
        .on("orders", move |record, mut tx| {
            let number = String::from_utf8_lossy(&record.payload).into_owned();
            let fails = number == "0" && !passes.load(Ordering::Relaxed);
            async move {
                tx.push(number);
                match fails {
                    true => Err(HandlerError::transient("not yet")),
                    false => Ok(()),
                }
            }
        });
    let run = tokio::spawn(consumer.run(shutdown.clone()));
    let others = inbox.until(|effects| effects.len() == COUNT - 1);
    let waited = tokio::time::timeout(Duration::from_secs(600), others).await;
    assert!(waited.is_ok(), "{} are applied", inbox.effects().len());
    mended.store(true, Ordering::Relaxed);
    queue.emptied().await;
    shutdown.cancel();
    run.await.expect("no panic").expect("a clean end");
    assert_eq!(inbox.effects().last().map(String::as_str), Some("0"));
}
