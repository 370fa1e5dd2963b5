//! A real relay and store with a receiver: how one bad message, or an outage, affects the others.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::http::{StatusCode, Uri};
use axum::response::IntoResponse;
use outbox_broker_kit::Address;
use outbox_core::{Admin, Broker, Destination, Message, OnDead, Order, RetryPolicy, Start};
use outbox_http::ADAPTER;
use outbox_relay::{Backoff, Relay, RelayOptions};
use outbox_sqlite::{Outbox, SqliteStore};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

const DESTINATION: &str = "webhooks";
/// It never takes this one.
const POISON: &str = "poison";
/// The URL of this topic never responds.
const SLOW: &str = "slow";
/// The URL of this topic returns 429.
const THROTTLED: &str = "throttled";
/// Over three times the longest expected wait.
const ENOUGH: Duration = Duration::from_secs(60);

/// What a receiver was asked.
#[derive(Default)]
struct Seen {
    taken: BTreeSet<String>,
    refused: usize,
}

/// A receiver that may be down.
struct Receiver {
    address: String,
    is_down: Arc<AtomicBool>,
    seen: watch::Receiver<Seen>,
}

impl Receiver {
    async fn start(is_down: bool) -> Self {
        let (seeing, seen) = watch::channel(Seen::default());
        let is_down = Arc::new(AtomicBool::new(is_down));
        let down = is_down.clone();
        let handler = async move |uri: Uri, body: String| {
            let is_throttled = uri.path().ends_with(THROTTLED) || down.load(Ordering::Relaxed);
            let is_slow = uri.path().ends_with(SLOW);
            let refuses = is_throttled || is_slow || body == POISON;
            seeing.send_modify(|seen| match refuses {
                true => seen.refused += 1,
                false => drop(seen.taken.insert(body)),
            });
            match refuses {
                true if is_slow => std::future::pending().await,
                true if is_throttled => {
                    (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "0")]).into_response()
                }
                true => StatusCode::BAD_GATEWAY.into_response(),
                false => StatusCode::OK.into_response(),
            }
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.expect("a port is free");
        let place = listener.local_addr().expect("it listens");
        // The relay's checks use HEAD, and are not messages.
        let app = Router::new().fallback(axum::routing::post(handler));
        tokio::spawn(async move { axum::serve(listener, app).await });
        Self {
            address: format!("http://{place}/in?allow_private=true"),
            is_down,
            seen,
        }
    }

    async fn until(&self, what: impl Fn(&Seen) -> bool) {
        let mut seen = self.seen.clone();
        let waited = timeout(ENOUGH, seen.wait_for(|seen| what(seen))).await;
        let Seen { taken, refused } = &*self.seen.borrow();
        let taken = taken.len();
        assert!(waited.is_ok(), "{taken} messages taken, {refused} refused");
    }
}

async fn store(folder: &Path) -> SqliteStore {
    let store = SqliteStore::open(folder.join("outbox.db")).await;
    let store = store.expect("a new file");
    store.migrate().await.expect("it is empty");
    let destination = Destination {
        name: DESTINATION.to_owned(),
        patterns: vec!["*".parse().expect("a pattern")],
        broker: "http:".to_owned(),
        order: Order::Key,
        on_dead: OnDead::BlockKey,
        retry: RetryPolicy::default(),
        start: Start::Beginning,
        paused: false,
    };
    store.declare(&[destination]).await.expect("it is right");
    store
}

async fn enqueue(folder: &Path, bodies: impl Iterator<Item = String>) {
    enqueue_to(folder, "orders.placed", bodies).await;
}

async fn enqueue_to(folder: &Path, topic: &str, bodies: impl Iterator<Item = String>) {
    let pool = outbox_sqlite::pool(folder.join("outbox.db")).await;
    let tx = pool.expect("a file").begin_with("BEGIN IMMEDIATE").await;
    let mut tx = tx.expect("a transaction");
    for body in bodies {
        let message = Message::bytes(topic, body.clone().into_bytes()).key(body);
        let enqueued = Outbox::default().enqueue(&mut tx, message).await;
        enqueued.expect("it is right");
    }
    tx.commit().await.expect("it commits");
}

/// Sends what is in the store to `receiver` until the token is cancelled.
async fn relay(store: &SqliteStore, receiver: &Receiver) -> CancellationToken {
    let address: Address = receiver.address.parse().expect("an address");
    let endpoint = (ADAPTER.configure)(&address).expect("an address of ours");
    let broker: Arc<dyn Broker> = endpoint.broker().await.expect("it connects to nothing");
    let options = RelayOptions {
        outage_backoff: Backoff {
            initial: Duration::from_millis(1),
            max: Duration::from_millis(5),
        },
        ..RelayOptions::default()
    };
    let brokers = BTreeMap::from([(DESTINATION.to_owned(), broker)]);
    let relay = Relay::new(Arc::new(store.clone()), brokers, options);
    let stop = CancellationToken::new();
    let stopped = stop.clone();
    tokio::spawn(async move { relay.run(stopped).await.expect("it runs") });
    stop
}

#[tokio::test]
async fn a_message_that_breaks_its_receiver_lets_the_next_ones_pass() {
    let (folder, receiver) = (
        tempfile::tempdir().expect("a folder"),
        Receiver::start(false).await,
    );
    let store = store(folder.path()).await;
    enqueue(folder.path(), [POISON.to_owned()].into_iter()).await;
    let stop = relay(&store, &receiver).await;
    receiver.until(|seen| seen.refused > 0).await;
    enqueue(folder.path(), (0..10).map(|n| format!("m{n}"))).await;
    receiver.until(|seen| seen.taken.len() == 10).await;
    stop.cancel();
}

#[tokio::test]
async fn a_message_that_breaks_its_receiver_holds_up_no_other() {
    let folder = tempfile::tempdir().expect("a folder");
    let (store, receiver) = (store(folder.path()).await, Receiver::start(false).await);
    let others = (0..10).map(|n| format!("m{n}"));
    enqueue(folder.path(), [POISON.to_owned()].into_iter().chain(others)).await;
    let stop = relay(&store, &receiver).await;
    receiver.until(|seen| seen.taken.len() == 10).await;
    stop.cancel();
}

#[tokio::test]
async fn a_receiver_that_is_down_turns_no_backlog_into_rows() {
    const COUNT: usize = 1_000;
    let (folder, receiver) = (
        tempfile::tempdir().expect("a folder"),
        Receiver::start(true).await,
    );
    let store = store(folder.path()).await;
    enqueue(folder.path(), (0..COUNT).map(|n| format!("m{n}"))).await;
    let stop = relay(&store, &receiver).await;
    receiver.until(|seen| seen.refused >= COUNT).await;
    let status = store.status().await.expect("it answers");
    let held = status.destinations[0].retrying;
    assert!(held < COUNT as u64 / 20, "{held} rows");
    receiver.is_down.store(false, Ordering::Relaxed);
    receiver.until(|seen| seen.taken.len() == COUNT).await;
    stop.cancel();
}

#[tokio::test]
async fn slow_or_throttled_url_delays_no_other_url_of_its_server() {
    for topic in [SLOW, THROTTLED] {
        let folder = tempfile::tempdir().expect("a directory");
        let (store, mut receiver) = (store(folder.path()).await, Receiver::start(false).await);
        receiver.address = receiver.address.replace("/in?", "/{topic}?timeout=25s&");
        enqueue_to(folder.path(), topic, (0..50).map(|n| format!("held{n}"))).await;
        let stop = relay(&store, &receiver).await;
        receiver.until(|seen| seen.refused > 0).await;
        enqueue(folder.path(), (0..50).map(|n| format!("m{n}"))).await;
        let delivered = receiver.until(|seen| seen.taken.len() == 50);
        let before_the_timeout = timeout(Duration::from_secs(15), delivered).await;
        before_the_timeout.expect(topic);
        let status = store.status().await.expect("a status");
        assert_eq!(status.destinations[0].dead, 0, "{topic}");
        stop.cancel();
    }
}
