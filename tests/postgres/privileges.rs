//! No role with few privileges can stop or subvert the outbox.

use std::time::Duration;

use outbox_core::{Admin, Maintenance, PageLimit, Settlement, Start, Store};
use outbox_postgres::STATEMENTS;
use outbox_tests::conformance::stage::{
    claim, destination, keep_nothing, lead, messages, read, through,
};
use sqlx::{AssertSqlSafe, Connection, PgConnection};

use crate::stage::{Stage, connect};

/// Returns the server's error for `sql`, or `ok`.
async fn response(connection: &mut PgConnection, sql: &str) -> String {
    let done = sqlx::raw_sql(AssertSqlSafe(sql.to_owned()));
    match done.execute(connection).await {
        Ok(_) => "ok".to_owned(),
        Err(error) => error.to_string(),
    }
}

async fn login(stage: &Stage, groups: &str) -> PgConnection {
    let url = stage.database.login(groups).await.expect("a login");
    PgConnection::connect(&url).await.expect("connect")
}

/// Ten messages, of which five are read and settled.
async fn half_way(stage: &Stage) {
    let mut session = stage.lead_all("d").await;
    stage.enqueue(messages("t", 10)).await;
    read(&mut *session, 10).await;
    session.settle(&through(5)).await.expect("settle");
}

const CURSOR: &str = "select cursor from outbox.progress";

#[tokio::test]
async fn an_operator_moves_no_cursor_and_signs_with_its_own_name() {
    let stage = Stage::new().await;
    half_way(&stage).await;
    let mut operator = login(&stage, "outbox_operator").await;
    for sql in [
        "insert into outbox.progress_0 (destination, incarnation, epoch, cursor, high_water) values ('d', '', 9, 9, 9)",
        "select outbox.begin_progress('d', '', 9)",
        "update outbox.route set to_seq = 1",
        "update outbox.lease set owner = 'me'",
        "insert into outbox.request (destination, action, seqs, created_by) values ('d', 'discard', '{7}', 'boss')",
        "insert into outbox.request (destination, action, seqs, applied_at) values ('d', 'resend', '{7}', now())",
        "select outbox.rename_destination('d', 'd')",
        "insert into outbox.route (destination, pattern, like_pattern, from_seq) values ('d', 'a', '\\', 1)",
    ] {
        assert_ne!(response(&mut operator, sql).await, "ok", "{sql}");
    }
    assert_eq!(stage.number(CURSOR).await, 5);
    let sql = "select outbox.leave_request('d', 'resend', '{7}', null)";
    assert_eq!(response(&mut operator, sql).await, "ok");
    let own: (bool,) = sqlx::query_as("select created_by = session_user from outbox.request")
        .fetch_one(&mut operator)
        .await
        .expect("read");
    assert!(own.0, "the request names who made it");
}

/// The caller of the adoption states whether it is the same cluster, and may be wrong.
#[tokio::test]
async fn an_adoption_skips_no_message_that_is_yet_to_be_committed() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    let open = stage.enqueue_open(messages("t", 1)).await;
    stage.enqueue(messages("t", 2)).await;
    read(&mut *session, 2).await;
    session.settle(&through(3)).await.expect("settle");
    let mut operator = login(&stage, "outbox_operator").await;
    let adopt =
        "select outbox.adopt_progress('d', (select incarnation from outbox.progress), false)";
    assert_eq!(response(&mut operator, adopt).await, "ok");
    drop(session);
    let mut session = lead(&stage.store, "d", "second").await;
    open.commit().await.expect("commit");
    assert_eq!(read(&mut *session, 1).await[0].seq, 1);
}

/// A destination cannot start beyond the last seq, because the messages before its start would
/// never be sent.
#[tokio::test]
async fn a_new_destination_begins_within_the_log() {
    let stage = Stage::new().await;
    stage.enqueue(messages("t", 3)).await;
    let mut operator = login(&stage, "outbox_operator").await;
    let config = serde_json::to_string(&destination("new", &["*"])).expect("JSON");
    let sql = format!("select outbox.add_destination('new', '{config}', false)");
    assert_eq!(response(&mut operator, &sql).await, "ok");
    for beyond in [-1, 4] {
        let sql = format!("select outbox.begin_progress('new', '', {beyond})");
        let refused = response(&mut operator, &sql).await;
        assert!(refused.contains("the log ends at 3"), "{refused}");
    }
    let sql = "select outbox.begin_progress('new', '', 3)";
    assert_eq!(response(&mut operator, sql).await, "ok");
}

/// A configuration that no relay can parse would stop the destination.
#[tokio::test]
async fn an_operator_writes_no_destination_that_a_relay_cannot_read() {
    let stage = Stage::new().await;
    let mut declared = destination("d", &["orders.*", "a_b-c"]);
    declared.start = Start::At(chrono::Utc::now());
    declared.retry.max_attempts = None;
    declared.retry.max_age = Some(Duration::from_millis(1_500));
    declared.retry.multiplier = 1e-7;
    stage
        .store
        .declare(&[declared])
        .await
        .expect("what the library writes");
    let mut operator = login(&stage, "outbox_operator").await;
    for config in [
        r#"'"x"'"#,
        "'{}'",
        "config - 'patterns'",
        r#"jsonb_set(config, '{patterns}', '["two words"]')"#,
        "jsonb_set(config, '{retry,max,secs}', '-1')",
        r#"jsonb_set(config, '{start,at}', '"now"')"#,
    ] {
        let refused = response(
            &mut operator,
            &format!(
                "select outbox.change_destination(name, {config}, false) from outbox.destination"
            ),
        )
        .await;
        assert!(
            refused.contains("destination_config_readable"),
            "{config}: {refused}"
        );
    }
    lead(&stage.store, "d", "first").await;
}

/// A settlement of nothing but a cursor.
fn settle(epoch: i64, owner: &str, cursor: i64, high_water: i64) -> String {
    format!(
        "select outbox.settle('d', {epoch}, (select route_version from outbox.lease), 'x', {cursor}, {high_water}, \
         null, '{{}}', 0, '{{}}', '{{}}', '{{}}', '{{}}', '{{}}', '{{}}', '{{}}', '{{}}', '{{}}', '{{}}', '{{}}', \
         '{{}}', '{{}}', '{{}}', '{{}}', '{{}}', '{{}}', '{{}}', '{owner}', null, null)"
    )
}

#[tokio::test]
async fn a_relay_moves_a_cursor_forward_within_the_log_and_only_under_its_lease() {
    let stage = Stage::new().await;
    half_way(&stage).await;
    let mut relay = login(&stage, "outbox_relay").await;
    // Every relay can read the lease's owner.
    assert_eq!(response(&mut relay, &settle(1, "first", 9, 10)).await, "ok");
    assert_eq!(stage.number(CURSOR).await, 5, "another login has the lease");
    let release = "select outbox.release('d', 'first', 1)";
    assert_eq!(response(&mut relay, release).await, "ok");
    let claim = "select outbox.claim('d', 'second', 'first', 1)";
    assert_eq!(response(&mut relay, claim).await, "ok");
    for sql in [
        "insert into outbox.progress_0 (destination, incarnation, epoch, cursor, high_water) values ('d', '', 9, 9, 9)",
        "update outbox.lease set epoch = 9223372036854775807",
        "delete from outbox.delivery",
        "delete from outbox.unrouted",
        "update outbox.request set applied_at = now()",
    ] {
        let refused = response(&mut relay, sql).await;
        assert!(refused.contains("permission denied"), "{sql}: {refused}");
    }
    for (cursor, high_water) in [(4, 10), (11, 11), (6, 11), (9, 8)] {
        let refused = response(&mut relay, &settle(2, "second", cursor, high_water)).await;
        assert!(
            refused.contains("stands at 5 and the log ends at 10"),
            "{refused}"
        );
    }
    for (epoch, owner) in [(1, "second"), (2, "first")] {
        assert_eq!(
            response(&mut relay, &settle(epoch, owner, 9, 10)).await,
            "ok"
        );
        assert_eq!(stage.number(CURSOR).await, 5, "the lease is another's");
    }
    assert_eq!(
        response(&mut relay, &settle(2, "second", 9, 10)).await,
        "ok"
    );
    assert_eq!(stage.number(CURSOR).await, 9);
}

#[tokio::test]
async fn only_an_operator_has_messages_removed_sooner() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    stage.enqueue(messages("t", 5)).await;
    stage.skip_to(1_000_000).await;
    stage.enqueue(messages("t", 1)).await;
    let all = read(&mut *session, 6).await;
    let mut settlement = through(all[5].seq);
    loop {
        session.settle(&settlement).await.expect("settle");
        let page = session.page(PageLimit::default()).await.expect("page");
        settlement = Settlement {
            through: settlement.through.max(page.through),
            ..Settlement::default()
        };
        if page.gaps_open == 0 {
            break;
        }
    }
    session.settle(&settlement).await.expect("settle");
    let url = stage.database.login("outbox_relay").await.expect("a login");
    let relay = connect(&url, "outbox").await;
    let round = relay.maintain(&keep_nothing()).await.expect("maintain");
    assert_eq!(round.partitions_emptied, 0, "{round:?}");
    let mut sql = PgConnection::connect(&url).await.expect("connect");
    for call in [
        "select outbox.maintain_empty('0')",
        "select outbox.maintain_sweep('0')",
    ] {
        assert_eq!(response(&mut sql, call).await, "ok", "{call}");
    }
    // Eight days when it is compared, and a year and a half in the future when it is subtracted.
    for call in ["maintain_advance", "maintain_empty", "maintain_sweep"] {
        let call = format!("select outbox.{call}('-1200 mons 36008 days')");
        let refused = response(&mut sql, &call).await;
        assert!(
            refused.contains("give an interval of at least 0"),
            "{call}: {refused}"
        );
    }
    assert_eq!(stage.number("select count(*) from outbox.message").await, 6);
    let refused = response(&mut sql, "update outbox.keeping set retention = '0'").await;
    assert!(refused.contains("permission denied"), "{refused}");

    let both = stage.database.login("outbox_relay, outbox_operator").await;
    let both = connect(&both.expect("a login"), "outbox").await;
    let week = Maintenance {
        retention: Duration::from_secs(7 * 86_400),
        removes: true,
    };
    // Outside the hours in which maintenance deletes.
    let not_now = Maintenance {
        removes: false,
        ..keep_nothing()
    };
    for (policy, emptied) in [(week, 0), (not_now, 0), (keep_nothing(), 1)] {
        let round = both.maintain(&policy).await.expect("maintain");
        assert_eq!(round.partitions_emptied, emptied, "{round:?}");
        let kept = "select extract(epoch from retention)::bigint from outbox.keeping";
        let retention = policy.retention.as_secs() as i64;
        assert_eq!(stage.number(kept).await, retention, "{policy:?}");
    }
}

/// Any role that can connect can hold any advisory lock indefinitely.
#[tokio::test]
async fn nothing_waits_for_a_lock_that_an_untrusted_role_can_hold() {
    let stage = Stage::new().await;
    let functions: Vec<String> = sqlx::query_scalar(
        "select p.oid::regprocedure::text from pg_proc p
          where p.pronamespace = 'outbox'::regnamespace and p.prosrc ~ 'advisory'",
    )
    .fetch_all(stage.pool())
    .await
    .expect("read");
    assert_eq!(functions, Vec::<String>::new());
    for (name, text) in STATEMENTS {
        assert!(!text.contains("pg_advisory"), "{name}");
    }

    // The locks that earlier releases took, and that of sqlx's migrator.
    let mut untrusted = login(&stage, "").await;
    let hold = "select pg_advisory_lock(hashtextextended(k, 0))
                  from unnest(array['outbox maintenance', 'outbox declare', 'outbox strict k', 'inbox:outbox']) k";
    assert_eq!(response(&mut untrusted, hold).await, "ok");
    stage
        .run("insert into outbox.topic values ('strict', true); select outbox.enqueue('strict', '1', key => 'k')")
        .await;
    stage.skip_to(3_000_000).await;
    let time_limit = Duration::from_secs(30);
    let work = async {
        stage.store.migrate().await.expect("migrate");
        stage.store.inbox().migrate().await.expect("the inbox");
        let declared = [destination("d", &["*"])];
        stage.store.declare(&declared).await.expect("declare");
        let round = stage.store.maintain(&keep_nothing()).await;
        assert!(round.expect("maintain").partitions_attached > 0);
        claim(&stage.store, "d", "relay").await;
    };
    tokio::time::timeout(time_limit, work)
        .await
        .expect("nobody waits");
}

#[tokio::test]
async fn rows_of_strict_keys_go_when_there_are_many_and_locked_ones_stay() {
    let stage = Stage::new().await;
    stage
        .run(
            "insert into outbox.topic values ('strict', true);
              insert into outbox.strict_key select n from generate_series(1, 500000) n",
        )
        .await;
    let mut writer = stage.pool().begin().await.expect("begin");
    let enqueue = "select outbox.enqueue('strict', '1', key => 'k')";
    sqlx::query(enqueue)
        .execute(&mut *writer)
        .await
        .expect("enqueue");
    stage
        .store
        .maintain(&keep_nothing())
        .await
        .expect("maintain");
    let left = stage.number("select count(*) from outbox.strict_key").await;
    assert_eq!(
        left, 450_000,
        "so many at a time, and the one that is held is not seen yet"
    );
    let mut other = stage.pool().begin().await.expect("begin");
    sqlx::query("set local lock_timeout = '100ms'")
        .execute(&mut *other)
        .await
        .expect("set");
    let waits = sqlx::query(enqueue).execute(&mut *other).await;
    assert!(
        waits
            .expect_err("it waits")
            .to_string()
            .contains("lock timeout")
    );
    writer.commit().await.expect("commit");
    stage.run(enqueue).await;
}

#[tokio::test]
async fn consumer_that_a_role_owns_is_denied_to_other_roles() {
    let stage = Stage::new().await;
    let mut billing = login(&stage, "outbox_writer").await;
    let mut other = login(&stage, "outbox_writer").await;
    let accept = "select outbox.accept('billing', gen_random_uuid())";
    assert_eq!(
        response(&mut other, accept).await,
        "ok",
        "nobody has said whose it is"
    );
    let (name,): (String,) = sqlx::query_as("select session_user::text")
        .fetch_one(&mut billing)
        .await
        .expect("read");
    let own =
        sqlx::query("insert into outbox.consumer (name, role) values ('billing', $1)").bind(&name);
    own.execute(stage.pool()).await.expect("insert");
    assert_eq!(response(&mut billing, accept).await, "ok");
    let refused = response(&mut other, accept).await;
    assert!(
        refused.contains(&format!("for members of role {name}")),
        "{refused}"
    );
    assert_eq!(
        response(
            &mut other,
            "select outbox.accept('mail', gen_random_uuid())"
        )
        .await,
        "ok"
    );
    for sql in [
        "delete from outbox.consumer",
        "insert into outbox.consumer values ('mail', 'me')",
    ] {
        let refused = response(&mut other, sql).await;
        assert!(refused.contains("permission denied"), "{sql}: {refused}");
    }
}
