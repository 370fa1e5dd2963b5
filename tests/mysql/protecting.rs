//! The guard of unsent messages, and the view, where MySQL differs.

use outbox_core::{Admin, Finding, Severity};
use outbox_mysql::{MySqlStore, Role};
use outbox_tests::conformance::Fixture;
use outbox_tests::conformance::stage::{lead, lead_all, messages, read, settle_rows};
use outbox_tests::mysql::{Flavor, Session};

use crate::conformance::MySqlFixture;

on_each_server! {
    only_the_override_and_a_renumbering_delete_an_unsent_row,
    protect_tries_again_behind_an_open_transaction,
    truncate_is_reported_afterwards,
    reader_sees_the_guard_and_the_view,
}

const COUNT: &str = "select count(*) from outbox_message";

async fn protection(store: &MySqlStore) -> Finding {
    let mut findings = store.doctor().await.expect("doctor").into_iter();
    let found = findings.find(|found| found.check == "protection");
    found.expect("the check")
}

async fn only_the_override_and_a_renumbering_delete_an_unsent_row(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    drop(lead_all(&f, "d").await);
    f.store.set_protected(true).await.expect("protect");
    f.db.run(
        "insert into outbox_message (id, topic, created_at, payload) \
         values (repeat('a', 16), 't', utc_timestamp(6), ''); call outbox_renumber()",
    )
    .await;
    assert_eq!(f.db.number("select min(n) from outbox_message").await, 2);
    f.db.run("set @outbox_discard_unsent = 1; delete from outbox_message")
        .await;
    assert_eq!(f.db.number(COUNT).await, 0);
}

async fn protect_tries_again_behind_an_open_transaction(flavor: Flavor) {
    let is_waiting = |one: &Session| one.is_here && one.state.ends_with("metadata lock");
    let f = MySqlFixture::new(flavor).await;
    let mut tx = f.db.pool().begin().await.expect("begin");
    sqlx::query(COUNT).execute(&mut *tx).await.expect("read");
    let commit_after_one_attempt = async {
        for waiting in [1, 0] {
            while f.db.sessions(is_waiting).await != waiting {}
        }
        tx.commit().await.expect("commit");
        Ok(())
    };
    tokio::try_join!(f.store.set_protected(true), commit_after_one_attempt).expect("protect");
}

async fn truncate_is_reported_afterwards(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    let mut session = lead_all(&f, "d").await;
    f.store.set_protected(true).await.expect("protect");
    f.enqueue(messages("lost", 3)).await.expect("enqueue");
    read(&mut *session, 3).await;
    assert_eq!(protection(&f.store).await.severity, Severity::Ok);
    f.db.run("truncate outbox_message").await;
    assert_eq!(protection(&f.store).await.severity, Severity::Error);

    f.enqueue(messages("new", 1)).await.expect("enqueue");
    let mut session = lead(&f.store, "d", "second").await;
    let all = read(&mut *session, 1).await;
    settle_rows(&mut *session, &all, Vec::new()).await;
    assert_eq!(protection(&f.store).await.severity, Severity::Warning);
    f.store.adopt().await.expect("adopt");
    assert_eq!(protection(&f.store).await.severity, Severity::Ok);
}

async fn reader_sees_the_guard_and_the_view(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    drop(lead_all(&f, "d").await);
    f.enqueue(messages("t", 2)).await.expect("enqueue");
    f.store.create_roles().await.expect("roles");
    f.store.set_protected(true).await.expect("protect");
    let url = f.db.login(Role::Reader).await;
    let reader = MySqlStore::connect(&url).await.expect("connect");
    let text = protection(&reader).await.text;
    assert!(text.starts_with("the database rejects"), "{text}");
    let error = reader.set_protected(false).await.expect_err("denied");
    assert!(error.to_string().contains("`outbox migrate`"), "{error}");
    let pool = sqlx::MySqlPool::connect(&url).await.expect("connect");
    let waiting = "select count(*) from outbox_message_status where waiting";
    let waiting = sqlx::query_scalar::<_, i64>(waiting).fetch_one(&pool).await;
    assert_eq!(waiting.expect("the view"), 2);
}
