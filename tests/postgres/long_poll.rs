//! A long poll ends at a message's commit, and is in no other session's way.

use std::time::Duration;

use outbox_core::Store;
use outbox_tests::condition::until;
use outbox_tests::conformance::stage::messages;
use sqlx::AssertSqlSafe;
use tokio::task::JoinHandle;

use crate::stage::{Stage, connect};

const STEP: Duration = Duration::from_millis(5);

const SLEEPERS: &str = "select count(*) from pg_stat_activity \
     where datname = current_database() and wait_event = 'PgSleep'";

/// Starts one long poll of an empty store, and returns once it sleeps.
async fn sleeper(stage: &Stage, step: Duration) -> JoinHandle<Option<bool>> {
    let store = stage.store.clone();
    let task = tokio::spawn(async move { store.long_poll(0, step).await.expect("long poll") });
    let sleeps = async || Ok(stage.number(SLEEPERS).await == 1);
    let slept = until("the long poll sleeps", Duration::from_secs(30), sleeps);
    slept.await.expect("in time");
    task
}

#[tokio::test]
async fn only_a_committed_message_ends_it() {
    let stage = Stage::new().await;
    let long_poll = async |after| stage.store.long_poll(after, STEP).await.expect("long poll");
    let rolled_back = stage.enqueue_open(messages("t", 1)).await;
    let open = stage.enqueue_open(messages("t", 1)).await;
    rolled_back.rollback().await.expect("roll back");
    assert_eq!(long_poll(0).await, Some(false));
    open.commit().await.expect("commit");
    assert_eq!(long_poll(0).await, Some(true));
    assert_eq!(long_poll(2).await, Some(false));
}

#[tokio::test]
async fn it_sleeps_without_locks_and_then_sees_a_commit() {
    let stage = Stage::new().await;
    let rolled_back = stage.enqueue_open(messages("t", 1)).await;
    rolled_back.rollback().await.expect("roll back");
    // One long step, in which all of the following happens.
    let task = sleeper(&stage, Duration::from_secs(8)).await;
    let locks = "select count(*) from pg_locks join pg_stat_activity using (pid) \
         where datname = current_database() and wait_event = 'PgSleep' and locktype <> 'virtualxid'";
    assert_eq!(stage.number(locks).await, 0);
    stage.enqueue(messages("t", 1)).await;
    assert_eq!(task.await.expect("no panic"), Some(true));
}

#[tokio::test]
async fn it_does_not_queue_for_a_lock() {
    let stage = Stage::new().await;
    let mut ddl = stage.enqueue_open(messages("t", 1)).await;
    let lock = sqlx::query("lock table outbox.message").execute(&mut *ddl);
    lock.await.expect("lock");
    let ended = stage.store.long_poll(0, STEP).await;
    assert_eq!(ended.expect("long poll"), Some(true));
}

#[tokio::test]
async fn it_stays_out_of_the_log_of_slow_statements() {
    let stage = Stage::new().await;
    let name = stage.database.name();
    let alter = async |change: String| {
        let sql = format!("alter database \"{name}\" {change}");
        let altered = sqlx::query(AssertSqlSafe(sql)).execute(stage.pool());
        altered.await.expect("alter");
    };
    for setting in [
        "log_min_duration_statement",
        "log_min_duration_sample",
        "auto_explain.log_min_duration",
    ] {
        for (slow, expected) in [
            ("0", None),
            ("50ms", None),
            ("100ms", Some(false)),
            ("1min", Some(false)),
        ] {
            alter(format!("set {setting} = '{slow}'")).await;
            let store = connect(stage.database.url(), "outbox").await;
            let ended = store.long_poll(0, STEP).await;
            assert_eq!(ended.expect("long poll"), expected, "{setting} = {slow}");
        }
        alter(format!("reset {setting}")).await;
    }
}
