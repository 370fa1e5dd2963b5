//! What consumers in other languages call: `accept` and `report_consumer`.

use std::time::Duration;

use outbox_postgres::PostgresInbox;
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use crate::stage::Stage;

#[tokio::test]
async fn accept_is_true_once_and_only_in_a_transaction_that_commits() {
    let stage = Stage::new().await;
    let id = Uuid::now_v7();
    let accept = async |tx: &mut PgConnection, consumer: &str| -> bool {
        sqlx::query_scalar("select outbox.accept($1, $2)")
            .bind(consumer)
            .bind(id)
            .fetch_one(tx)
            .await
            .expect("accept")
    };
    let mut tx = stage.pool().begin().await.expect("begin");
    assert!(accept(&mut tx, "billing").await);
    assert!(!accept(&mut tx, "billing").await);
    tx.rollback().await.expect("roll back");
    let mut tx = stage.pool().begin().await.expect("begin");
    assert!(
        accept(&mut tx, "billing").await,
        "the first time was rolled back"
    );
    assert!(accept(&mut tx, "shipping").await, "another consumer");
    tx.commit().await.expect("commit");
    let mut connection = stage.pool().acquire().await.expect("connect");
    assert!(!accept(&mut connection, "billing").await);
    for (call, problem) in [
        (
            "select outbox.accept('', gen_random_uuid())",
            "consumer is 0 bytes long",
        ),
        (
            "select outbox.accept(repeat('x', 64), gen_random_uuid())",
            "consumer is 64 bytes long",
        ),
        ("select outbox.accept('c', null)", "message_id is null"),
    ] {
        let error = sqlx::query(call)
            .execute(stage.pool())
            .await
            .expect_err(problem);
        assert!(error.to_string().contains(problem), "{error}");
    }
}

#[tokio::test]
async fn consumer_in_any_language_reports_its_progress() {
    let stage = Stage::new().await;
    let url = stage.database.login("outbox_writer").await.expect("login");
    let pool = PgPool::connect(&url).await.expect("connect");
    for call in [
        "select outbox.report_consumer('billing', now() - interval '3 hours', 12)",
        "select outbox.report_consumer('billing', now() - interval '2 hours', 10)",
        "select outbox.report_consumer('mail')",
    ] {
        sqlx::query(call).execute(&pool).await.expect(call);
    }
    let inbox = PostgresInbox::new(stage.pool().clone());
    let standings = inbox.standings().await.expect("read");
    let [billing, mail] = standings.as_slice() else {
        panic!("{standings:?}");
    };
    assert_eq!(
        (billing.behind_seconds, billing.waiting),
        (Some(7_200), Some(10))
    );
    assert_eq!((mail.behind_seconds, mail.waiting), (None, None));

    // One login cannot use up the room for other logins' consumers.
    let many = "select outbox.report_consumer('c' || n) from generate_series(1, 1000) n";
    let refused = sqlx::query(many)
        .execute(&pool)
        .await
        .expect_err("too many");
    assert!(refused.to_string().contains("from this login"), "{refused}");
    let some = "select outbox.report_consumer('c' || n) from generate_series(1, 248) n";
    sqlx::query(some).execute(&pool).await.expect(some);
    sqlx::query("select outbox.report_consumer('c249')")
        .execute(&pool)
        .await
        .expect_err("one too many");
    let known = "select outbox.report_consumer('mail', instance => 'second')";
    sqlx::query(known).execute(&pool).await.expect(known);
    let other = stage.database.login("outbox_writer").await.expect("login");
    let other = PgPool::connect(&other).await.expect("connect");
    let theirs = "select outbox.report_consumer('theirs')";
    sqlx::query(theirs).execute(&other).await.expect(theirs);

    // A report in an open transaction does not block a report in another one.
    let mut open = stage.pool().begin().await.expect("begin");
    let call = "select outbox.report_consumer('billing', null, 0)";
    sqlx::query(call).execute(&mut *open).await.expect(call);
    let patient = tokio::time::timeout(Duration::from_secs(30), sqlx::query(call).execute(&pool));
    patient.await.expect("it does not wait").expect(call);
    drop(open);

    let claim = "insert into outbox.consumer (name, role) values ('billing', 'outbox_operator')";
    sqlx::query(claim).execute(stage.pool()).await.expect(claim);
    let other = sqlx::query("select outbox.report_consumer('billing')").execute(&pool);
    let refused = other.await.expect_err("it is somebody else's");
    assert!(
        refused
            .to_string()
            .contains("for members of role outbox_operator"),
        "{refused}"
    );
}

#[tokio::test]
async fn writer_stores_dead_letters_and_prunes_only_its_own_inbox() {
    let stage = Stage::new().await;
    let url = stage.database.login("outbox_writer").await.expect("login");
    let pool = PgPool::connect(&url).await.expect("connect");
    let dead_letter = async |headers: &str, error: &str| {
        let call = "select outbox.dead_letter('billing', null, 't', 0, 7, null, null, null, \
                    $1::jsonb, 3, $2)";
        let call = sqlx::query(call).bind(headers).bind(error);
        call.execute(&pool).await
    };
    dead_letter("{}", "first").await.expect("stored");
    dead_letter(r#"{"a": "b"}"#, "second")
        .await
        .expect("stored");
    for wrong in [r#"{"a": 1}"#, r#"{"a": ["b"]}"#, "[]"] {
        let error = dead_letter(wrong, "third").await.expect_err(wrong);
        assert!(error.to_string().contains("values are strings"), "{error}");
    }
    let errors = sqlx::query_scalar("select error from outbox.inbox_dead");
    let errors: Vec<String> = errors.fetch_all(stage.pool()).await.expect("read");
    assert_eq!(errors, ["second"]);

    let fill = "insert into outbox.inbox
                select c, gen_random_uuid(), now() - n * interval '1 day'
                  from unnest(array['billing', 'mail']) c, generate_series(0, 4) n;
                insert into outbox.consumer values ('mail', 'outbox_operator')";
    let fill = sqlx::raw_sql(fill).execute(stage.pool());
    fill.await.expect("filled");
    let prune = async |consumer: &str, age: &str| -> Result<i64, sqlx::Error> {
        let call = sqlx::query_scalar("select outbox.prune_inbox($1, $2::interval, 2)");
        call.bind(consumer).bind(age).fetch_one(&pool).await
    };
    for expected in [2, 1, 0] {
        assert_eq!(
            prune("billing", "36 hours").await.expect("pruned"),
            expected
        );
    }
    prune("billing", "0").await.expect_err("no age");
    prune("mail", "1 hour").await.expect_err("another role's");
    let left = sqlx::query_scalar("select count(*) from outbox.inbox");
    let left: i64 = left.fetch_one(stage.pool()).await.expect("counted");
    assert_eq!(left, 7);
}
