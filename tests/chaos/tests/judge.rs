//! The judge sees each way in which a log can be wrong, and nothing in one that is right.

use anyhow::Result;
use outbox_chaos::judge;
use outbox_chaos::writing::{Batch, EnqueueMethod, Writer, create_books};
use outbox_core::Admin;
use outbox_postgres::{PostgresOptions, PostgresStore};
use outbox_tests::postgres::TestDb;
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Connection};
use tokio::sync::Mutex;

static ROLES: Mutex<()> = Mutex::const_new(());

/// The log as it has to be.
const DELIVER: &str = "insert into shop.delivered (part, \"offset\", id, key, size, sound)
    select 0, row_number() over (order by c.xid, l.place), l.id, l.key, l.size, true
      from shop.ledger l join shop.call c on c.id = l.call;
    insert into applied_message (message_id) select id from shop.ledger";

/// 5 transactions with messages of one key, by each of the ways, and a log that has them all.
async fn books(database: &TestDb) -> Result<PgConnection> {
    let options = PostgresOptions {
        url: database.url().to_owned(),
        ..PostgresOptions::default()
    };
    PostgresStore::connect(options).await?.migrate().await?;
    let mut books = PgConnection::connect(database.url()).await?;
    // Its roles belong to the server: two tests at a time would trip over each other.
    let turn = ROLES.lock().await;
    create_books(&mut books).await?;
    drop(turn);
    let mut writer = Writer::connect(database.url()).await?;
    for way in EnqueueMethod::ALL {
        writer
            .send(&Batch {
                way,
                ..Batch::of("key", 4)
            })
            .await?;
        writer
            .discard(&Batch {
                way,
                ..Batch::of("key", 4)
            })
            .await?;
    }
    sqlx::raw_sql(DELIVER).execute(&mut books).await?;
    Ok(books)
}

/// Returns the findings after `change`.
async fn findings(change: &'static str) -> Result<Vec<String>> {
    let database = TestDb::new().await;
    let mut books = books(&database).await?;
    sqlx::raw_sql(AssertSqlSafe(change))
        .execute(&mut books)
        .await?;
    let mut findings = judge::delivered(&mut books, true).await?;
    findings.extend(judge::applied(&mut books).await?);
    let say = |finding: judge::Finding| format!("{} {}", finding.count, finding.what);
    Ok(findings.into_iter().map(say).collect())
}

#[tokio::test]
async fn a_log_that_has_everything_once_and_in_order_is_right() -> Result<()> {
    assert_eq!(findings("select 1").await?, Vec::<String>::new());
    Ok(())
}

#[tokio::test]
async fn what_is_missing_is_found() -> Result<()> {
    let change = "delete from shop.delivered where \"offset\" in (3, 20)";
    assert_eq!(findings(change).await?, ["2 committed, and not delivered"]);
    Ok(())
}

#[tokio::test]
async fn what_was_never_committed_is_found() -> Result<()> {
    let change = "insert into shop.delivered values (0, 99, gen_random_uuid(), 'key', 1, true)";
    assert_eq!(
        findings(change).await?,
        ["1 delivered, and never committed"]
    );
    Ok(())
}

#[tokio::test]
async fn what_is_there_twice_is_found() -> Result<()> {
    let change = "insert into shop.delivered
        select part, 99, id, key, size, sound from shop.delivered where \"offset\" = 20";
    assert_eq!(
        findings(change).await?,
        ["1 stored more than once in the log"]
    );
    Ok(())
}

#[tokio::test]
async fn what_was_changed_on_the_way_is_found() -> Result<()> {
    let change = "update shop.delivered set sound = false where \"offset\" = 2;
                  update shop.delivered set size = size + 1 where \"offset\" = 3";
    let expected = ["2 delivered with another key or body"];
    assert_eq!(findings(change).await?, expected);
    Ok(())
}

#[tokio::test]
async fn what_overtook_others_of_its_transaction_or_of_earlier_ones_is_found() -> Result<()> {
    let expected = ["1 delivered before an earlier message of its key"];
    // The last message of the first transaction comes first; a message of the third one likewise.
    for late in [4, 9] {
        let change = format!("update shop.delivered set \"offset\" = 0 where \"offset\" = {late}");
        assert_eq!(findings(change.leak()).await?, expected, "{late}");
    }
    Ok(())
}

#[tokio::test]
async fn what_is_applied_never_twice_or_without_reason_is_found() -> Result<()> {
    let change = "delete from applied_message where n = 7;
        insert into applied_message (message_id) select message_id from applied_message where n = 8;
        insert into applied_message (message_id) values (gen_random_uuid())";
    let expected = [
        "1 committed, and not applied",
        "1 applied more than once",
        "1 applied, and never committed",
    ];
    assert_eq!(findings(change).await?, expected);
    Ok(())
}

#[tokio::test]
async fn each_destination_is_judged_on_its_own() -> Result<()> {
    let database = TestDb::new().await;
    let mut books = books(&database).await?;
    let all_but_one =
        "insert into shop.record select 1, * from shop.delivered where \"offset\" <> 3";
    sqlx::raw_sql(all_but_one).execute(&mut books).await?;
    assert_eq!(judge::delivered(&mut books, true).await?, []);
    judge::select_destination(&mut books, 1).await?;
    let found = judge::delivered(&mut books, true).await?;
    let found: Vec<_> = found.iter().map(|f| (f.count, f.what.as_str())).collect();
    assert_eq!(found, [(1, "committed, and not delivered")]);
    Ok(())
}
