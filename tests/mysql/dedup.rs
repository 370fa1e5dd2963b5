//! Enqueue once under InnoDB's locks, from SQL, and with each role.

use std::collections::HashSet;
use std::time::Duration;

use outbox_core::{Dedup, DedupAdmin, Message, Store};
use outbox_mysql::{MySqlStore, Outbox, Role};
use outbox_tests::condition::until;
use outbox_tests::conformance::stage::keep_nothing;
use outbox_tests::mysql::Flavor;
use sqlx::{Connection, Executor, MySqlConnection};
use uuid::Uuid;

use crate::TIMEOUT;
use crate::conformance::MySqlFixture;
use crate::timers::{value, writer};

on_each_server! {
    waiters_do_not_deadlock_when_the_first_caller_rolls_back,
    duplicate_blocks_no_other_key_and_a_failed_enqueue_takes_none,
    roles_suffice_and_pruning_skips_a_held_key,
}

const MESSAGES: &str = "select count(*) from outbox_message";

async fn once(tx: &mut MySqlConnection, key: &str) -> Uuid {
    let (message, dedup) = (
        Message::bytes("t", ""),
        Dedup::new(key, Duration::from_hours(1)),
    );
    let id = Outbox::default().enqueue_once(tx, message, &dedup).await;
    id.expect("enqueue once")
}

fn call(key: &str, window: &str) -> String {
    format!(
        "call outbox_enqueue_once({key}, {window}, 't', '1', null, 'k', null, null, null, null)"
    )
}

async fn waiters_do_not_deadlock_when_the_first_caller_rolls_back(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    let mut first = writer(&f).await;
    let rolled_back = once(&mut first, "k").await;
    let mut waiters = Vec::new();
    for level in ["repeatable read", "read committed"].repeat(2) {
        let mut c = MySqlConnection::connect(&f.db.url())
            .await
            .expect("connect");
        let begin = format!(
            "set innodb_lock_wait_timeout = 600; set transaction isolation level {level}; \
             start transaction"
        );
        c.execute(sqlx::AssertSqlSafe(begin)).await.expect("begin");
        waiters.push(tokio::spawn(async move {
            let id = once(&mut c, "k").await;
            c.execute("commit").await.expect("commit");
            id
        }));
    }
    let waits = until("all wait", TIMEOUT, async || {
        let waiting = f.db.sessions(|one| {
            let is_inserting = one.statement.contains("insert into outbox_dedup");
            one.is_here && (one.state == "User lock" || is_inserting)
        });
        Ok(waiting.await == 4)
    });
    waits.await.expect("in time");
    // The holder does not queue behind those that wait for it.
    let long = first.execute("set innodb_lock_wait_timeout = 600").await;
    long.expect("set");
    let again = tokio::time::timeout(TIMEOUT, once(&mut first, "k")).await;
    assert_eq!(again.expect("in time"), rolled_back);
    first.execute("rollback").await.expect("roll back");
    let mut ids = HashSet::new();
    for waiter in waiters {
        ids.insert(waiter.await.expect("no deadlock"));
    }
    assert!(ids.len() == 1 && !ids.contains(&rolled_back), "{ids:?}");
    assert_eq!(f.db.number(MESSAGES).await, 1);
}

async fn duplicate_blocks_no_other_key_and_a_failed_enqueue_takes_none(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    f.db.run("insert into outbox_topic values ('t', true)")
        .await;
    let (mut a, mut b) = (writer(&f).await, writer(&f).await);
    let mut autocommit = MySqlConnection::connect(&f.db.url())
        .await
        .expect("connect");
    let session = autocommit.execute("set sql_mode = ''; do last_insert_id(7)");
    session.await.expect("set");
    let id = value(&mut autocommit, &call("'k'", "3600.5")).await;
    assert_eq!(value(&mut autocommit, "select last_insert_id()").await, "7");
    for (key, window, expected) in [
        ("null", "1", "dedup_key is null"),
        ("repeat('k', 513)", "1", "dedup_key is 513 bytes"),
        ("'k'", "null", "window_seconds is null"),
        ("'k'", "0", "window_seconds is 0"),
        ("'k'", "367 * 86400", "window_seconds is 31708800"),
    ] {
        let error = value(&mut autocommit, &call(key, window)).await;
        assert!(
            error.contains("22023") && error.contains(expected),
            "{error}"
        );
    }

    // The holder is newer than the snapshot.
    assert_eq!(once(&mut a, "k").await.to_string(), id);
    for key in 0..8 {
        once(&mut b, &key.to_string()).await;
    }
    b.execute("commit").await.expect("commit");
    a.execute("commit").await.expect("commit");

    let (mut a, mut b) = (writer(&f).await, writer(&f).await);
    let strict = a.execute("call outbox_enqueue('t', '1', 'k')").await;
    strict.expect("enqueue");
    let error = value(&mut b, &call("'failed'", "3600")).await;
    assert!(error.contains("1205"), "{error}");
    b.execute("commit").await.expect("commit");
    assert_eq!(f.store.holder("t", "failed").await.expect("read"), None);
    assert_eq!(f.db.number(MESSAGES).await, 9);
}

async fn roles_suffice_and_pruning_skips_a_held_key(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    f.store.create_roles().await.expect("create the roles");
    let connect = async |role| {
        let store = MySqlStore::connect(&f.db.login(role).await).await;
        store.expect("connect")
    };
    let (relay, operator) = (connect(Role::Relay).await, connect(Role::Operator).await);
    let writer = MySqlConnection::connect(&f.db.login(Role::Writer).await).await;
    let mut writer = writer.expect("connect");
    let mut tx = writer.begin().await.expect("begin");
    once(&mut tx, "reused").await;
    tx.commit().await.expect("commit");
    // More than a batch.
    let rows = (0..600).map(|i| format!("('{i}', '', '2001-01-01')"));
    f.db.run(&format!(
        "update outbox_dedup set window_end = '2000-01-01'; insert into outbox_dedup values {}",
        rows.collect::<Vec<_>>().join(", ")
    ))
    .await;

    let mut tx = writer.begin().await.expect("begin");
    let id = once(&mut tx, "reused").await;
    let maintained = until("the keys are pruned", TIMEOUT, async || {
        relay.maintain(&keep_nothing()).await?;
        Ok(f.db.number("select count(*) from outbox_dedup").await == 1)
    });
    maintained.await.expect("in time");
    tx.commit().await.expect("commit");
    let holder = relay.holder("t", "reused").await.expect("read");
    assert_eq!(holder.map(|holder| holder.id), Some(id));
    let release = |store| DedupAdmin::release_key(store, "t", "reused");
    assert!(release(&relay).await.is_err());
    assert!(release(&operator).await.expect("release"));
}
