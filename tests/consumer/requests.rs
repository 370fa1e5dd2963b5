//! Request and reply over the outbox: PostgreSQL, a relay, the bundled log, and consumers on both sides.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use outbox_broker_adapters::{LogBroker, LogSource};
use outbox_consumer::testing::{MemorySource, record};
use outbox_consumer::{CORRELATION_ID, Consumer, REPLY_TO, Replies, Waiting, reply};
use outbox_core::{Admin, Broker, Message, Source, Start};
use outbox_log_broker::{Log, LogOptions};
use outbox_postgres::{Outbox, PostgresInbox, PostgresOptions, PostgresStore};
use outbox_relay::{Relay, RelayOptions};
use outbox_tests::condition::until;
use outbox_tests::destination;
use outbox_tests::postgres::TestDb;
use sqlx::{Executor, PgPool};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::applying_postgres::run_to_the_end;
use crate::world::TIMEOUT;

const QUOTES: &str =
    "create table quote (instance text, item bigint, price bigint, in_time boolean)";

/// A database with an outbox, whose messages all go to a log.
struct World {
    /// Everything that runs. It ends before what it uses.
    running: JoinSet<()>,
    db: TestDb,
    log: Arc<Log>,
    _folder: tempfile::TempDir,
}

impl World {
    async fn start() -> Self {
        let (db, folder) = (migrated().await, tempfile::tempdir().expect("a folder"));
        db.pool().execute(QUOTES).await.expect("created");
        let log = Log::open(LogOptions::new(folder.path())).expect("a log");
        let store = store(&db).await;
        store
            .declare(&[destination("log", Start::Beginning)])
            .await
            .expect("declared");
        let broker: Arc<dyn Broker> = Arc::new(LogBroker::new(log.clone()));
        let options = RelayOptions {
            http: None,
            ..RelayOptions::default()
        };
        let relay = Relay::new(
            Arc::new(store),
            BTreeMap::from([("log".to_owned(), broker)]),
            options,
        );
        let mut running = JoinSet::new();
        running.spawn(async move {
            relay
                .run(CancellationToken::new())
                .await
                .expect("it relays")
        });
        Self {
            db,
            log,
            _folder: folder,
            running,
        }
    }

    /// An instance of the requesting service. It stores each reply, even if no task waits for it.
    fn requester(&mut self, instance: &'static str) -> Replies {
        let topic = format!("quotes.replies.{instance}");
        let replies = Replies::on(&*topic);
        let handed = replies.clone();
        let source: Arc<dyn Source> = Arc::new(LogSource::new(self.log.clone()));
        let consumer = Consumer::new(source, PostgresInbox::new(self.db.pool().clone()));
        let consumer =
            consumer
                .name(format!("shop-{instance}"))
                .on(&topic, move |reply, mut tx| {
                    let replies = handed.clone();
                    async move {
                        let (item, price): (i64, i64) = reply.json()?;
                        let in_time = replies.hand_over(reply);
                        sqlx::query("insert into quote values ($1, $2, $3, $4)")
                            .bind(instance)
                            .bind(item)
                            .bind(price)
                            .bind(in_time)
                            .execute(&mut **tx)
                            .await?;
                        Ok(())
                    }
                });
        self.run(consumer);
        replies
    }

    fn run(&mut self, consumer: Consumer<PostgresInbox>) {
        let run = consumer.run(CancellationToken::new());
        self.running
            .spawn(async move { run.await.expect("it consumes") });
    }

    fn answer(&mut self) {
        let source = Arc::new(LogSource::new(self.log.clone()));
        self.run(quotes(source, self.db.pool().clone()));
    }

    async fn late(&self) -> Vec<(String, i64)> {
        let late = "select instance, item from quote where not in_time order by item";
        sqlx::query_as(late)
            .fetch_all(self.db.pool())
            .await
            .expect("read")
    }
}

async fn migrated() -> TestDb {
    let db = TestDb::new().await;
    store(&db).await.migrate().await.expect("migrated");
    db
}

async fn store(db: &TestDb) -> PostgresStore {
    let url = db.url().to_owned();
    let options = PostgresOptions {
        url,
        ..PostgresOptions::default()
    };
    PostgresStore::connect(options).await.expect("connected")
}

/// The service that replies: everything costs ten times its number.
fn quotes(source: Arc<dyn Source>, pool: PgPool) -> Consumer<PostgresInbox> {
    let outbox = Outbox::default();
    let consumer = Consumer::new(source, PostgresInbox::new(pool)).name("billing");
    consumer.on("quotes.wanted", move |request, mut tx| {
        let outbox = outbox.clone();
        async move {
            let item: i64 = request.json()?;
            outbox
                .enqueue(&mut tx, reply(&request, &(item, 10 * item))?)
                .await?;
            Ok(())
        }
    })
}

async fn ask(pool: &PgPool, replies: &Replies, item: i64) -> Waiting {
    let wanted = Message::json("quotes.wanted", &item).expect("JSON");
    let (request, waiting) = replies.ask(wanted);
    let mut tx = pool.begin().await.expect("begun");
    Outbox::default()
        .enqueue(&mut tx, request)
        .await
        .expect("enqueued");
    tx.commit().await.expect("committed");
    waiting
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replies_come_back_to_the_instance_that_asked_and_late_ones_are_kept() {
    const ITEMS: i64 = 20;
    let mut world = World::start().await;
    let pool = world.db.pool().clone();
    let (a, b) = (world.requester("a"), world.requester("b"));
    // The replying service is not running yet.
    let early = ask(&pool, &a, 0).await;
    assert!(early.within(Duration::from_millis(10)).await.is_none());
    world.answer();
    let late = [("a".to_owned(), 0)];
    let kept = until("the late reply is kept", TIMEOUT, async || {
        Ok(world.late().await == late)
    });
    kept.await.expect("kept");
    for item in 1..=ITEMS {
        let waiting = [ask(&pool, &a, item).await, ask(&pool, &b, -item).await];
        for (waiting, item) in waiting.into_iter().zip([item, -item]) {
            let reply = waiting.within(TIMEOUT).await.expect("it is answered");
            let quote: (i64, i64) = reply.json().expect("a quote");
            assert_eq!(quote, (item, 10 * item));
        }
    }
    assert_eq!(world.late().await, late, "all others came in time");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reply_to_a_process_that_is_gone_is_read_by_its_next_run() {
    let mut world = World::start().await;
    world.answer();
    drop(ask(world.db.pool(), &Replies::on("quotes.replies.a"), 7).await);
    world.requester("a");
    let late = [("a".to_owned(), 7)];
    let kept = until("the next run has the reply", TIMEOUT, async || {
        Ok(world.late().await == late)
    });
    kept.await.expect("kept");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_is_delivered_twice_is_answered_once() {
    let (db, source) = (migrated().await, MemorySource::new());
    let mut request = record("quotes.wanted", "a", "7");
    request
        .headers
        .insert(REPLY_TO.to_owned(), "quotes.replies.a".to_owned());
    request
        .headers
        .insert(CORRELATION_ID.to_owned(), "1".to_owned());
    for _ in 0..2 {
        source.append(request.clone());
    }
    run_to_the_end(
        quotes(Arc::new(source.clone()), db.pool().clone()),
        &source,
        db.pool(),
    )
    .await;
    let replies = "select count(*) from outbox.message where topic = 'quotes.replies.a'";
    let replies: i64 = sqlx::query_scalar(replies)
        .fetch_one(db.pool())
        .await
        .expect("read");
    assert_eq!(replies, 1);
}
