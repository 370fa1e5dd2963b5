//! A rewritten table looks empty to an older snapshot. No reader may take its rows for absent.

use std::time::Duration;

use outbox_core::{Admin, DeliveryState, PageLimit, Session, Store};
use outbox_postgres::{PostgresOptions, PostgresStore};
use outbox_tests::condition::until;
use outbox_tests::conformance::stage::{destination, lead, messages, read, row, settle_rows};
use sqlx::Executor;

use crate::stage::Stage;

const REWRITE: &str = "alter table outbox.message_p1 set unlogged";

/// No file of an existing table changes.
const REPLACE: &str = "alter table outbox.message detach partition outbox.message_p1;
    create table outbox.replacement partition of outbox.message for values from (1) to (1000001);
    insert into outbox.message overriding system value select * from outbox.message_p1";

/// A short page, and one that COPY reads.
const COUNTS: [usize; 2] = [3, 300];

/// Runs `change`, and commits it once `reader` waits for its locks.
async fn during<T>(stage: &Stage, change: &'static str, reader: impl Future<Output = T>) -> T {
    const WAITING: &str = "select count(*) from pg_stat_activity
        where datname = current_database() and wait_event = 'relation'";
    let mut tx = stage.pool().begin().await.expect("begin");
    tx.execute(change).await.expect(change);
    let commit = async {
        let waits = async || Ok(stage.number(WAITING).await > 0);
        let waited = until("the reader waits", Duration::from_secs(60), waits).await;
        waited.expect("in time");
        tx.commit().await.expect("commit");
    };
    tokio::join!(reader, commit).0
}

/// Returns a session of a relay's login.
async fn relay(pooled: bool) -> (Stage, Box<dyn Session>) {
    let stage = Stage::new().await;
    let declared = [destination("d", &["*"])];
    stage.store.declare(&declared).await.expect("declare");
    let options = PostgresOptions {
        url: stage.database.login("outbox_relay").await.expect("login"),
        pooled,
        ..PostgresOptions::default()
    };
    let store = PostgresStore::connect(options).await.expect("connect");
    let session = lead(&store, "d", "first").await;
    (stage, session)
}

async fn page(session: &mut dyn Session) -> usize {
    let page = session.page(PageLimit::default()).await;
    page.expect("page").messages.len()
}

#[tokio::test]
async fn page_has_the_rows_of_a_partition_that_it_waited_for() {
    for pooled in [false, true] {
        for change in [REWRITE, REPLACE] {
            for count in COUNTS {
                let (stage, mut session) = relay(pooled).await;
                stage.enqueue(messages("t", count)).await;
                let found = during(&stage, change, page(&mut *session)).await;
                assert_eq!(found, count, "pooled: {pooled}, {change}");
            }
        }
    }
}

#[tokio::test]
async fn late_rows_survive_a_rewrite() {
    for pooled in [false, true] {
        for count in [3, 3_000] {
            let (stage, mut session) = relay(pooled).await;
            let late = stage.enqueue_open(messages("t", count)).await;
            stage.enqueue(messages("t", 1)).await;
            read(&mut *session, 1).await;
            late.commit().await.expect("commit");
            let found = during(&stage, REWRITE, read(&mut *session, count)).await;
            assert!(found.iter().all(|message| message.late));
        }
    }
}

#[tokio::test]
async fn due_message_survives_a_rewrite() {
    for pooled in [false, true] {
        let (stage, mut session) = relay(pooled).await;
        stage.enqueue(messages("t", 1)).await;
        let all = read(&mut *session, 1).await;
        settle_rows(
            &mut *session,
            &all,
            vec![row(&all[0], DeliveryState::Scheduled)],
        )
        .await;
        let later = chrono::Utc::now() + Duration::from_secs(3_600);
        let due = during(&stage, REWRITE, session.due(later, PageLimit::default())).await;
        assert_eq!(due.expect("due").messages.len(), 1);
    }
}

#[tokio::test]
async fn backlog_is_counted_across_a_rewrite() {
    let (stage, _session) = relay(false).await;
    stage.enqueue(messages("t", 3)).await;
    let status = during(&stage, REWRITE, stage.store.status()).await;
    assert_eq!(status.expect("status").destinations[0].pending, 3);
    let back = "alter table outbox.message_p1 set logged";
    let backlogs = during(&stage, back, stage.store.backlogs()).await;
    assert_eq!(backlogs.expect("backlogs")[0].pending, 3);
}

#[tokio::test]
async fn functions_see_a_table_that_they_waited_for() {
    for (change, query) in [
        (REWRITE, "select outbox.seq_at('infinity') - 1"),
        (
            REWRITE,
            "select count(*) from outbox.uncovered('t', '{[1,9]}')",
        ),
        (
            "update outbox.keeping set retention = '3 s'; alter table outbox.keeping set unlogged",
            "select extract(epoch from outbox.maintain_retention('0'))::int8",
        ),
    ] {
        let stage = Stage::new().await;
        stage.enqueue(messages("t", 3)).await;
        assert_eq!(
            during(&stage, change, stage.number(query)).await,
            3,
            "{query}"
        );
    }
}

/// A stable function has its caller's snapshot, but takes its own locks unless it is inlined.
#[tokio::test]
async fn function_that_reads_a_table_is_volatile_or_inlined() {
    let stage = Stage::new().await;
    let names = sqlx::query_scalar(
        r#"select p.proname::text from pg_proc p join pg_language l on l.oid = p.prolang
            where p.pronamespace = 'outbox'::regnamespace and p.provolatile <> 'v'
              and p.prosrc ~ '(from|join) +"?outbox"?\.\w+\M(?!\()'
              and not (l.lanname = 'sql' and p.proretset and p.proconfig is null
                       and not p.prosecdef and not p.proisstrict)"#,
    );
    let names: Vec<String> = names.fetch_all(stage.pool()).await.expect("read");
    // Hidden rows only lower the floor.
    assert_eq!(names, ["retention_floor"]);
}
