//! Restarts, promotions and settings that cannot keep the guarantees, on servers of their own.

use outbox_core::{Admin, Operate, PageLimit, Session, Severity, Store, StoreError};
use outbox_mysql::{ConnectionSettings, MySqlStore};
use outbox_tests::condition::until;
use outbox_tests::conformance::Fixture;
use outbox_tests::conformance::stage::*;
use outbox_tests::mysql::{Flavor, TestDb};
use outbox_tests::postgres::switch::Switch;
use outbox_tests::servers::mysql::start;
use sqlx::{AssertSqlSafe, Executor, MySqlPool};

use crate::TIMEOUT;
use crate::conformance::MySqlFixture;

on_each_server! {
    promoted_replica_continues_under_a_new_history,
    unsafe_settings_are_rejected,
}

/// Opens a session as a relay does, which retries after an outage.
async fn reopen(store: &MySqlStore) -> Box<dyn Session> {
    let reached = until("the store responds", TIMEOUT, async || {
        Ok(store.beat("r").await.is_ok())
    });
    reached.await.expect("in time");
    lead(store, "d", "r").await
}

async fn promoted_replica_continues_under_a_new_history(flavor: Flavor) {
    let options = [
        "--log-bin=binlog",
        "--binlog-format=ROW",
        "--relay-log=relay",
    ];
    let mut primary = start(flavor, &options).expect("a primary");
    let replica = start(flavor, &options).expect("a replica");
    let root = MySqlPool::connect(replica.url()).await.expect("connect");
    let port = primary.port();
    let follow = match flavor {
        Flavor::MariaDb => format!(
            "change master to master_host = '127.0.0.1', master_user = 'root', master_port = {port}"
        ),
        Flavor::MySql(_) => format!(
            "change replication source to source_host = '127.0.0.1', source_user = 'root', source_port = {port}"
        ),
    };
    root.execute(AssertSqlSafe(follow + "; start replica"))
        .await
        .expect("replicate");
    let f = MySqlFixture::of(TestDb::on(flavor, primary.url()).await).await;
    let on_replica = format!("{}/{}", replica.url(), f.db.name());
    let switch = Switch::to(&f.db.url());
    let store = MySqlStore::connect(&switch.url()).await.expect("connect");
    store
        .declare(&[destination("d", &["*"])])
        .await
        .expect("declare");
    let first = reopen(&store).await.opened().incarnation.clone();

    f.enqueue(messages("t", 4)).await.expect("enqueue");
    primary.restart().expect("kill and restart");
    let mut session = reopen(&store).await;
    assert_eq!(
        session.opened().incarnation,
        first,
        "a restart keeps the history"
    );
    read(&mut *session, 4).await;
    session.settle(&through(2)).await.expect("settle");
    root.execute("stop replica; start replica")
        .await
        .expect("reconnect");
    let cursor = format!(
        "select 1 from {}.outbox_progress where cursor_seq = 2",
        f.db.name()
    );
    let caught_up = until("the replica has caught up", TIMEOUT, async || {
        let found = root.fetch_optional(AssertSqlSafe(cursor.clone())).await;
        Ok(found.is_ok_and(|row| row.is_some()))
    });
    caught_up.await.expect("in time");
    nothing_writes_on(&on_replica).await;
    let findings = store.doctor().await.expect("doctor");
    let standbys = findings.iter().find(|f| f.check == "standbys");
    assert_eq!(standbys.expect("a finding").severity, Severity::Warning);
    root.execute("stop replica").await.expect("promote");

    let elsewhere = MySqlStore::connect(&on_replica).await.expect("connect");
    let lease = claim(&elsewhere, "d", "other").await;
    let copy = elsewhere.open(&lease).await.map(drop);
    assert!(matches!(copy, Err(StoreError::Foreign { .. })), "{copy:?}");
    // The same holds if both servers have one id, and have started in the same second.
    let mut writer = elsewhere.connection().await.expect("connect");
    let as_twins = "set @home = (select home from outbox_store); \
         update outbox_store set home = json_set(convert(home using utf8mb4), \
             '$.server', concat(@@server_id /*!80000 , '/', @@server_uuid */), \
             '$.started', uuid_short() >> 24)";
    writer.execute(as_twins).await.expect("changed");
    let twin = elsewhere.open(&lease).await.map(drop);
    assert!(matches!(twin, Err(StoreError::Foreign { .. })), "{twin:?}");
    let restore = "update outbox_store set home = @home";
    writer.execute(restore).await.expect("restored");

    // The old primary goes silent, with its connections open.
    primary.pause().expect("freeze");
    switch.turn(&on_replica);
    let silent = session.page(PageLimit::default()).await;
    assert!(matches!(silent, Err(StoreError::Outage(_))), "{silent:?}");
    session
        .settle(&through(4))
        .await
        .expect_err("another server");
    let mut promoted = reopen(&store).await;
    assert_ne!(promoted.opened().incarnation, first);
    writer
        .execute("call outbox_enqueue('t', '4', null)")
        .await
        .expect("enqueue");
    assert_eq!(payloads(&read(&mut *promoted, 3).await), ["2", "3", "4"]);
    let audited = "select count(*) from outbox_audit where action = 'failover'";
    let audited: i64 = sqlx::query_scalar(audited)
        .fetch_one(&mut writer)
        .await
        .expect("read");
    assert_eq!(audited, 1);
}

/// The replica has no `read_only`, and the login is `root`.
async fn nothing_writes_on(replica: &str) {
    let store = MySqlStore::connect(replica).await.expect("connect");
    assert_eq!(store.status().await.expect("status").last_seq, 4);
    for result in [
        store.check().await,
        store.beat("other").await.map(drop),
        store.maintain(&keep_nothing()).await.map(drop),
        store.pause("d", true).await,
        store.adopt().await.map(drop),
        store.create_roles().await,
    ] {
        let error = result.expect_err("a replica").to_string();
        assert!(error.contains("replica"), "{error}");
    }
}

async fn unsafe_settings_are_rejected(flavor: Flavor) {
    let server = start(flavor, &["--log-bin=binlog"]).expect("a server");
    let f = MySqlFixture::of(TestDb::on(flavor, server.url()).await).await;
    let mut settings = ConnectionSettings::default();
    settings.allow_non_durable = true;
    let lax = MySqlStore::connect_with(&f.db.url(), settings)
        .await
        .expect("connect");
    for (name, bad, good, can_be_overridden) in [
        ("innodb_flush_log_at_trx_commit", "2", "1", true),
        ("sync_binlog", "0", "1", true),
        ("binlog_format", "STATEMENT", "ROW", false),
    ] {
        f.db.run(&format!("set global {name} = {bad}")).await;
        let error = f.store.check().await.expect_err(name).to_string();
        assert!(error.contains(&format!("{name} is {bad}")), "{error}");
        assert_eq!(lax.check().await.is_ok(), can_be_overridden, "{name}");
        f.db.run(&format!("set global {name} = {good}")).await;
    }
    // The setting changes under a session, whose first call notices only that.
    let mut session = lead_all(&f, "d").await;
    f.db.run("set global sync_binlog = 0").await;
    session.poll().await.expect_err("changed");
    let error = session.poll().await.expect_err("not durable").to_string();
    assert!(error.contains("sync_binlog is 0"), "{error}");
    f.db.run("set global sync_binlog = 1").await;
    // `root` and the procedures' definer may write on a read-only server, but must not.
    let mut session = lead_all(&f, "d").await;
    f.enqueue(messages("t", 1)).await.expect("enqueue");
    f.db.run("set global read_only = 1").await;
    let error = f.store.check().await.expect_err("read-only").to_string();
    assert!(error.contains("read-only"), "{error}");
    assert!(matches!(session.poll().await, Err(StoreError::Outage(_))));
    f.enqueue(messages("t", 1)).await.expect_err("read-only");
    f.store.pause("d", true).await.expect_err("read-only");
    for call in [
        "call outbox_set_timer('n', 't', '1', null, null, 1, null, null, null, null, null, null)",
        "call outbox_cancel_timer('n')",
        "call outbox_enqueue_once('k', 1, 't', '1', null, null, null, null, null, null)",
        "call outbox_fire_timers('[]', 1)",
        "call outbox_fire_held_timer('{}', 1)",
        "call outbox_prune_dedup(1)",
        "call outbox_accept('c', uuid())",
        "call outbox_dead_letter('c', uuid(), 't', 0, 0, null, '1', null, null, 1, 'e')",
        "call outbox_report_consumer('c', null, 0, 'i', null, null)",
        "call outbox_prune_inbox('c', 1, 1)",
        "call outbox_inbox_start('c', repeat('1', 96), 'run', false)",
        "call outbox_inbox_heartbeat('c', 'i', 'start', 0)",
        "call outbox_inbox_due('c')",
        "call outbox_inbox_fetch('c', uuid(), '', 1)",
        "call outbox_inbox_append('c', 'i', 'd', 1, '[]', null)",
        "call outbox_inbox_append_lanes('c', 'i', 'd', 1, '[]', null)",
        "call outbox_inbox_fetch_lanes('c', uuid(), '', 1, 1)",
        "call outbox_inbox_run_heartbeat('c', 'i', uuid(), 'start', 0, 1000)",
        "call outbox_inbox_record('c', repeat('1', 96), uuid(), 0, false)",
        "call outbox_inbox_claim_recorded('c', repeat('1', 96), null, 0)",
        "call outbox_inbox_release('c', null, null)",
        "call outbox_inbox_defer('c', repeat('1', 96), 't', 0, 0, null, '', null, null, '', 0, \
         null, null, null, null, 1, 1, false)",
        "call outbox_inbox_requeue('c', repeat('1', 96), 't', 0, 0, null, '', null, null, '', 0, \
         null, null, null, null, 1, true, false)",
    ] {
        let error = f.db.pool().execute(call).await.expect_err(call);
        assert!(error.to_string().contains("read-only"), "{error}");
    }
    let status = f.store.status().await.expect("a replica can be read");
    assert_eq!((status.last_seq, status.destinations[0].pending), (1, 1));
}
