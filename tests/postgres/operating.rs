//! Operators' changes with only the operator's privileges, and the doctor's findings that lead to
//! them.

use std::time::Duration;

use outbox_core::{Admin, Finding, Operate, Session, Severity, Store, StoreError};
use outbox_postgres::{PostgresStore, STATEMENTS};
use outbox_tests::conformance::stage::{claim, destination, lead, messages, read, through};
use serde_json::Value;
use sqlx::AssertSqlSafe;

use crate::leases::wait_until_blocked;
use crate::stage::{Stage, connect};

async fn login(stage: &Stage, role: &str) -> PostgresStore {
    let url = stage.database.login(role).await.expect("create a login");
    connect(&url, "outbox").await
}

#[tokio::test]
async fn an_operator_runs_destinations_and_unrouted_messages_and_a_relay_or_reader_does_not() {
    let stage = Stage::new().await;
    let declared = [destination("d", &["t"]), destination("old", &["*"])];
    stage.store.declare(&declared[..1]).await.expect("declare");
    let mut session = lead(&stage.store, "d", "first").await;
    stage.enqueue(messages("u", 2)).await;
    stage.enqueue(messages("t", 1)).await;
    let all = read(&mut *session, 1).await;
    session.settle(&through(all[0].seq)).await.expect("settle");
    stage.store.declare(&declared).await.expect("declare");

    for role in ["outbox_relay", "outbox_reader", "outbox_writer"] {
        let other = login(&stage, role).await;
        for refused in [
            other.pause("d", true).await,
            other.remove("old").await,
            other.rename("old", "new").await,
            other.forget_unrouted("u").await.map(drop),
            other.cancel_resends("d").await.map(drop),
        ] {
            let refused = refused.expect_err(role).to_string();
            assert!(refused.contains("permission denied"), "{role}: {refused}");
        }
    }
    let operator = login(&stage, "outbox_operator").await;
    operator.pause("d", true).await.expect("pause");
    operator.pause("d", false).await.expect("resume");
    operator.rename("old", "new").await.expect("rename");
    let to = ["new".to_owned()];
    operator.resend_unrouted("u", &to).await.expect("resend");
    assert_eq!(operator.removal("new").await.expect("removal").pending, 3);
    operator.cancel_resends("new").await.expect("cancel");
    operator.remove("new").await.expect("remove");
    assert_eq!(operator.destinations().await.expect("list").len(), 1);
}

fn of(findings: Vec<Finding>) -> Finding {
    let mut findings = findings.into_iter();
    findings
        .find(|f| f.check == "destinations")
        .expect("it was looked at")
}

#[tokio::test]
async fn doctor_names_an_unserved_destination_and_its_hint_works() {
    let stage = Stage::new().await;
    let both = [destination("d", &["*"]), destination("left", &["*"])];
    stage.store.declare(&both).await.expect("declare");
    let lease = claim(&stage.store, "left", "dead").await;
    claim(&stage.store, "d", "alive").await;
    let healthy = of(stage.store.doctor().await.expect("doctor"));
    assert_eq!(healthy.severity, Severity::Ok, "{healthy:?}");

    // Its relay was killed three hours ago, and no other relay has it configured.
    stage
        .run(
            "update outbox.relay set beat_at = now() - interval '3 hours' where instance = 'dead';
             update outbox.lease set changed_at = now() - interval '9 hours'",
        )
        .await;
    let found = of(stage.store.doctor().await.expect("doctor"));
    assert_eq!(found.severity, Severity::Warning);
    assert!(found.text.contains("\"left\" for 3.0 h"), "{found:?}");
    assert!(
        found.cure.contains("outbox destination remove left"),
        "{found:?}"
    );
    stage.store.remove("left").await.expect("the cure works");
    let cured = of(stage.store.doctor().await.expect("doctor"));
    assert_eq!(cured.severity, Severity::Ok, "{cured:?}");
    let gone = stage.store.open(&lease).await.map(drop);
    assert!(matches!(gone, Err(StoreError::NotFound { .. })), "{gone:?}");

    stage.store.pause("d", true).await.expect("pause");
    stage
        .run(
            "update outbox.lease set owner = null;
             update outbox.lease set changed_at = now() - interval '25 hours'",
        )
        .await;
    let found = of(stage.store.doctor().await.expect("doctor"));
    assert!(found.text.contains("paused for 25.0 h"), "{found:?}");
}

/// Blocks `decide` on what `lock` holds, and meanwhile delivers messages to "d". Returns the result
/// of `decide`.
async fn delivers_during<T: Send + 'static>(
    stage: &Stage,
    session: &mut dyn Session,
    lock: &'static str,
    decide: impl Future<Output = Result<T, StoreError>> + Send + 'static,
) -> T {
    stage.enqueue(messages("t", 1)).await;
    let all = read(session, 1).await;
    let mut holder = stage.pool().begin().await.expect("begin");
    let locked = sqlx::query(lock).execute(&mut *holder).await;
    locked.expect("locked");
    let deciding = tokio::spawn(decide);
    wait_until_blocked(stage).await;
    let settled = through(all[0].seq);
    let settled = tokio::time::timeout(Duration::from_secs(30), session.settle(&settled)).await;
    settled.expect("nobody waits for it").expect("settle");
    holder.rollback().await.expect("rolled back");
    deciding.await.expect("no panic").expect("decided")
}

/// Either may have to update or delete millions of rows.
#[tokio::test]
async fn other_destinations_are_delivered_while_one_is_renamed_or_removed() {
    let stage = Stage::new().await;
    let declared = ["d", "old"].map(|name| destination(name, &["t"]));
    stage.store.declare(&declared).await.expect("declare");
    stage
        .run("insert into outbox.delivery (destination, seq, topic, state) values ('old', 1, 't', 'dead')")
        .await;
    let row = "select from outbox.delivery for update";
    let mut session = lead(&stage.store, "d", "first").await;
    let store = connect(stage.database.url(), "outbox").await;
    let rename = async move { store.rename("old", "new").await };
    delivers_during(&stage, &mut *session, row, rename).await;
    let mut session = lead(&stage.store, "d", "first").await;
    let store = connect(stage.database.url(), "outbox").await;
    let remove = async move { store.remove("new").await };
    delivers_during(&stage, &mut *session, row, remove).await;
    let left = "select count(*) from outbox.delivery";
    assert_eq!(stage.number(left).await, 0);
}

#[tokio::test]
async fn starting_relay_waits_only_for_a_rename_of_its_own_destination() {
    let stage = Stage::new().await;
    let declared = ["d", "old"].map(|name| destination(name, &["t"]));
    stage.store.declare(&declared).await.expect("declare");
    stage
        .run("insert into outbox.delivery (destination, seq, topic, state) values ('old', 1, 't', 'dead')")
        .await;
    let mut holder = stage.pool().begin().await.expect("begin");
    let locked = sqlx::query("select from outbox.delivery for update")
        .execute(&mut *holder)
        .await;
    locked.expect("locked");
    let store = connect(stage.database.url(), "outbox").await;
    let renaming = tokio::spawn(async move { store.rename("old", "new").await });
    wait_until_blocked(&stage).await;
    let other = tokio::time::timeout(Duration::from_secs(30), stage.store.declare(&declared[..1]));
    other.await.expect("at once").expect("declared");
    let (store, own) = (
        connect(stage.database.url(), "outbox").await,
        declared[1].clone(),
    );
    let declaring = tokio::spawn(async move { store.declare(&[own]).await });
    holder.rollback().await.expect("rolled back");
    renaming.await.expect("no panic").expect("renamed");
    let refused = declaring.await.expect("no panic").expect_err("renamed");
    assert!(refused.to_string().contains("new"), "{refused}");
}

/// The search can be slow, because the topics of messages have no index.
#[tokio::test]
async fn destinations_are_delivered_while_the_log_is_searched_for_unrouted_messages() {
    let (stage, mut session) = unrouted().await;
    let routes = "lock table outbox.route in access exclusive mode";
    let store = connect(stage.database.url(), "outbox").await;
    let resend = async move { store.resend_unrouted("u", &["d".to_owned()]).await };
    let found = delivers_during(&stage, &mut *session, routes, resend).await;
    assert_eq!(found, 1);
}

/// Its transaction was open when the message table was searched.
#[tokio::test]
async fn an_unrouted_message_is_found_that_is_passed_while_the_log_is_searched() {
    let (stage, mut session) = unrouted().await;
    let late = stage.enqueue_open(messages("u", 1)).await;
    stage.enqueue(messages("t", 1)).await;
    let all = read(&mut *session, 1).await;
    session.settle(&through(all[0].seq)).await.expect("settle");
    // Leases are locked in name order, so a call that waits for this one has finished its search
    // and holds none yet.
    let first = "select from outbox.lease where destination = 'a' for update";
    let store = connect(stage.database.url(), "outbox").await;
    let resend = async move { store.resend_unrouted("u", &["d".to_owned()]).await };
    let mut holder = stage.pool().begin().await.expect("begin");
    sqlx::query(first)
        .execute(&mut *holder)
        .await
        .expect("locked");
    let deciding = tokio::spawn(resend);
    wait_until_blocked(&stage).await;
    late.commit().await.expect("commit");
    stage.enqueue(messages("t", 1)).await;
    let all = read(&mut *session, 1).await;
    session.settle(&through(all[0].seq)).await.expect("settle");
    holder.rollback().await.expect("rolled back");
    let found = deciding.await.expect("no panic").expect("decided");
    assert_eq!(found, 2);
}

#[tokio::test]
async fn an_unrouted_message_is_found_that_commits_late_and_comes_before_all_others() {
    let stage = Stage::new().await;
    let declared = ["a", "d"].map(|name| destination(name, &["t"]));
    stage.store.declare(&declared).await.expect("declare");
    let mut session = lead(&stage.store, "d", "first").await;
    let late = stage.enqueue_open(messages("u", 1)).await;
    stage
        .enqueue([messages("u", 1), messages("t", 1)].concat())
        .await;
    let all = read(&mut *session, 1).await;
    session.settle(&through(all[0].seq)).await.expect("settle");
    let store = connect(stage.database.url(), "outbox").await;
    let resend = async move { store.resend_unrouted("u", &["d".to_owned()]).await };
    let mut holder = stage.pool().begin().await.expect("begin");
    sqlx::query("select from outbox.lease where destination = 'a' for update")
        .execute(&mut *holder)
        .await
        .expect("locked");
    let deciding = tokio::spawn(resend);
    wait_until_blocked(&stage).await;
    late.commit().await.expect("commit");
    stage.enqueue(messages("t", 1)).await;
    let all = read(&mut *session, 1).await;
    session.settle(&through(all[0].seq)).await.expect("settle");
    holder.rollback().await.expect("rolled back");
    let found = deciding.await.expect("no panic").expect("decided");
    assert_eq!(found, 2);
}

/// The first destination counts unrouted messages, and may lag behind one that has already passed
/// the late message.
#[tokio::test]
async fn an_unrouted_message_is_found_that_is_counted_late() {
    let stage = Stage::new().await;
    let declared = ["slow", "fast", "a"].map(|name| destination(name, &["t"]));
    stage.store.declare(&declared).await.expect("declare");
    let mut slow = lead(&stage.store, "slow", "first").await;
    let mut fast = lead(&stage.store, "fast", "first").await;
    let late = stage.enqueue_open(messages("u", 1)).await;
    stage
        .enqueue([messages("u", 1), messages("t", 1)].concat())
        .await;
    for session in [&mut slow, &mut fast] {
        read_and_settle_some(&mut **session).await;
    }
    late.commit().await.expect("commit");
    stage.enqueue(messages("t", 1)).await;
    read_and_settle_some(&mut *fast).await;
    let store = connect(stage.database.url(), "outbox").await;
    let resend = async move { store.resend_unrouted("u", &["slow".to_owned()]).await };
    let mut holder = stage.pool().begin().await.expect("begin");
    sqlx::query("select from outbox.lease where destination = 'a' for update")
        .execute(&mut *holder)
        .await
        .expect("locked");
    let deciding = tokio::spawn(resend);
    wait_until_blocked(&stage).await;
    read_and_settle_some(&mut *slow).await;
    holder.rollback().await.expect("rolled back");
    let found = deciding.await.expect("no panic").expect("decided");
    assert_eq!(found, 2);
}

async fn read_and_settle_some(session: &mut dyn Session) {
    let all = read(session, 1).await;
    let last = all.last().expect("a message");
    session.settle(&through(last.seq)).await.expect("settle");
}

/// A store with a message that no route covers, and its destination "d", which has passed that.
async fn unrouted() -> (Stage, Box<dyn Session>) {
    let stage = Stage::new().await;
    let declared = ["a", "d"].map(|name| destination(name, &["t"]));
    stage.store.declare(&declared).await.expect("declare");
    let mut session = lead(&stage.store, "d", "first").await;
    let batch = [messages("u", 1), messages("t", 1)].concat();
    stage.enqueue(batch).await;
    let all = read(&mut *session, 1).await;
    session.settle(&through(all[0].seq)).await.expect("settle");
    (stage, session)
}

/// Listing all of them takes thousands of pages.
#[tokio::test]
async fn the_last_page_of_dead_messages_costs_no_more_than_the_first() {
    let stage = Stage::new().await;
    stage
        .run(
            "insert into outbox.delivery (destination, seq, topic, state)
             select d, n, 't', 'dead' from unnest('{d,e}'::text[]) d, generate_series(1, 100000) n;
             analyze outbox.delivery",
        )
        .await;
    let mut statements = STATEMENTS.iter();
    let (_, text) = statements
        .find(|(name, _)| *name == "admin_exceptions")
        .expect("it is one of them");
    let text = outbox_migrations::in_schema(text, "outbox");
    let explain = format!("explain (analyze, buffers, format json) {text}");
    let blocks = async |after: i64| {
        let page = sqlx::query_scalar(AssertSqlSafe(explain.clone()));
        let page = page.bind("d").bind("dead").bind(after).bind("d");
        let plan: Value = page
            .bind(100_i64)
            .fetch_one(stage.pool())
            .await
            .expect("a plan");
        let count = |of: &str| plan[0]["Plan"][of].as_u64().expect("a number");
        count("Shared Hit Blocks") + count("Shared Read Blocks")
    };
    let (first, last) = (blocks(0).await, blocks(99_000).await);
    assert!(last <= 2 * first, "{first} blocks, and then {last}");
}
