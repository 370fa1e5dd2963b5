//! The operator's port to an inbox alone, with the logins of an operator and a reader.

use outbox_core::{
    AppendRecord, Fence, Headers, InboxAdmin, InboxAdminError, InboxAppender, InboxQuery,
    MessageState, Subjects, append_reference,
};
use outbox_mysql::{MySqlStore, Role};
use outbox_postgres::{PostgresInbox, PostgresOptions, PostgresStore};
use outbox_tests::{mysql, postgres};
use sqlx::{AssertSqlSafe, Executor, PgPool};
use uuid::Uuid;

const RUN: &str = "ffffffffffffffffffffffffffffffff";
const ENVELOPE: &str = r#"{"topic": "orders", "headers": {}}"#;
const REPORT: &str = r#"{"source": "inbox", "topics": ["refunds"], "running": 2,
    "types": [{"topic": "orders", "type": "placed", "applied": 3, "total_ms": 12}]}"#;

#[tokio::test]
async fn operator_repairs_and_reader_watches_on_postgres() {
    let db = postgres::TestDb::new().await;
    let owner = PostgresInbox::new(db.pool().clone());
    owner.migrate_with_roles().await.expect("install");
    let login = async |role| {
        let url = db.login(role).await.expect("a login");
        PostgresInbox::new(PgPool::connect(&url).await.expect("connect"))
    };
    let run = async |sql: &str| {
        let sql = AssertSqlSafe(sql.replace("call ", "select "));
        db.pool().execute(sql).await.expect("run");
    };
    let (operator, reader) = (login("outbox_operator").await, login("outbox_reader").await);
    let options = PostgresOptions {
        url: db.url().into(),
        ..PostgresOptions::default()
    };
    let store = PostgresStore::connect(options).await.expect("connect");
    fill(&store, &run).await;
    watch(&reader).await;
    let relayed = login("outbox_relay").await.overview().await.expect("read");
    assert_eq!((relayed[0].retrying, &relayed[0].error), (1, &None));
    repair(&operator).await;
    restart(&reader, &run).await;
    erase(&owner).await;
    let traces = db.pool().fetch_all("table outbox.inbox_failure").await;
    assert!(traces.expect("read").is_empty());
}

#[tokio::test]
async fn operator_repairs_and_reader_watches_on_mysql() {
    let db = mysql::TestDb::new(mysql::Flavor::MYSQL).await;
    let store = MySqlStore::connect(&db.url()).await.expect("connect");
    store.migrate_inbox().await.expect("install");
    store.create_inbox_roles().await.expect("roles");
    let login = async |role| {
        let store = MySqlStore::connect(&db.login(role).await).await;
        store.expect("connect").inbox()
    };
    let run = async |sql: &str| db.run(&sql.replace("outbox.", "outbox_")).await;
    let (operator, reader) = (login(Role::Operator).await, login(Role::Reader).await);
    fill(&store, &run).await;
    watch(&*reader).await;
    repair(&*operator).await;
    restart(&*reader, &run).await;
    erase(&*operator).await;
    assert_eq!(
        db.number("select count(*) from outbox_inbox_failure").await,
        0
    );
}

fn id(n: u128) -> Uuid {
    Uuid::from_u128(n)
}

fn record(n: u128) -> AppendRecord {
    let mut record = AppendRecord::default();
    record.reference = append_reference("c", id(n), Some(b"k"), b"", &Headers::new());
    (record.key, record.envelope) = (Some("k".into()), ENVELOPE.into());
    record
}

/// Of one key's messages, 1 is applied, 2 retries, and 3 and 4 are blocked.
async fn fill(relay: &dyn InboxAppender, run: &impl AsyncFn(&str)) {
    let fence = Fence {
        incarnation: "store".into(),
        destination: "d".into(),
        epoch: 1,
    };
    let records = [1, 2, 3, 4].map(record);
    relay.append("c", &fence, &records).await.expect("append");
    let (applied, failing, its_id) = (&records[0].reference, &records[1].reference, id(2));
    run(&format!(
        "start transaction; call outbox.inbox_claim('c', '{applied}', 0, false, 0); commit;
         call outbox.inbox_requeue('c', '{failing}', 'orders', 0, 0, 'k', '', null, null,
              '{ENVELOPE}', 0, 0, 'no account', 3600000, null, 9, true, false);
         call outbox.inbox_record_failure('c', '{its_id}', 'placed', 'at bill');
         call outbox.inbox_heartbeat('c', 'older', 'start', 0);
         call outbox.inbox_run_heartbeat('c', 'newer', '{RUN}', 'start', 0, 3600000);
         call outbox.inbox_run_report('c', '{RUN}', '{REPORT}')"
    ))
    .await;
}

async fn watch(reader: &dyn InboxAdmin) {
    let one = reader.overview().await.expect("overview").remove(0);
    assert_eq!((one.waiting, one.retrying, one.blocked), (0, 1, 2));
    assert_eq!(one.error.as_deref(), Some("no account"));
    assert_eq!((one.processes.len(), one.running()), (2, 2));
    assert_eq!(one.types()[0].applied, 3);
    assert_eq!(one.warnings[0].cause, "unlisted_topic");
    let found = reader.messages("c", InboxQuery::Ids(&[id(2)])).await;
    let found = found.expect("messages").remove(0);
    assert_eq!((found.state, found.behind), (MessageState::Retrying, 2));
    assert_eq!(found.trace.as_deref(), Some("at bill"));
    let (_, mark) = reader.landmark("c", None).await.expect("landmark");
    let (is_lost, next) = reader.landmark("c", mark.as_ref()).await.expect("again");
    assert_eq!((is_lost, next.map(|next| next.id)), (false, Some(id(1))));
    for denied in [
        reader.retry_now("c", &[id(2)]).await.map(drop),
        reader.discard_queued("c", &[id(2)]).await.map(drop),
        reader.set_paused("c", true).await.map(drop),
        reader.rerun("c", &[record(1)]).await.map(drop),
    ] {
        assert!(
            matches!(denied, Err(InboxAdminError::Denied(_))),
            "{denied:?}"
        );
    }
}

async fn repair(operator: &dyn InboxAdmin) {
    assert!(operator.set_paused("c", true).await.expect("pause"));
    assert!(
        operator.overview().await.expect("read")[0]
            .paused_at
            .is_some()
    );
    let observation = operator.for_one_observation().expect("it has queues");
    observation.standings().await.expect("read the queues");
    let retried = operator.retry_now("c", &[id(2), id(3)]).await;
    assert_eq!(retried.expect("retry"), [id(2)]);
    let discarded = operator.discard_queued("c", &[id(2), id(3)]).await;
    assert_eq!(discarded.expect("discard").len(), 2);
    for (inbox, queued) in [(&*observation, 3), (operator, 1)] {
        assert_eq!(inbox.queues().await.expect("queues")[0].waiting, queued);
    }
    let queued = operator.rerun("c", &[record(1), record(2)]).await;
    assert_eq!(queued.expect("rerun"), [id(1)]);
    assert_eq!(operator.pruned_up_to("c").await.expect("read"), None);
}

/// The last report is long past, and its count is wrong by now.
async fn restart(reader: &dyn InboxAdmin, run: &impl AsyncFn(&str)) {
    run(&format!(
        "call outbox.inbox_run_heartbeat('c', 'newer', '{RUN}', 'stop', 0, 0);
         insert into outbox.inbox_consumer (consumer, instance, waiting, reported_at)
         values ('c', 'newer', 70, '2020-01-01')"
    ))
    .await;
    let stopped = reader.standings().await.expect("read").remove(0);
    assert_eq!(stopped.waiting, Some(2));
    assert!(stopped.silent_seconds.is_some());
    let next = id(9);
    run(&format!(
        "call outbox.inbox_run_heartbeat('c', 'next', '{next}', 'start', 0, 0)"
    ))
    .await;
    assert_eq!(
        reader.standings().await.expect("read")[0].silent_seconds,
        None
    );
}

async fn erase(inbox: &dyn InboxAdmin) {
    let forgotten = inbox.forgotten("c", Uuid::nil(), 9).await;
    assert_eq!(forgotten.expect("read"), [id(2), id(3)]);
    let mut subjects = Subjects::default();
    subjects.keys.push("k".to_owned());
    assert_eq!(inbox.erase(&subjects, false).await.expect("erase"), 2);
}
