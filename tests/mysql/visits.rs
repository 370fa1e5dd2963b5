//! Visits, and many stores on one server.

use std::time::Duration;

use outbox_core::{Admin, Store, StoreError};
use outbox_mysql::{ConnectionSettings, MySqlStore, Role};
use outbox_tests::condition::until;
use outbox_tests::conformance::Fixture;
use outbox_tests::conformance::stage::*;
use outbox_tests::mysql::Flavor;
use sqlx::Executor;

use crate::TIMEOUT;
use crate::conformance::{MySqlFixture, visitor};

on_each_server! {
    visit_finds_a_commit_in_a_gap_and_a_truncated_table,
    locks_and_logins_fail_only_their_own_store,
    relay_role_visits_and_leads_with_four_connections_and_leaves_none,
    one_relay_name_has_a_heartbeat_in_each_database,
}

const HOUR: Duration = Duration::from_secs(3_600);

async fn visit_finds_a_commit_in_a_gap_and_a_truncated_table(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    let visitor = visitor(&f.db.url());
    let has_work = async || {
        let visit = visitor.visit("r", HOUR).await.expect("visit");
        visit.destinations.iter().any(|one| one.has_work)
    };
    assert!(!has_work().await);
    let stamped = "select count(home) + count(history) from outbox_store";
    assert_eq!(f.db.number(stamped).await, 0, "a template stays a template");

    let mut session = lead_all(&f, "d").await;
    let mut deliver_one = async || {
        assert!(has_work().await);
        let seq = read(&mut *session, 1).await[0].seq;
        session.settle(&through(seq)).await.expect("settle");
        assert!(!has_work().await);
    };
    let open = f.enqueue_open(messages("t", 1)).await.expect("enqueue");
    f.enqueue(messages("t", 1)).await.expect("enqueue");
    deliver_one().await;
    open.commit().await;
    deliver_one().await;

    f.db.run("truncate outbox_message").await;
    assert!(!has_work().await);
    f.enqueue(messages("t", 1)).await.expect("enqueue");
    assert!(has_work().await);
}

async fn locks_and_logins_fail_only_their_own_store(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    let visit = async |url: &str| visitor(url).visit("r", HOUR).await;
    let (url, pool) = (f.db.url(), f.db.pool());
    let mut dba = pool.acquire().await.expect("connect").detach();
    let lock = dba.execute("lock tables outbox_visit read").await;
    lock.expect("lock");
    assert_eq!(visit(&url).await.expect("visit").visitors.len(), 1);
    let lock = dba.execute("lock tables outbox_message write").await;
    lock.expect("lock");
    let locked = visit(&url).await;
    assert!(
        matches!(locked, Err(StoreError::Other { .. })),
        "{locked:?}"
    );

    let denied = visit(&url.replacen("root@", "root:wrong@", 1)).await;
    let is_refused = matches!(denied, Err(StoreError::Refused { .. }));
    assert!(is_refused, "{denied:?}");

    // It accepts no connection, and no other test can take its port.
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("bind");
    let address = socket.local_addr().expect("an address");
    let down = visit(&format!("mysql://root@{address}/shop")).await;
    assert!(matches!(down, Err(StoreError::Outage(_))), "{down:?}");
}

async fn relay_role_visits_and_leads_with_four_connections_and_leaves_none(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    f.store.create_roles().await.expect("create the roles");
    let declared = [destination("d", &["*"])];
    f.store.declare(&declared).await.expect("declare");
    f.enqueue(messages("t", 1)).await.expect("enqueue");
    let url = f.db.login(Role::Relay).await;
    let visitor = visitor(&url);
    for valid_for in [HOUR, HOUR, Duration::ZERO] {
        visitor.visit("r", valid_for).await.expect("visit");
    }
    let mut settings = ConnectionSettings::default();
    settings.connections_max = 4;
    let store = MySqlStore::connect_with(&url, settings).await;
    let store = store.expect("connect");
    let mut session = lead(&store, "d", "r").await;
    let policy = keep_nothing();
    let (_, (), findings) = tokio::join!(
        read(&mut *session, 1),
        maintain(&store, &policy),
        store.doctor()
    );
    findings.expect("doctor");
    // Its rollback is still on its way when the store closes.
    store.backlogs().await.expect("backlogs");
    Store::close(&store).await;
    let relay = format!("{}_relay", f.db.name());
    let closed = until("no connection is left", TIMEOUT / 3, async || {
        Ok(f.db.sessions(|one| one.user == relay).await == 0)
    });
    closed.await.expect("before the server's wait_timeout");
}

/// If the stores shared a lock, the second would look alive as long as the first is.
async fn one_relay_name_has_a_heartbeat_in_each_database(flavor: Flavor) {
    let (a, b) = tokio::join!(MySqlFixture::new(flavor), MySqlFixture::new(flavor));
    let closed = MySqlStore::connect(&b.db.url()).await.expect("connect");
    a.store.beat("r").await.expect("beat");
    closed.beat("r").await.expect("beat");
    Store::close(&closed).await;
    b.db.run("update outbox_relay set beat_at = beat_at - interval 1 hour")
        .await;
    let silent = until("the closed store's relay is silent", TIMEOUT, async || {
        a.store.beat("r").await?;
        Ok(b.store.status().await?.relays[0].silent_seconds >= 3_600.0)
    });
    silent.await.expect("in time");
}
