//! Dead letters and acknowledgements of queues, whose delivery numbers restart in each process.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use outbox_broker_kit::{Delivery, HELD_MAX, Opened, Queue, QueueSource};
use outbox_consumer::limits::COMMIT_INTERVAL;
use outbox_consumer::testing::MemoryInbox;
use outbox_consumer::{Consumer, HandlerError};
use outbox_core::{DeadLetterFilter, Inbox, SourceError};
use outbox_postgres::PostgresInbox;
use outbox_sqlite::SqliteInbox;
use outbox_tests::postgres::TestDb;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::world::TIMEOUT;

/// Has one message, and signals when it is settled.
struct Single {
    message: Mutex<Option<Opened>>,
    settled: CancellationToken,
}

#[async_trait]
impl Queue for Single {
    type Tag = ();

    async fn receive(&self, _most: usize) -> Result<Vec<Delivery<()>>, SourceError> {
        let message = self.message.lock().expect("unharmed").take();
        match message {
            Some(message) => Ok(vec![Delivery { tag: (), message }]),
            None => std::future::pending().await,
        }
    }

    async fn settle(&self, _tags: Vec<()>) -> Result<(), SourceError> {
        self.settled.cancel();
        Ok(())
    }
}

/// One process of a consumer, from its start to its end: it dead-letters the only message.
async fn dead_letter<I: Inbox + Clone>(inbox: &I, id: Option<Uuid>) {
    let settled = CancellationToken::new();
    let queue = Single {
        message: Mutex::new(Some(Opened {
            id,
            ..Opened::default()
        })),
        settled: settled.clone(),
    };
    let consumer = Consumer::new(Arc::new(QueueSource::new(queue, "orders")), inbox.clone())
        .name("billing")
        .on("orders", |_, _| async {
            Err::<(), _>(HandlerError::permanent("no such account"))
        });
    let run = consumer.run(settled);
    let run = timeout(TIMEOUT, run).await.expect("settled in time");
    run.expect("a clean end");
}

/// Two messages with an id and two without: each has a letter, though each was the first delivery of its process.
async fn dead_letter_four<I: Inbox + Clone>(inbox: &I) -> DeadLetterFilter {
    for id in [Some(Uuid::now_v7()), Some(Uuid::now_v7()), None, None] {
        dead_letter(inbox, id).await;
    }
    DeadLetterFilter {
        consumer: None,
        applied_since: true,
        after: 0,
        limit: 10,
    }
}

#[tokio::test]
async fn no_dead_letter_takes_the_place_of_another_one_of_an_earlier_process() {
    let db = TestDb::new().await;
    let inbox = PostgresInbox::new(db.pool().clone());
    inbox.migrate().await.expect("migrated");
    let all = dead_letter_four(&inbox).await;
    let letters = inbox.dead_letters(&all).await.expect("read");
    assert_eq!(letters.len(), 4, "{letters:?}");
}

#[tokio::test]
async fn no_dead_letter_takes_the_place_of_another_one_in_sqlite() {
    let dir = tempfile::tempdir().expect("a folder");
    let pool = outbox_sqlite::pool(&dir.path().join("consumer.db")).await;
    let inbox = SqliteInbox::new(pool.expect("opened"));
    inbox.migrate().await.expect("migrated");
    let all = dead_letter_four(&inbox).await;
    let letters = inbox.dead_letters(&all).await.expect("read");
    assert_eq!(letters.len(), 4, "{letters:?}");
}

/// Delivers this many messages, as fast as it is asked.
struct Backlog(Mutex<usize>);

#[async_trait]
impl Queue for Backlog {
    type Tag = ();

    async fn receive(&self, most: usize) -> Result<Vec<Delivery<()>>, SourceError> {
        let count = {
            let mut left = self.0.lock().expect("unharmed");
            let count = most.min(*left);
            *left -= count;
            count
        };
        let message = Opened::default();
        match count {
            0 => std::future::pending().await,
            _ => Ok(vec![Delivery { tag: (), message }; count]),
        }
    }

    async fn settle(&self, _tags: Vec<()>) -> Result<(), SourceError> {
        Ok(())
    }
}

/// The paused clock advances only while every task waits for a timer.
#[tokio::test(start_paused = true)]
async fn full_window_is_acknowledged_without_waiting_for_the_commit_interval() {
    const COUNT: usize = 5 * HELD_MAX;
    let (inbox, stop) = (MemoryInbox::<()>::new(), CancellationToken::new());
    let source = QueueSource::new(Backlog(Mutex::new(COUNT)), "orders");
    let consumer = Consumer::new(Arc::new(source), inbox.clone())
        .name("billing")
        .on("orders", |_, mut tx| async move {
            tx.push(());
            Ok(())
        });
    let (started, running) = (Instant::now(), tokio::spawn(consumer.run(stop.clone())));
    inbox.until(|effects| effects.len() == COUNT).await;
    assert!(
        started.elapsed() < COMMIT_INTERVAL,
        "{:?}",
        started.elapsed()
    );
    stop.cancel();
    running.await.expect("no panic").expect("a clean end");
}
