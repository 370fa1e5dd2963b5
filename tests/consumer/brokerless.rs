//! A consumer that reads its queue in the inbox, on PostgreSQL and MariaDB.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use outbox_consumer::testing::{MemorySource, record};
use outbox_consumer::{Consumer, ConsumerError, DeadPolicy, HandlerError, HealthState, record_id};
use outbox_core::{
    Alert, AlertSink, AlertState, Deferral, DeferralOutcome, Inbox, InboxSource, Record,
    delivery_reference,
};
use outbox_mysql::MySqlInbox;
use outbox_postgres::PostgresInbox;
use outbox_tests::condition::until;
use outbox_tests::mysql::{self, Flavor};
use sqlx::Executor;
use tokio_util::sync::CancellationToken;

use crate::applying_postgres::{fresh, key_of, text};
use crate::world::{TIMEOUT, check, quick_retries};

/// A list that handlers add to.
struct Seen<T>(Arc<Mutex<Vec<T>>>);

impl<T: Clone> Seen<T> {
    fn new() -> (Self, Self) {
        let list = Arc::new(Mutex::new(Vec::new()));
        (Self(list.clone()), Self(list))
    }

    /// Returns all items so far.
    fn push(&self, item: T) -> Vec<T> {
        self.0.lock().expect("unharmed").push(item);
        self.all()
    }

    fn all(&self) -> Vec<T> {
        self.0.lock().expect("unharmed").clone()
    }
}

#[async_trait]
impl AlertSink for Seen<AlertState> {
    fn name(&self) -> &str {
        "seen"
    }

    async fn send(&self, alert: &Alert) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        self.push(alert.state);
        Ok(())
    }
}

async fn append<I: Inbox>(inbox: &I, consumer: &str, record: Record) {
    let (id, key) = (record_id(&record), record.key.as_deref());
    let envelope = serde_json::json!({
        "topic": &*record.partition.topic, "headers": {}, "time": record.timestamp,
    });
    let deferral = Deferral {
        consumer,
        reference: &delivery_reference(consumer, id, key, &record.payload, &record.headers),
        record: &record,
        envelope: &envelope.to_string().into_bytes(),
        attempts: None,
        error: None,
        retry: None,
        ticket: None,
        max_attempts: 1,
        max_pending: 1,
        block_key: false,
    };
    let outcome = inbox
        .contract()
        .expect("a contract")
        .requeue(deferral, true);
    assert_eq!(outcome.await.expect("stored"), DeferralOutcome::Waiting);
}

async fn run_until<I: Inbox>(consumer: Consumer<I>, is_done: impl Fn() -> bool) {
    let (stop, health) = (CancellationToken::new(), consumer.health());
    let running = tokio::spawn(consumer.run(stop.clone()));
    let is_over = async || Ok(running.is_finished() || is_done() && health.is_healthy());
    until("it is done", TIMEOUT, is_over).await.expect("done");
    stop.cancel();
    running.await.expect("no panic").expect("clean");
    assert_eq!(health.state(), HealthState::Stopped);
}

async fn batches_keep_each_key_in_order_around_failures<I: Inbox + Clone>(inbox: &I) {
    for n in 0..60 {
        let key = format!("k{}", n % 6);
        append(
            inbox,
            "batches",
            record("orders", &key, (n / 6).to_string()),
        )
        .await;
    }
    let ((calls, called), (applied, seen)) = (Seen::new(), Seen::new());
    let consumer = Consumer::without_broker(inbox.clone()).name("batches");
    let consumer = consumer.on_batch("orders", move |records, tx| {
        calls.push(records.len());
        let effects: Vec<_> = records
            .iter()
            .map(|r| (key_of(r), text(&r.payload)))
            .collect();
        let fails = tx.attempt() < 3 && effects.contains(&("k2".to_owned(), "4".to_owned()));
        for effect in effects.into_iter().filter(|_| !fails) {
            applied.push(effect);
        }
        std::future::ready(if fails {
            Err("declined".into())
        } else {
            Ok(())
        })
    });
    run_until(consumer.retry(quick_retries(Some(3))), || {
        seen.all().len() >= 60
    })
    .await;
    check(&seen.all(), 60, "in batches");
    assert!(called.all()[0] > 1, "{:?}", called.all());
}

/// Each key fails as its name says. With one attempt, any that was used would make a dead letter.
fn postponing<I: Inbox>(consumer: Consumer<I>) -> (Consumer<I>, Seen<String>) {
    let ((calls, _), (applied, seen)) = (Seen::new(), Seen::new());
    let consumer = consumer.max_attempts(1).on("orders", move |record, tx| {
        let key = key_of(&record);
        let calls = calls
            .push(key.clone())
            .iter()
            .filter(|k| **k == key)
            .count();
        std::future::ready(match (key.as_str(), calls) {
            ("down" | "also down", 1) => Err(HandlerError::outage("no route")),
            ("soon", ..=3) => Err(HandlerError::retry_after(Duration::from_millis(5), "busy")),
            ("late", 1) => Err(HandlerError::retry_after(Duration::MAX, "busy")),
            _ => {
                applied.push(format!("{key} {} {}", text(&record.payload), tx.attempt()));
                Ok(())
            }
        })
    });
    (consumer, seen)
}

async fn postponed_keys_wait_and_use_no_attempt<I: Inbox + Clone>(inbox: &I) {
    for payload in ["0", "1"] {
        for key in ["late", "down", "also down", "soon"] {
            append(inbox, "postponing", record("orders", key, payload)).await;
        }
    }
    let (sink, alerts) = Seen::new();
    let consumer = Consumer::without_broker(inbox.clone()).name("postponing");
    let (consumer, seen) = postponing(consumer.workers(1).alerts(Arc::new(sink)));
    run_until(consumer, || seen.all().len() >= 6).await;
    let mut applied = seen.all();
    applied.sort_by_key(|effect| effect.as_bytes()[0]);
    let expected = ["also down", "down", "soon"].map(|key| [0, 1].map(|n| format!("{key} {n} 1")));
    assert_eq!(applied, expected.concat());
    assert_eq!(alerts.all(), [AlertState::Firing, AlertState::Resolved]);
}

async fn old_message_of_a_topic_without_a_handler_is_dead_lettered<I: Inbox + Clone>(inbox: &I) {
    for topic in ["payments", "orders"] {
        let mut old = record(topic, "k", "0");
        old.timestamp -= chrono::TimeDelta::hours(1);
        append(inbox, "topics", old).await;
    }
    let (letters, dead) = Seen::new();
    let consumer = Consumer::without_broker(inbox.clone()).name("topics");
    let (consumer, seen) = postponing(consumer.on_dead_letter(move |letter| {
        letters.push(letter.error);
        async { Ok(()) }
    }));
    run_until(consumer, || !seen.all().is_empty()).await;
    assert_eq!(seen.all(), ["k 0 1"]);
    assert!(dead.all()[0].contains("no handler for topic \"payments\""));
}

async fn stop_policy_leaves_the_message_in_the_queue<I: Inbox + Clone>(inbox: &I) {
    append(inbox, "stopping", record("orders", "k", "0")).await;
    let consumer = || Consumer::without_broker(inbox.clone()).name("stopping");
    let failing = consumer()
        .retry(quick_retries(Some(3)))
        .on_dead(DeadPolicy::Stop);
    let failing = failing.on("orders", |_, _| async { Err("declined".into()) });
    let stopped = failing.run(CancellationToken::new()).await;
    assert!(
        matches!(stopped, Err(ConsumerError::Stopped { attempts: 3, .. })),
        "{stopped:?}"
    );
    let (repaired, seen) = postponing(consumer());
    run_until(repaired, || seen.all() == ["k 0 1"]).await;
}

async fn queue_of_another_consumer_is_rejected<I: Inbox + Clone>(inbox: &I) {
    let source = InboxSource::of_url("inbox:shipping").expect("an inbox");
    let (consumer, _) = postponing(Consumer::new(Arc::new(source), inbox.clone()).name("billing"));
    let rejected = consumer.run(CancellationToken::new()).await;
    assert!(
        matches!(rejected, Err(ConsumerError::OtherInbox { .. })),
        "{rejected:?}"
    );
}

/// Each handler returns the opposite of its closing transaction's result.
async fn closing_transaction_decides_the_outcome<I: Inbox + Clone>(inbox: &I) {
    for payload in ["commits", "fails", "follows a blocked key"] {
        append(inbox, "closing", record("orders", "k", payload)).await;
    }
    let ((calls, called), (letters, dead)) = (Seen::new(), Seen::new());
    let consumer = Consumer::without_broker(inbox.clone())
        .name("closing")
        .on_dead_block_key()
        .on_dead_letter(move |letter| {
            letters.push(letter.error);
            async { Ok(()) }
        })
        .on_without_transaction("orders", move |record, delivery| {
            let result = match calls.push(text(&record.payload)).len() {
                1 => Ok(()),
                _ => Err(HandlerError::permanent("declined")),
            };
            let closing = delivery.transaction(|_| async { result });
            async { closing.await.map_or(Ok(()), |()| Err("too late".into())) }
        });
    run_until(consumer, || !dead.all().is_empty()).await;
    assert_eq!(called.all(), ["commits", "fails"]);
    assert_eq!(dead.all(), ["declined"]);
}

async fn with_the_queue<I: Inbox + Clone>(inbox: &I) {
    batches_keep_each_key_in_order_around_failures(inbox).await;
    postponed_keys_wait_and_use_no_attempt(inbox).await;
    old_message_of_a_topic_without_a_handler_is_dead_lettered(inbox).await;
    stop_policy_leaves_the_message_in_the_queue(inbox).await;
    queue_of_another_consumer_is_rejected(inbox).await;
    closing_transaction_decides_the_outcome(inbox).await;
    append(inbox, "older", record("orders", "down", "0")).await;
}

/// Its one worker gets past the key `late`, which waits in memory.
async fn without_inbox_fetch<I: Inbox + Clone>(inbox: &I) {
    let (consumer, _) = postponing(Consumer::without_broker(inbox.clone()).name("older"));
    let error = consumer
        .run(CancellationToken::new())
        .await
        .expect_err("it cannot read");
    assert!(error.to_string().contains("outbox migrate"), "{error}");
    let source = MemorySource::new();
    for key in ["late", "soon"] {
        source.append(record("orders", key, "0"));
    }
    let consumer = Consumer::new(Arc::new(source), inbox.clone());
    let (consumer, seen) = postponing(consumer.name("older").workers(1));
    run_until(consumer, || seen.all().len() >= 2).await;
    let mut applied = seen.all();
    applied.sort();
    assert_eq!(applied, ["down 0 1", "soon 0 1"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queue_is_consumed_on_postgres() {
    let db = fresh().await;
    let inbox = PostgresInbox::new(db.pool().clone());
    with_the_queue(&inbox).await;
    let revoked = db
        .pool()
        .execute("alter function outbox.inbox_fetch rename to gone");
    revoked.await.expect("renamed");
    without_inbox_fetch(&inbox).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queue_is_consumed_on_mariadb() {
    let db = mysql::TestDb::new(Flavor::MariaDb).await;
    let inbox = MySqlInbox::new(db.pool().clone());
    inbox.migrate().await.expect("migrated");
    with_the_queue(&inbox).await;
    db.run("drop procedure outbox_inbox_fetch").await;
    without_inbox_fetch(&inbox).await;
}
