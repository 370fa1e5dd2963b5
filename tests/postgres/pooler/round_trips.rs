//! Round trips to the server under traffic, directly and through PgBouncer.

use std::time::Duration;

use outbox_core::{Admin, PageLimit, Seq, Session, Settlement, StoreError};
use outbox_postgres::PostgresStore;
use outbox_tests::condition::until;
use outbox_tests::conformance::stage::{destination, lead, messages, through};
use outbox_tests::postgres::{Meter, PgBouncer};

use crate::clock::StoppedClock;
use crate::stage::{Stage, connect};

/// A store whose connections pass a meter, and then perhaps PgBouncer.
struct Route {
    stage: Stage,
    meter: Meter,
    _pooler: Option<PgBouncer>,
}

impl Route {
    async fn new(is_pooled: bool) -> Self {
        let stage = Stage::new().await;
        let declared = ["d", "other"].map(|name| destination(name, &["*"]));
        stage.store.declare(&declared).await.expect("declare");
        let (mut url, mut pooler) = (stage.database.url().to_owned(), None);
        if is_pooled {
            let program = PgBouncer::program().expect("PgBouncer is installed");
            let started = PgBouncer::start(&program, &url, 3).await.expect("start");
            url = pooler.insert(started).url(stage.database.name());
        }
        Self {
            meter: Meter::before(&url, "unused").expect("a meter"),
            stage,
            _pooler: pooler,
        }
    }

    async fn store(&self) -> PostgresStore {
        connect(self.meter.url(), "outbox").await
    }

    /// Delivers the seqs 1 to 3. The first session polls, and reads ahead from then on.
    async fn warm_up(&self, sessions: &mut [&mut dyn Session]) {
        for seq in 1..=3 {
            self.stage.enqueue(messages("t", 1)).await;
            assert!(sessions[0].poll().await.expect("poll"));
            for session in &mut *sessions {
                assert_eq!(page(*session).await, [seq]);
                session.settle(&through(seq)).await.expect("settle");
            }
        }
    }

    async fn busy_session(&self) -> Box<dyn Session> {
        let mut session = lead(&self.store().await, "d", "first").await;
        self.warm_up(&mut [&mut *session]).await;
        session
    }

    async fn trips(&self, calls: impl Future<Output = ()>) -> u64 {
        let before = self.meter.round_trips();
        calls.await;
        self.meter.round_trips() - before
    }
}

async fn page(session: &mut dyn Session) -> Vec<Seq> {
    let page = session.page(PageLimit::default()).await.expect("page");
    page.messages.iter().map(|message| message.seq).collect()
}

#[tokio::test]
async fn page_of_two_destinations_takes_one_round_trip_and_so_does_a_settle() {
    for is_pooled in [false, true] {
        let route = Route::new(is_pooled).await;
        let _clock = StoppedClock::new();
        let store = route.store().await;
        let mut first = lead(&store, "d", "first").await;
        let mut second = lead(&store, "other", "first").await;
        route.warm_up(&mut [&mut *first, &mut *second]).await;
        let mut rounds = Vec::new();
        for late in (4..40).step_by(2) {
            let open = route.stage.enqueue_open(messages("t", 1)).await;
            route.stage.enqueue(messages("t", 1)).await;
            let mut read = async |seq| {
                assert!(first.poll().await.expect("poll"));
                assert_eq!(page(&mut *first).await, [seq]);
                assert_eq!(page(&mut *second).await, [seq]);
            };
            let with_gap = route.trips(read(late + 1)).await;
            open.commit().await.expect("commit");
            let with_late_row = route.trips(read(late)).await;
            let settlement = Settlement {
                late: vec![late],
                ..through(late + 1)
            };
            let settle = async { first.settle(&settlement).await.expect("settle") };
            rounds.push([with_gap, with_late_row, route.trips(settle).await]);
        }
        // A stall of the machine makes a gap old, which costs a statement. So the median counts.
        rounds.sort_unstable();
        let median = rounds[rounds.len() / 2];
        assert_eq!(median, [1, 1, 1], "pooled: {is_pooled}, {rounds:?}");
        let cursor = "select cursor from outbox.progress where destination = 'd' and gaps = '{}'";
        assert_eq!(route.stage.number(cursor).await, 39);
    }
}

#[tokio::test]
async fn settle_in_one_round_trip_notices_a_restore() {
    let route = Route::new(true).await;
    let (stage, mut session) = (&route.stage, route.busy_session().await);
    let restore = "delete from outbox.progress_0 where cursor > 1";
    stage.run(restore).await;
    stage.enqueue(messages("t", 1)).await;
    assert_eq!(page(&mut *session).await, [4]);
    let settled = session.settle(&through(4)).await;
    assert!(matches!(settled, Err(StoreError::Outage(_))), "{settled:?}");
    let cursor = "select cursor from outbox.progress where destination = 'd'";
    assert_eq!(stage.number(cursor).await, 1);
}

#[tokio::test]
async fn poll_that_reads_ahead_returns_only_flushed_messages() {
    for is_pooled in [false, true] {
        let route = Route::new(is_pooled).await;
        let (stage, mut session) = (&route.stage, route.busy_session().await);
        for seq in 4..10 {
            let enqueue = "set local synchronous_commit = off; select outbox.enqueue('t', '1')";
            stage.run(enqueue).await;
            // The insert position can lie just past a page's header, which is not flushed by
            // itself.
            let committed = stage
                .number("select (pg_current_wal_insert_lsn() - '0/28')::int8")
                .await;
            assert!(session.poll().await.expect("poll"));
            assert_eq!(page(&mut *session).await, [seq]);
            let flushed = stage
                .number("select (pg_current_wal_flush_lsn() - '0/0')::int8")
                .await;
            assert!(flushed >= committed, "pooled: {is_pooled}");
        }
    }
}

#[tokio::test]
async fn poll_that_reads_ahead_notices_a_reset_or_a_crash() {
    for is_pooled in [false, true] {
        for fault in [
            "truncate outbox.message restart identity",
            "truncate outbox.session",
        ] {
            let route = Route::new(is_pooled).await;
            let mut session = route.busy_session().await;
            route.stage.run(fault).await;
            route.stage.enqueue(messages("t", 5)).await;
            let polled = session.poll().await;
            assert!(
                matches!(polled, Err(StoreError::Outage(_))),
                "{fault}: {polled:?}"
            );
        }
    }
}

#[tokio::test]
async fn settle_behind_a_pooler_writes_nothing_after_a_crash() {
    let route = Route::new(true).await;
    let mut session = route.busy_session().await;
    route.stage.enqueue(messages("t", 1)).await;
    assert_eq!(page(&mut *session).await, [4]);
    route.stage.run("truncate outbox.session").await;
    let settled = session.settle(&through(4)).await;
    assert!(matches!(settled, Err(StoreError::Outage(_))), "{settled:?}");
    let cursor = "select max(cursor) from outbox.progress";
    assert_eq!(route.stage.number(cursor).await, 3);
}

#[tokio::test]
async fn page_behind_a_pooler_waits_for_a_lock_in_an_ordinary_call() {
    const WAITING: &str = "select count(*) from pg_stat_activity where wait_event_type = 'Lock' \
        and datname = current_database() and query like 'with found%'";
    let route = Route::new(true).await;
    let mut session = route.busy_session().await;
    let mut open = route.stage.enqueue_open(messages("t", 1)).await;
    let lock = sqlx::raw_sql("lock table outbox.message").execute(&mut *open);
    lock.await.expect("lock");
    let release = async {
        let waits = async || Ok(route.stage.number(WAITING).await > 0);
        let waited = until("the call waits", Duration::from_secs(60), waits).await;
        waited.expect("in time");
        open.commit().await.expect("commit");
    };
    assert_eq!(tokio::join!(page(&mut *session), release).0, [4]);
}

#[tokio::test]
async fn page_of_a_backlog_notices_a_reset_or_a_crash_without_a_poll() {
    let limit = PageLimit {
        rows: 2,
        ..PageLimit::default()
    };
    for is_pooled in [false, true] {
        for fault in [
            "select setval('outbox.message_seq', 5)",
            "truncate outbox.session",
        ] {
            let route = Route::new(is_pooled).await;
            route.stage.enqueue(messages("t", 9)).await;
            let mut session = lead(&route.store().await, "d", "first").await;
            assert_eq!(session.page(limit).await.expect("page").through, 2);
            route.stage.run(fault).await;
            let page = session.page(limit).await;
            assert!(
                matches!(page, Err(StoreError::Outage(_))),
                "{fault}: {page:?}"
            );
        }
    }
}
