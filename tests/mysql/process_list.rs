//! What other sessions run never hides them from the store.

use outbox_core::Admin;
use outbox_tests::condition::until;
use outbox_tests::mysql::{Flavor, TestDb};
use sqlx::Executor;

use crate::TIMEOUT;

on_each_server! {
    statement_with_an_emoji_hides_no_lock,
}

async fn statement_with_an_emoji_hides_no_lock(flavor: Flavor) {
    let db = TestDb::new(flavor).await;
    let store = db.migrated().await;
    db.run("create table orders (n int)").await;
    let mut holder = db.pool().acquire().await.expect("connect");
    let lock = holder.execute("lock table orders write").await;
    lock.expect("lock");
    let examine = async {
        let is_blocked = async || Ok(!store.blockers().await.is_empty());
        let found = until("the lock is found", TIMEOUT, is_blocked).await;
        let called = db.pool().execute("call outbox_replication()").await;
        let findings = store.doctor().await;
        holder.execute("unlock tables").await.expect("unlock");
        found.expect("in time");
        called.expect("count the replicas");
        findings.expect("doctor");
    };
    tokio::join!(db.run("select '😀' from orders"), examine);
}
