//! A consumer of the network broker, with records so large that one response does not hold them
//! all.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use chrono::Utc;
use outbox_broker::{Broker as Server, BrokerOptions};
use outbox_broker_adapters::LogSource;
use outbox_consumer::testing::{MemoryInbox, record, worker_of};
use outbox_consumer::{Consumer, HandlerError};
use outbox_core::{
    Batch, Fence, Outcome, Pending, Record, RetryPolicy, Source, SourceError, Stretch,
    TopicPartition, TopicPattern,
};
use outbox_log_broker::LogOptions;
use outbox_tests::seed::Seed;
use rand::RngExt;
use tokio::sync::{RwLock, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::world::TIMEOUT;

const TOPIC: &str = "orders.placed";
const GROUP: &str = "billing";
const PARTITIONS: u32 = 8;
/// The fewer there are, the less data it takes to leave all of them behind.
const WORKERS: usize = 2;
/// How long one worker may take while the others wait.
const TURN_MAX: Duration = Duration::from_secs(10);
/// Bytes of payload in one publication.
const BATCH_BYTES: usize = 2 * 1024 * 1024;

/// (key, number within the key), in the order in which they were committed.
type Inbox = MemoryInbox<(String, usize)>;

/// A broker with messages, and what became of them.
struct World {
    _folder: tempfile::TempDir,
    server: Server,
    url: String,
    /// Messages of each key.
    sent: BTreeMap<String, usize>,
    inbox: Inbox,
}

impl World {
    async fn start() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let log = LogOptions::new(folder.path().join("log"));
        let options = BrokerOptions::new(log, ([127, 0, 0, 1], 0).into());
        let server = Server::start(options).await.expect("it starts");
        let url = format!("log://{}?partitions={PARTITIONS}", server.local_addr());
        Self {
            _folder: folder,
            server,
            url,
            sent: BTreeMap::new(),
            inbox: Inbox::new(),
        }
    }

    /// Publishes messages of these keys and sizes, in their order.
    async fn publish(&mut self, messages: impl IntoIterator<Item = (String, usize)>) {
        let broker = outbox_broker_adapters::connect(&self.url).await;
        let broker = broker.expect("a broker");
        let mut seq = self.sent.values().sum::<usize>() as i64;
        let (mut bytes, mut batch) = (0, Vec::new());
        let mut messages = messages.into_iter().peekable();
        while let Some((key, size)) = messages.next() {
            seq += 1;
            bytes += size;
            let n = self.sent.entry(key.clone()).or_default();
            batch.push(message(seq, &key, *n, size));
            *n += 1;
            if bytes >= BATCH_BYTES || messages.peek().is_none() {
                let outcomes = broker
                    .publish(&whole(std::mem::take(&mut batch)))
                    .await
                    .into_result();
                let outcomes = outcomes.expect("published");
                assert!(outcomes.iter().all(|o| matches!(o, Outcome::Sent { .. })));
                bytes = 0;
            }
        }
    }

    /// Starts a member of the group.
    async fn consume<H, F>(&self, handle: H) -> Member
    where
        H: Fn(&Record) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        let source = outbox_broker_adapters::source(&self.url, GROUP).await;
        self.consume_from(source.expect("a source"), handle)
    }

    fn consume_from<H, F>(&self, source: Arc<dyn Source>, handle: H) -> Member
    where
        H: Fn(&Record) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        let retry = RetryPolicy {
            initial: Duration::from_millis(5),
            max: Duration::from_millis(50),
            max_attempts: None,
            ..RetryPolicy::default()
        };
        let consumer = Consumer::new(source, self.inbox.clone())
            .name(GROUP)
            .workers(WORKERS)
            .retry(retry)
            .on("orders.*", move |record, mut tx| {
                let handled = handle(&record);
                async move {
                    tx.push(read(&record));
                    handled.await
                }
            });
        let stop = CancellationToken::new();
        let run = tokio::spawn(consumer.run(stop.clone()));
        Member { stop, run }
    }

    /// Waits until the group has committed all that the log holds: then everything must be applied.
    async fn settled(&self) {
        let log = self.server.log();
        let mut version = log.version();
        let is_settled = || {
            (0..PARTITIONS).all(|partition| {
                let (_, end) = log.offsets(TOPIC, partition).expect("it is there");
                let committed = log.committed(GROUP, TOPIC, partition);
                committed.map_or(0, |c| c.next_offset) == end
            })
        };
        let settling = async {
            while !is_settled() {
                // An offset commit does not change the version, so this polls.
                let _ = timeout(Duration::from_millis(50), version.changed()).await;
            }
        };
        timeout(TIMEOUT, settling).await.expect("lag is 0 in time");
    }

    /// Each message was applied once, and those of a key in their order.
    fn check(&self, hint: &str) {
        let mut applied: BTreeMap<String, usize> = BTreeMap::new();
        for (key, n) in self.inbox.effects() {
            let next = applied.entry(key.clone()).or_default();
            assert_eq!(n, *next, "key {key} goes on in its order; {hint}");
            *next += 1;
        }
        assert_eq!(applied, self.sent, "{hint}");
    }
}

struct Member {
    stop: CancellationToken,
    run: JoinHandle<Result<(), outbox_consumer::ConsumerError>>,
}

impl Member {
    async fn stop(self) {
        self.stop.cancel();
        self.run.await.expect("no panic").expect("clean");
    }

    /// Ends it as a crash would.
    async fn kill(self) {
        self.run.abort();
        let _ = self.run.await;
    }
}

/// Its number is in a header, because the payload may be empty.
fn message(seq: i64, key: &str, n: usize, size: usize) -> Pending {
    let number = [("n".to_owned(), n.to_string())];
    Pending {
        seq,
        id: uuid::Uuid::now_v7(),
        topic: TOPIC.into(),
        key: Some(key.into()),
        payload: Bytes::from(vec![b'x'; size]),
        content_type: "text/plain".into(),
        headers: Some(Arc::new(number.into())),
        created_at: Utc::now(),
        deliver_after: None,
        expires_at: None,
        late: false,
        attempts: 0,
        redelivery: 0,
        unreadable: None,
    }
}

fn whole(messages: Vec<Pending>) -> Batch {
    Batch {
        fence: Fence {
            incarnation: "system-1".into(),
            destination: "orders".into(),
            epoch: 1,
        },
        messages,
        ordered: true,
        patience: Duration::from_secs(1),
        last_seq: None,
    }
}

fn read(record: &Record) -> (String, usize) {
    let key = record.key.as_deref().expect("a key");
    let n = record.headers["n"].parse().expect("a number");
    (String::from_utf8_lossy(key).into_owned(), n)
}

/// The broker as a source that reports how far it was read.
struct Watched {
    source: Arc<dyn Source>,
    read: watch::Sender<BTreeMap<TopicPartition, i64>>,
    /// Holding the write lock pauses the consumer's reads.
    read_gate: Arc<RwLock<()>>,
}

#[async_trait]
impl Source for Watched {
    async fn partitions(
        &self,
        topics: &[TopicPattern],
    ) -> Result<Vec<TopicPartition>, SourceError> {
        let _open = self.read_gate.read().await;
        self.source.partitions(topics).await
    }
    async fn committed(&self, group: &str, of: &TopicPartition) -> Result<i64, SourceError> {
        self.source.committed(group, of).await
    }
    async fn fetch(
        &self,
        from: &TopicPartition,
        offset: i64,
        max_bytes: usize,
    ) -> Result<Stretch, SourceError> {
        let _open = self.read_gate.read().await;
        let stretch = self.source.fetch(from, offset, max_bytes).await?;
        self.read.send_modify(|read| {
            let furthest = read.entry(from.clone()).or_default();
            *furthest = stretch.next.max(*furthest);
        });
        Ok(stretch)
    }
    async fn changed(&self) {
        self.source.changed().await;
    }
    async fn commit(&self, group: &str, next: &[(TopicPartition, i64)]) -> Result<(), SourceError> {
        self.source.commit(group, next).await
    }
    async fn close(&self) {
        self.source.close().await;
    }
}

/// Keys that one of two workers applies, enough to fill all partitions evenly.
fn keys_of(worker: usize) -> impl Iterator<Item = String> {
    let keys = (0..4_000).map(|n| format!("k{n}"));
    let own = keys.filter(move |key| worker_of(&record(TOPIC, key, ""), WORKERS) == worker);
    own.collect::<Vec<_>>().into_iter().cycle()
}

/// A worker's buffer is full by bytes or by number. So the first one's messages have 4 kB, and much
/// is left out for it before the second one, whose messages are small, is behind as well and the
/// reader waits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_left_out_for_a_worker_that_waited_is_applied_while_the_others_wait() {
    const LARGE: usize = 36_000;
    const SMALL: usize = LARGE / 6;
    let mut world = World::start().await;
    let (mut first, mut second) = (keys_of(0), keys_of(1));
    let messages = (0..LARGE + SMALL).map(|n| match n % 7 {
        0 => (second.next().expect("endless"), 10),
        _ => (first.next().expect("endless"), 4_096),
    });
    world.publish(messages.collect::<Vec<_>>()).await;

    // Workers from this one on wait for retries of a transient error.
    let waiting = Arc::new(AtomicUsize::new(0));
    let (applied, mut well) = watch::channel(0);
    let (read, mut reading) = watch::channel(BTreeMap::new());
    let source = outbox_broker_adapters::source(&world.url, GROUP).await;
    let source = source.expect("a source");
    let from = waiting.clone();
    let read_gate = Arc::default();
    let source = Watched {
        source,
        read,
        read_gate,
    };
    let member = world.consume_from(Arc::new(source), move |record| {
        let waits = worker_of(record, WORKERS) >= from.load(Ordering::Relaxed);
        applied.send_modify(|applied| *applied += usize::from(!waits));
        async move {
            match waits {
                true => Err("not yet".into()),
                false => Ok(()),
            }
        }
    });
    let far = (LARGE + SMALL) as i64 / 3;
    let left_out = reading.wait_for(|read| read.values().sum::<i64>() >= far);
    let left_out = timeout(TIMEOUT, left_out).await;
    drop(left_out.expect("it reads on").expect("it runs"));
    waiting.store(1, Ordering::Relaxed);
    // After a timeout, the final check reports what is missing.
    let _ = timeout(TURN_MAX, well.wait_for(|&well| well >= LARGE / 3)).await;
    waiting.store(WORKERS, Ordering::Relaxed);
    world.settled().await;
    member.stop().await;
    world.check("4 kB each");
}

/// Nothing, a word, a few kB, or as much as a message may have.
fn size(seed: &mut Seed) -> usize {
    match seed.random_range(0..20) {
        0 => 0,
        1 => 1024 * 1024,
        2..5 => seed.random_range(100_000..1024 * 1024),
        5..12 => seed.random_range(1_000..20_000),
        _ => seed.random_range(1..200),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_come_and_go_with_moody_handlers_apply_records_of_every_size_once() {
    const MESSAGES: usize = 1_500;
    let mut seed = Seed::from_environment();
    let hint = seed.to_string();
    let mut world = World::start().await;
    let mut sizes = seed.fork();
    let keys = (0..MESSAGES).map(|_| {
        let key = format!("k{}", sizes.random_range(0..40));
        (key, size(&mut sizes))
    });
    world.publish(keys.collect::<Vec<_>>()).await;

    let moody = |seed: Seed| {
        let seed = Mutex::new(seed);
        move |_: &Record| {
            let mut seed = seed.lock().unwrap_or_else(PoisonError::into_inner);
            let (mood, pause) = (seed.random_range(0..60), seed.random_range(1..50));
            async move {
                match mood {
                    0..4 => Err("in a mood".into()),
                    4 => Err(HandlerError::outage("in a mood")),
                    5 => std::panic::resume_unwind(Box::new("in a mood")),
                    6..10 => {
                        sleep(Duration::from_millis(pause)).await;
                        Ok(())
                    }
                    _ => Ok(()),
                }
            }
        }
    };
    let stays = world.consume(moody(seed.fork())).await;
    for round in 0..3 {
        let comes = world.consume(moody(seed.fork())).await;
        // Long enough to be given partitions, most of the time.
        let life = Duration::from_millis(seed.random_range(200..2_500));
        let _ = timeout(life, world.settled()).await;
        match round {
            1 => comes.kill().await,
            _ => comes.stop().await,
        }
    }
    world.settled().await;
    stays.stop().await;
    world.check(&hint);
}

/// Consumers are not notified, and their offsets also exist in the new topic.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_that_is_deleted_and_made_again_is_applied_from_its_first_record() {
    let messages = |count| (0..count).map(|n| (format!("k{}", n % 40), 10));
    for is_served in [true, false] {
        let mut world = World::start().await;
        let log = world.server.log().clone();
        let source = match is_served {
            true => outbox_broker_adapters::source(&world.url, GROUP).await,
            false => Ok(Arc::new(LogSource::new(log.clone())) as Arc<dyn Source>),
        };
        let read_gate = Arc::new(RwLock::default());
        let source = Watched {
            source: source.expect("a source"),
            read: watch::Sender::default(),
            read_gate: read_gate.clone(),
        };
        world.publish(messages(400)).await;
        let member = world.consume_from(Arc::new(source), |_| async { Ok(()) });
        world.settled().await;
        let unseen = read_gate.write().await;
        log.delete_topic(TOPIC).await.expect("deleted");
        world.publish(messages(800)).await;
        drop(unseen);
        world.settled().await;
        member.stop().await;
        world.check("made again");
    }
}
