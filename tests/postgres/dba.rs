//! What a DBA can do to the tables on PostgreSQL alone.

use chrono::Utc;
use outbox_core::{Admin, DeliveryState, PageLimit, Session, Severity, Start, Store};
use outbox_tests::conformance::stage::{
    claim, destination, keep_nothing, lead, maintain, messages, nothing_more, read, row,
    settle_rows,
};

use crate::catalogue::catalogue;
use crate::failover::finding;
use crate::stage::{Stage, connect};

/// Leads `d`, and delivers three messages.
async fn delivering(stage: &Stage) -> Box<dyn Session> {
    let mut session = stage.lead_all("d").await;
    stage.enqueue(messages("old", 3)).await;
    let all = read(&mut *session, 3).await;
    settle_rows(&mut *session, &all, Vec::new()).await;
    session
}

async fn assert_stopped(stage: &Stage, words: &str) {
    let lease = claim(&stage.store, "d", "second").await;
    let opened = stage.store.open(&lease).await.map(drop);
    let error = opened.expect_err("stopped").to_string();
    assert!(error.contains(words), "{error}");
}

/// The definitions that `relink` repeats.
async fn views(stage: &Stage) -> Vec<String> {
    let mut things = catalogue(&stage.database, "outbox").await;
    things.retain(|thing| thing.starts_with("CREATE RULE") || thing.starts_with("relation v "));
    things
}

#[tokio::test]
async fn rebuilt_message_table_stops_delivery_and_adopt_loses_nothing() {
    for rebuild in [
        "create table outbox.copy (like outbox.message including all);
         insert into outbox.copy overriding system value select * from outbox.message where seq = 3",
        "create table outbox.copy as select * from outbox.message",
    ] {
        let stage = Stage::new().await;
        let mut session = delivering(&stage).await;
        let definitions = views(&stage).await;
        assert!(!session.poll().await.expect("poll"));
        stage.run(rebuild).await;
        stage
            .run(
                "alter table outbox.copy owner to outbox_owner;
                 alter table outbox.message rename to former;
                 alter table outbox.copy rename to message",
            )
            .await;
        // The function writes to the new table, and the library's rule to the former one.
        stage.run("select outbox.enqueue('function', '1')").await;
        stage.enqueue(messages("rule", 1)).await;
        session.poll().await.expect_err("the session ends");
        assert_stopped(&stage, "`outbox adopt`").await;
        let found = finding(&stage.store, "structure").await;
        assert_eq!(found.severity, Severity::Error);

        stage.store.adopt().await.expect("adopt");
        assert_eq!(views(&stage).await, definitions);
        stage.enqueue(messages("later", 1)).await;
        let relay = stage.database.login("outbox_relay").await.expect("login");
        let mut session = lead(&connect(&relay, "outbox").await, "d", "third").await;
        let all = read(&mut *session, 3).await;
        let mut topics: Vec<_> = all.iter().map(|m| &*m.topic).collect();
        topics.sort_unstable();
        assert_eq!(topics, ["function", "later", "rule"], "{rebuild}");
    }
}

#[tokio::test]
async fn sequence_that_gets_a_cache_stops_a_running_destination() {
    let stage = Stage::new().await;
    let mut session = delivering(&stage).await;
    stage
        .run("alter sequence outbox.message_seq cache 10")
        .await;
    stage.enqueue(messages("new", 2)).await;
    session.poll().await.expect_err("the session ends");
    assert_stopped(&stage, "cache 10").await;
    stage.run("alter sequence outbox.message_seq cache 1").await;
    read(&mut *lead(&stage.store, "d", "third").await, 2).await;
}

#[tokio::test]
async fn rewritten_tables_need_no_operator() {
    let stage = Stage::new().await;
    let mut session = delivering(&stage).await;
    for sql in [
        "vacuum full outbox.message, outbox.progress_0, outbox.session",
        "cluster outbox.message using message_pkey",
        "reindex table outbox.message",
    ] {
        stage.run(sql).await;
        stage.enqueue(messages("new", 1)).await;
        let all = read(&mut *session, 1).await;
        settle_rows(&mut *session, &all, Vec::new()).await;
    }
}

#[tokio::test]
async fn foreign_rules_triggers_and_unlogged_tables_have_a_hint_that_works() {
    let stage = Stage::new().await;
    let reader = stage.database.login("outbox_reader").await.expect("login");
    let reader = connect(&reader, "outbox").await;
    stage
        .run("create function public.f() returns trigger language plpgsql as 'begin return null; end'")
        .await;
    for (sql, severity) in [
        (
            "alter table outbox.message_p1 set unlogged",
            Severity::Error,
        ),
        (
            "create rule r as on insert to outbox.message do instead nothing",
            Severity::Error,
        ),
        (
            "create trigger t before insert on outbox.message for each row execute function f()",
            Severity::Error,
        ),
        (
            "create trigger t after insert on outbox.message execute function f()",
            Severity::Warning,
        ),
    ] {
        stage.run(sql).await;
        let found = finding(&reader, "structure").await;
        assert_eq!(found.severity, severity, "{sql}");
        let undo = found.cure.split('`').nth(1).expect("SQL").to_owned();
        let undone = sqlx::raw_sql(sqlx::AssertSqlSafe(undo)).execute(stage.pool());
        undone.await.expect("the hint");
        assert_eq!(finding(&reader, "structure").await.severity, Severity::Ok);
    }
}

#[tokio::test]
async fn truncated_destination_is_reported_and_resumes_at_its_cursor() {
    let stage = Stage::new().await;
    drop(delivering(&stage).await);
    stage
        .run("truncate outbox.destination, outbox.turn, outbox.rotation, outbox.keeping cascade; truncate outbox.message restart identity")
        .await;
    stage.enqueue(messages("new", 2)).await;
    let found = finding(&stage.store, "records").await;
    assert!(found.text.contains("\"d\" was deleted"), "{found:?}");
    let mut declared = destination("d", &["*"]);
    declared.start = Start::End;
    stage.store.declare(&[declared]).await.expect("declare");
    let lease = claim(&stage.store, "d", "second").await;
    assert_eq!(lease.epoch, 2, "brokers know epoch 1");
    let found = finding(&stage.store, "records").await;
    assert!(found.text.contains("rotation"), "{found:?}");
    stage.store.adopt().await.expect("adopt");
    maintain(&stage.store, &keep_nothing()).await;
    read(&mut *lead(&stage.store, "d", "third").await, 2).await;
}

#[tokio::test]
async fn no_repair_deletes_the_record_of_a_kept_message() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    stage.enqueue(messages("t", 3)).await;
    let all = read(&mut *session, 3).await;
    settle_rows(&mut *session, &all, vec![row(&all[0], DeliveryState::Dead)]).await;
    stage
        .run("insert into outbox.kept select * from outbox.message where seq = 1; truncate outbox.message restart identity")
        .await;
    nothing_more(&mut *lead(&stage.store, "d", "second").await).await;
    assert_eq!(
        finding(&stage.store, "records").await.severity,
        Severity::Ok
    );
    stage.store.adopt().await.expect("adopt");
    assert_eq!(
        stage.number("select count(*) from outbox.delivery").await,
        1
    );
}

/// A restore of the table sets the time back. The relay stops asking after an empty result.
#[tokio::test]
async fn retry_that_is_moved_to_an_earlier_time_is_found() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    stage.enqueue(messages("t", 1)).await;
    let all = read(&mut *session, 1).await;
    let retry = vec![row(&all[0], DeliveryState::Retrying)];
    settle_rows(&mut *session, &all, retry).await;
    for _ in 0..2 {
        let due = session.due(Utc::now(), PageLimit::default()).await;
        assert_eq!(due.expect("due").messages.len(), 1);
        let earlier = "update outbox.delivery set next_attempt = next_attempt - interval '1 hour'";
        stage.run(earlier).await;
    }
}
