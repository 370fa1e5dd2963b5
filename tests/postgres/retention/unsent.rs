//! The guard of unsent messages, missing partitions, and the cost of idle maintenance.

use outbox_core::{Admin, Severity, Store};
use outbox_tests::conformance::stage::{
    keep_nothing, lead, maintain, messages, nothing_more, read, settle_rows,
};
use sqlx::{AssertSqlSafe, Executor};

use crate::failover::finding;
use crate::partitions::{WIDTH, read_and_settle};
use crate::stage::{Stage, connect};

/// Runs `sql` in a transaction that is rolled back. Returns whether the guard rejected it.
async fn is_rejected(stage: &Stage, sql: &str) -> bool {
    let mut tx = stage.pool().begin().await.expect("begin");
    let done = tx.execute(AssertSqlSafe(sql.to_owned())).await;
    tx.rollback().await.expect("roll back");
    let Err(error) = done else {
        return false;
    };
    let code = error.as_database_error().and_then(|error| error.code());
    assert_eq!(code.as_deref(), Some("23001"), "{sql}: {error}");
    true
}

#[tokio::test]
async fn guard_covers_every_partition_also_a_later_one() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    let operator = stage
        .database
        .login("outbox_operator")
        .await
        .expect("login");
    let operator = connect(&operator, "outbox").await;
    operator.set_protected(true).await.expect("protect");
    stage.skip_to(7 * WIDTH).await;
    maintain(&stage.store, &keep_nothing()).await;
    stage.skip_to(8 * WIDTH).await;
    stage.enqueue(messages("t", 3)).await;
    let cleanups = ["truncate", "delete from"]
        .map(|verb| ["message", "message_p8000001"].map(|table| format!("{verb} outbox.{table}")));
    for sql in cleanups.as_flattened() {
        assert!(is_rejected(&stage, sql).await, "{sql}");
        let forced = format!("set local outbox.discard_unsent = on; {sql}");
        assert!(!is_rejected(&stage, &forced).await, "{sql}");
    }
    read_and_settle(&mut *session, 3).await;
    for sql in cleanups.as_flattened() {
        assert!(!is_rejected(&stage, sql).await, "{sql}");
    }
    stage.store.migrate().await.expect("a superuser migrates");

    stage
        .run("alter table outbox.kept disable trigger all")
        .await;
    let found = finding(&operator, "protection").await;
    assert!(found.text.ends_with("disabled on outbox.kept"), "{found:?}");
    assert!(operator.set_protected(true).await.expect("protect"));
    assert_eq!(
        finding(&operator, "protection").await.severity,
        Severity::Ok
    );
}

#[tokio::test]
async fn guard_covers_a_late_commit_below_the_cursor() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    stage.store.set_protected(true).await.expect("protect");
    let late = stage.enqueue_open(messages("late", 1)).await;
    stage.enqueue(messages("sent", 1)).await;
    let all = read(&mut *session, 1).await;
    settle_rows(&mut *session, &all, Vec::new()).await;
    late.commit().await.expect("commit");
    assert!(is_rejected(&stage, "delete from outbox.message where topic = 'late'").await);
    assert!(!is_rejected(&stage, "delete from outbox.message where topic = 'sent'").await);
    let waiting = "select max(seq) from outbox.message_status where waiting";
    assert_eq!(stage.number(waiting).await, 1);
}

#[tokio::test]
async fn recovery_moves_skipped_messages_under_the_guard() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    stage.store.set_protected(true).await.expect("protect");
    stage.enqueue(messages("old", 2)).await;
    read_and_settle(&mut *session, 2).await;
    stage.run("truncate outbox.message restart identity").await;
    stage.enqueue(messages("new", 4)).await;
    stage.store.adopt().await.expect("adopt");
    read(&mut *lead(&stage.store, "d", "second").await, 4).await;
    let lifted = "select outbox.maintain_sweep('1 day'); delete from outbox.message";
    assert!(is_rejected(&stage, lifted).await, "the guard is restored");
}

#[tokio::test]
async fn superuser_rejects_a_guard_with_a_condition() {
    let stage = Stage::new().await;
    stage
        .run(
            "create trigger keep_unsent_delete after delete on outbox.message
                 when (random() < 1) execute function outbox.keep_unsent()",
        )
        .await;
    let error = stage.store.status().await.expect_err("foreign").to_string();
    assert!(error.contains("is not part of the outbox"), "{error}");
    stage.store.migrate().await.expect_err("foreign");
}

#[tokio::test]
async fn partition_that_goes_unread_is_reported_until_the_store_is_adopted() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    let reader = stage.database.login("outbox_reader").await.expect("login");
    let reader = connect(&reader, "outbox").await;
    let found = async || finding(&reader, "partitions_missing").await;
    stage.enqueue(messages("t", 3)).await;
    stage
        .run("alter table outbox.message detach partition outbox.message_p1")
        .await;
    let error = found().await;
    assert_eq!(error.severity, Severity::Error);
    assert!(
        error.text.ends_with("message_p1 (seqs 1 to 3)"),
        "{error:?}"
    );

    stage.skip_to(WIDTH).await;
    stage.enqueue(messages("t", 1)).await;
    read_and_settle(&mut *session, 1).await;
    maintain(&stage.store, &keep_nothing()).await;
    let restore = error.cure.split('`').nth(1).expect("SQL");
    let restore = restore.replace("THE_TABLE", "outbox.message_p1");
    let restored = stage.pool().execute(AssertSqlSafe(restore)).await;
    assert_eq!(restored.expect("the hint").rows_affected(), 3);
    assert_eq!(found().await.severity, Severity::Error, "the cursor passed");
    stage.store.adopt().await.expect("adopt");
    assert_eq!(found().await.severity, Severity::Ok);
}

#[tokio::test]
async fn partition_that_was_read_or_is_still_unused_may_be_dropped() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    stage.enqueue(messages("t", 1)).await;
    stage.skip_to(WIDTH).await;
    stage.enqueue(messages("t", 1)).await;
    read_and_settle(&mut *session, 2).await;
    nothing_more(&mut *session).await;
    stage.store.maintain(&keep_nothing()).await.expect("round");
    stage
        .run("drop table outbox.message_p1, outbox.message_p2000001")
        .await;
    for last_seq in [WIDTH + 1, 2 * WIDTH + 5] {
        stage.skip_to(last_seq).await;
        let found = finding(&stage.store, "partitions_missing").await;
        assert_eq!(found.severity, Severity::Ok, "{found:?}");
        stage.store.maintain(&keep_nothing()).await.expect("round");
    }
}

#[tokio::test]
async fn partition_with_too_many_followers_stays_and_later_ones_go() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    for end in [WIDTH, 2 * WIDTH] {
        stage.run("select outbox.enqueue('t', '1', 'k')").await;
        read_and_settle(&mut *session, 1).await;
        stage.skip_to(end).await;
    }
    let estimate = "select outbox.follower_bytes('outbox.message_p1')";
    assert_eq!(stage.number(estimate).await, 0);
    stage
        .run("insert into outbox.parked_key values ('d', 't', 'k', 1)")
        .await;
    let size = "select pg_total_relation_size('outbox.message_p1')";
    assert_eq!(stage.number(estimate).await, stage.number(size).await);
    stage
        .run(
            "create or replace function outbox.follower_bytes(partition regclass) returns bigint
             return (partition::text = 'outbox.message_p1')::int * 1e9",
        )
        .await;
    maintain(&stage.store, &keep_nothing()).await;
    assert_eq!(
        stage
            .number("select sum(seq)::int8 from outbox.message")
            .await,
        1
    );
    assert_eq!(stage.number("select seq from outbox.kept").await, WIDTH + 1);
}

/// Adds the rows `$1` to `$2` to every table with history. None can be deleted.
const HISTORY: &str = "
    with n as (select generate_series($1, $2)::int8 as i),
    kept as (insert into outbox.kept select '1', i, gen_random_uuid(), 't', null, '', null, null, now() from n),
    dead as (insert into outbox.delivery (destination, seq, topic, state) select 'd', i, 't', 'dead' from n),
    attempts as (insert into outbox.attempt select 'd', i, 0, 1, now(), 'no' from n),
    late as (insert into outbox.sent_late select 'd', now(), array[i] from n),
    history as (insert into outbox.progress_history select 'd', i, i, now(), null, '{}' from n),
    audit as (insert into outbox.audit (action, subject) select 'pause', 'd' from n)
    insert into outbox.inbox select 'c', gen_random_uuid() from n";

async fn buffers(stage: &Stage, call: &str) -> u64 {
    let mut connection = stage.pool().acquire().await.expect("connect");
    let explain = format!("explain (analyze, buffers, format json) select outbox.{call}");
    let mut plan = serde_json::Value::Null;
    // The first call reads the catalogs.
    for _ in 0..2 {
        let query = sqlx::query_scalar(AssertSqlSafe(explain.clone()));
        plan = query.fetch_one(&mut *connection).await.expect("explain");
    }
    let blocks = |kind: &str| plan[0]["Plan"][kind].as_u64().expect("a count");
    blocks("Shared Hit Blocks") + blocks("Shared Read Blocks")
}

#[tokio::test]
async fn idle_sweep_and_prune_read_no_more_of_a_longer_history() {
    let stage = Stage::new().await;
    drop(stage.lead_all("d").await);
    stage.skip_to(WIDTH).await;
    let mut read = Vec::new();
    for (from, to) in [(1, 2_500), (2_501, 25_000)] {
        let history = HISTORY.replace("$1", &from.to_string());
        let history = AssertSqlSafe(history.replace("$2", &to.to_string()));
        stage.pool().execute(history).await.expect("fill");
        let sweep = buffers(&stage, "maintain_sweep('7 days')").await;
        read.push([sweep, buffers(&stage, "prune_inbox('c', '7 days')").await]);
    }
    for (small, large) in read[0].into_iter().zip(read[1]) {
        assert!(large <= small * 3 / 2 + 5, "{read:?}");
    }
    assert_eq!(
        stage.number("select count(*) from outbox.kept").await,
        25_000
    );
}

#[tokio::test]
async fn inbox_without_its_index_is_pruned_and_the_hint_builds_it() {
    let stage = Stage::new().await;
    stage
        .run(
            "drop index outbox.inbox_accepted_idx;
             insert into outbox.inbox values ('c', gen_random_uuid(), now() - interval '2 days')",
        )
        .await;
    let pruned = stage
        .number("select outbox.prune_inbox('c', '1 day')")
        .await;
    assert_eq!(pruned, 1);
    let text = finding(&stage.store, "inbox_index").await.text;
    let create = AssertSqlSafe(text.split('`').nth(1).expect("SQL").to_owned());
    stage.pool().execute(create).await.expect("the hint");
    let text = finding(&stage.store, "inbox_index").await.text;
    assert_eq!(text, "the inbox is indexed for pruning");
}
