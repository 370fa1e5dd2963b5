//! Sessions of one store share the rows that they read, and each still gets exactly its messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use outbox_broker_adapters::LogBroker;
use outbox_core::{
    Admin, Broker, Message, Page, PageLimit, Seq, Session, Settlement, Store, StoreError,
};
use outbox_log_broker::{Log, LogOptions};
use outbox_postgres::{PostgresOptions, PostgresStore};
use outbox_relay::{Relay, RelayOptions};
use outbox_tests::condition::until;
use outbox_tests::conformance::stage::{
    destination, keyed, lead, payloads, read, read_in, through,
};
use outbox_tests::postgres::{Meter, Server, ServerOptions};
use sqlx::PgPool;
use tokio_util::sync::CancellationToken;

use crate::clock::StoppedClock;
use crate::incarnation::{enqueue, migrated};
use crate::stage::{Stage, connect};

/// The key of every message, by which the meter knows their rows.
const KEY: &str = "metered-key";

const TIMEOUT: Duration = Duration::from_secs(60);

/// A store behind a meter.
struct Metered {
    stage: Stage,
    meter: Meter,
    store: PostgresStore,
}

impl Metered {
    async fn new(pooled: bool) -> Self {
        Self::on(Stage::new().await, pooled).await
    }

    async fn on(stage: Stage, pooled: bool) -> Self {
        let meter = Meter::before(stage.database.url(), KEY);
        let meter = meter.expect("a meter");
        let options = PostgresOptions {
            url: meter.url().to_owned(),
            pooled,
            ..PostgresOptions::default()
        };
        let store = PostgresStore::connect(options).await.expect("connect");
        Self {
            stage,
            meter,
            store,
        }
    }

    /// Opens a session for each pattern, on the destinations `d0`, `d1` and so on.
    async fn lead<const N: usize>(&self, patterns: [&str; N]) -> [Box<dyn Session>; N] {
        lead_each(&self.store, patterns).await
    }

    async fn enqueue(&self, topic: &str, count: usize) {
        self.stage.enqueue(keyed(topic, KEY, count)).await;
    }
}

async fn lead_each<const N: usize>(
    store: &PostgresStore,
    patterns: [&str; N],
) -> [Box<dyn Session>; N] {
    let named = |(n, pattern): (usize, &&str)| destination(&format!("d{n}"), &[pattern]);
    let declared: Vec<_> = patterns.iter().enumerate().map(named).collect();
    store.declare(&declared).await.expect("declare");
    let mut sessions = Vec::new();
    for destination in &declared {
        sessions.push(lead(store, &destination.name, "first").await);
    }
    sessions.try_into().ok().expect("one for each pattern")
}

fn one(topic: &str, payload: &'static str) -> Vec<Message> {
    vec![Message::bytes(topic, payload).key(KEY)]
}

/// Reads one page and settles it.
async fn turn(session: &mut dyn Session) -> Page {
    let page = session.page(PageLimit::default()).await.expect("page");
    let late = page.messages.iter().filter(|m| m.late).map(|m| m.seq);
    let settlement = Settlement {
        late: late.collect(),
        ..through(page.through)
    };
    session.settle(&settlement).await.expect("settle");
    page
}

fn seqs(page: &Page) -> Vec<(Seq, bool)> {
    page.messages.iter().map(|m| (m.seq, m.late)).collect()
}

#[tokio::test]
async fn ten_destinations_read_a_backlog_once_whatever_their_page_sizes() {
    for pooled in [false, true] {
        let metered = Metered::new(pooled).await;
        metered.enqueue("t", 700).await;
        drop(metered.stage.enqueue_open(one("t", "rolled back")).await);
        metered.enqueue("t", 300).await;
        let sessions = metered.lead(["*"; 10]).await;
        let expected: Vec<_> = (0..700).chain(0..300).map(|n| n.to_string()).collect();
        let mut sessions: Vec<_> = sessions.into_iter().zip(1..).collect();
        for (session, n) in &mut sessions {
            let limit = PageLimit {
                rows: 17 * *n,
                ..PageLimit::default()
            };
            let all = read_in(&mut **session, 1_000, limit).await;
            assert_eq!(payloads(&all), expected);
        }
        assert_eq!(metered.meter.rows(), 1_000, "pooled: {pooled}");
    }
}

#[tokio::test]
async fn a_page_that_another_session_has_read_costs_no_statement() {
    let stage = Stage::new().await;
    let _clock = StoppedClock::new();
    let metered = Metered::on(stage, false).await;
    let [mut first, mut others @ ..] = metered.lead(["*"; 10]).await;
    for round in 1..=3 {
        metered.enqueue("t", 2).await;
        assert!(first.poll().await.expect("poll"));
        read(&mut *first, 2).await;
        let statements = metered.meter.statements();
        for session in &mut others {
            read(&mut **session, 2).await;
        }
        assert_eq!(metered.meter.statements(), statements);
        assert_eq!(metered.meter.rows(), 2 * round);
    }
}

#[tokio::test]
async fn a_late_commit_reaches_each_session_once_and_before_newer_messages() {
    let metered = Metered::new(false).await;
    let [mut first, mut beside, mut skipping, mut lagging] = metered.lead(["*"; 4]).await;
    let open = metered.stage.enqueue_open(one("t", "late")).await;
    metered.enqueue("t", 1).await;
    for session in [&mut first, &mut beside, &mut skipping] {
        let page = turn(&mut **session).await;
        assert_eq!((seqs(&page), page.gaps_open), (vec![(2, false)], 1));
    }
    open.commit().await.expect("commit");
    metered.enqueue("t", 1).await;
    for session in [&mut first, &mut beside] {
        assert_eq!(seqs(&turn(&mut **session).await), [(1, true), (3, false)]);
    }
    metered.enqueue("t", 1).await;
    assert_eq!(seqs(&turn(&mut *first).await), [(4, false)]);
    let page = turn(&mut *skipping).await;
    assert_eq!(seqs(&page), [(1, true), (3, false), (4, false)]);
    assert_eq!(page.gaps_open, 0);
    let all: Vec<Seq> = read(&mut *lagging, 4).await.iter().map(|m| m.seq).collect();
    assert_eq!(all, [1, 2, 3, 4]);
    assert!(turn(&mut *lagging).await.messages.is_empty());
}

/// The first session saw the seq missing, and the second one's snapshot shows it.
#[tokio::test]
async fn a_seq_that_an_older_snapshot_lacked_is_looked_up_again() {
    let metered = Metered::new(false).await;
    let [mut first, mut second] = metered.lead(["*"; 2]).await;
    metered.enqueue("t", 1).await;
    let open = metered.stage.enqueue_open(one("t", "late")).await;
    metered.enqueue("t", 1).await;
    assert_eq!(seqs(&turn(&mut *first).await), [(1, false), (3, false)]);
    let single = PageLimit {
        rows: 1,
        ..PageLimit::default()
    };
    read_in(&mut *second, 1, single).await;
    open.commit().await.expect("commit");
    metered.enqueue("t", 1).await;
    assert!(second.poll().await.expect("poll"));
    let mut rest: Vec<Seq> = read(&mut *second, 3).await.iter().map(|m| m.seq).collect();
    assert_eq!(rest.pop(), Some(4), "it was enqueued after 2 had committed");
    rest.sort_unstable();
    assert_eq!(rest, [2, 3]);
}

#[tokio::test]
async fn a_rolled_back_gap_closes_in_every_session() {
    let metered = Metered::new(false).await;
    let mut sessions = metered.lead(["*"; 3]).await;
    let open = metered.stage.enqueue_open(one("t", "never")).await;
    metered.enqueue("t", 1).await;
    for session in &mut sessions {
        assert_eq!(turn(&mut **session).await.gaps_open, 1);
    }
    open.rollback().await.expect("roll back");
    let closing = async {
        while sessions.iter().any(|session| session.has_gaps()) {
            for session in &mut sessions {
                assert!(turn(&mut **session).await.messages.is_empty());
            }
            tokio::task::yield_now().await;
        }
    };
    let closed = tokio::time::timeout(TIMEOUT, closing).await;
    closed.expect("the gaps close");
}

#[tokio::test]
async fn destinations_with_different_routes_share_rows_and_get_only_their_own() {
    let metered = Metered::new(false).await;
    drop(metered.lead(["a", "b.*", "a"]).await);
    for topic in ["a", "b.x", "typo"] {
        metered.enqueue(topic, 1).await;
    }
    // From here on `d2` has another topic.
    let mut sessions = metered.lead(["a", "b.*", "b.y"]).await;
    for topic in ["a", "b.y"] {
        metered.enqueue(topic, 1).await;
    }
    for (session, expected) in sessions.iter_mut().zip([[1, 4], [2, 5], [1, 5]]) {
        let mut found = Vec::new();
        loop {
            let page = turn(&mut **session).await;
            found.extend(page.messages.iter().map(|m| m.seq));
            if page.through == 5 {
                break;
            }
        }
        assert_eq!(found, expected);
    }
    assert_eq!(metered.meter.rows(), 5);
    let unrouted = metered.store.status().await.expect("status").unrouted;
    let unrouted: Vec<_> = unrouted.iter().map(|u| (&*u.topic, u.count)).collect();
    assert_eq!(unrouted, [("typo", 1)]);
}

#[tokio::test]
async fn a_session_that_opens_after_a_sequence_reset_gets_no_cached_row() {
    let metered = Metered::new(false).await;
    let [mut first, second] = metered.lead(["*"; 2]).await;
    metered.enqueue("old", 3).await;
    read(&mut *first, 3).await;
    // The sequence keeps its file, so the new session joins the same group.
    let reset = "delete from outbox.message; select setval('outbox.message_seq', 1, false)";
    metered.stage.run(reset).await;
    metered.enqueue("new", 3).await;
    drop(second);
    let mut reopened = lead(&metered.store, "d1", "first").await;
    let all = read(&mut *reopened, 3).await;
    assert!(all.iter().all(|m| &*m.topic == "new"));
}

/// A crash of one backend empties the table `session`, and the server keeps its start time.
#[tokio::test]
async fn a_session_from_before_a_crash_takes_no_rows_from_after_it() {
    for pooled in [false, true] {
        let metered = Metered::new(pooled).await;
        let [mut old, replaced] = metered.lead(["*"; 2]).await;
        drop(replaced);
        let crash = "truncate outbox.session;
             select pg_terminate_backend(pid, 10000) from pg_stat_activity
              where datname = current_database() and application_name = 'outbox'";
        metered.stage.run(crash).await;
        let mut new = lead(&metered.store, "d1", "first").await;
        metered.enqueue("t", 2).await;
        read(&mut *new, 2).await;
        let error = old.page(PageLimit::default()).await.expect_err("no row");
        assert!(matches!(error, StoreError::Outage(_)), "{error}");
    }
}

#[tokio::test]
async fn shared_rows_survive_a_crash_and_old_sessions_do_not() {
    let settings = ["fsync=on", "synchronous_commit=off", "wal_writer_delay=10s"];
    let settings = settings.map(str::to_owned).to_vec();
    let server = Server::start(ServerOptions { settings }).await;
    let server = server.expect("a server");
    let url = server.url(&server.create_database().await.expect("a database"));
    let store = migrated(&url).await;
    let [mut reading, mut served] = lead_each(&store, ["other", "t"]).await;
    let pool = PgPool::connect(&url).await.expect("connect");
    enqueue(&pool, keyed("t", KEY, 3)).await;
    // The page has no message for the session that reads it, but must be flushed for the other.
    let page = reading.page(PageLimit::default()).await.expect("page");
    assert_eq!((page.messages.len(), page.through), (0, 3));
    let sent = read(&mut *served, 3).await;

    server.kill9().await.expect("kill");
    server.restart().await.expect("restart");
    let pool = PgPool::connect(&url).await.expect("connect");
    enqueue(&pool, keyed("t", KEY, 2)).await;
    let [_reading, mut reopened] = lead_each(&store, ["other", "t"]).await;
    assert_eq!(read(&mut *reopened, 5).await[..3], sent);
    let stale = served.page(PageLimit::default()).await;
    assert!(stale.is_err(), "{stale:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_with_twenty_destinations_reads_each_message_about_once() {
    let stage = Stage::new().await;
    let meter = Meter::before(stage.database.url(), KEY);
    let meter = meter.expect("a meter");
    let store = connect(meter.url(), "outbox").await;
    let named = |n| destination(&format!("d{n}"), &["*"]);
    let declared: Vec<_> = (0..20).map(named).collect();
    store.declare(&declared).await.expect("declare");
    store.check().await.expect("check");
    let folder = tempfile::tempdir().expect("a folder");
    let log = Log::open(LogOptions::new(folder.path())).expect("the log opens");
    let broker: Arc<dyn Broker> = Arc::new(LogBroker::new(log));
    let brokers = declared.iter().map(|d| (d.name.clone(), broker.clone()));
    let brokers: BTreeMap<_, _> = brokers.collect();
    let relay = Relay::new(Arc::new(store), brokers, RelayOptions::default());
    let stop = CancellationToken::new();
    let relay = tokio::spawn(relay.run(stop.clone()));

    let settled = async |seq| {
        let cursor = "select min(cursor) from outbox.progress";
        let all = async || Ok(stage.number(cursor).await >= seq);
        let done = until("every destination has settled", TIMEOUT, all).await;
        done.expect("in time");
    };
    // Every session is open once a message has passed it.
    stage.enqueue(keyed("t", "unmetered", 1)).await;
    settled(1).await;
    // A session waits for at most two statements of others, and a second for each. It then reads
    // the rows itself, so the count under steady traffic depends on the machine, and the benchmark
    // `destinations` measures it. Here each round has one commit, and the median round counts.
    let mut reads = Vec::new();
    for round in 1..=9 {
        let before = meter.rows();
        stage.enqueue(keyed("t", KEY, 10)).await;
        settled(1 + 10 * round).await;
        reads.push(meter.rows() - before);
    }
    reads.sort_unstable();
    assert!((10..=20).contains(&reads[4]), "{reads:?}");
    stop.cancel();
    relay.await.expect("no panic").expect("a clean end");
}
