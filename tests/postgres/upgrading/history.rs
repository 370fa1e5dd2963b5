//! Schemas that are newer than the binary, or whose migration history is corrupt.

use outbox_core::{Admin, Operate, Store, StoreError};
use outbox_migrations::{POSTGRES_VERSION, postgres, postgres_script};
use outbox_tests::postgres::TestDb;

use super::run;
use crate::catalogue::{assert_same, catalogue};
use crate::stage::{Stage, connect};

fn record(table: &str, version: i64) -> String {
    format!("insert into outbox.{table} values ({version}, 'future', now(), true, '', 0);")
}

#[tokio::test]
async fn newer_or_corrupt_schema_is_rejected_and_left_unchanged() {
    let (ours, next) = (POSTGRES_VERSION, POSTGRES_VERSION + 1);
    let both = format!("is at version {ours}, this binary at {ours}");
    let after_breaking = record("_migrations", next) + &record("_additive_migrations", next + 1);
    for (change, problem, versions, hint) in [
        (
            after_breaking,
            "newer",
            format!("is at version {}, newer than version {ours}", next + 1),
            "upgrade to an outbox release",
        ),
        (
            "update outbox._migrations set checksum = 'x' where version = 3".to_owned(),
            "checksum mismatch in migration 3",
            both.clone(),
            "use the build that created the schema",
        ),
        (
            "update outbox._additive_migrations set checksum = 'x' where version = 22".to_owned(),
            "checksum mismatch in migration 22",
            both.clone(),
            "use the build that created the schema",
        ),
        (
            "delete from outbox._migrations where version = 12".to_owned(),
            "migration 12 is missing",
            both.clone(),
            "restore the schema from a backup",
        ),
    ] {
        let Stage { store, database } = Stage::new().await;
        run(database.url(), &change).await.expect("change");
        let before = catalogue(&database, "outbox").await;
        for result in [
            store.check().await,
            store.status().await.map(drop),
            store.migrate().await.map(drop),
        ] {
            let error = result.expect_err(problem);
            assert!(matches!(error, StoreError::Schema { .. }), "{error}");
            for part in [problem, &versions, hint] {
                assert!(error.to_string().contains(part), "{part}: {error}");
            }
        }
        let script = postgres_script("outbox", ours, ours, None);
        let error = run(database.url(), &script).await.expect_err(problem);
        assert!(
            error.to_string().contains(&format!("at version {ours}")),
            "{error}"
        );
        assert_same(&catalogue(&database, "outbox").await, &before, problem);
    }
}

#[tokio::test]
async fn schema_that_is_ahead_by_additive_migrations_is_accepted() {
    let Stage { store, database } = Stage::new().await;
    let next = POSTGRES_VERSION + 1;
    let future = record("_additive_migrations", next);
    run(database.url(), &future).await.expect("future");
    store.check().await.expect("check");
    assert_eq!(i64::from(store.migrate().await.expect("migrate")), next);
    let findings = store.doctor().await.expect("doctor");
    assert_eq!(findings[0].text, format!("the schema is at version {next}"));
}

#[tokio::test]
async fn login_with_direct_grants_can_check_the_upgraded_schema() {
    let database = TestDb::new().await;
    let url = database.url();
    let released = postgres_script("outbox", 0, 21, None);
    run(url, &released).await.expect("version 21");
    let login = database.login("").await.expect("a login");
    let role = format!("{}_login_0", database.name());
    let grants = format!(
        "grant usage on schema outbox to {role}; grant select on all tables in schema outbox to {role};
         grant execute on all functions in schema outbox to {role}"
    );
    run(url, &grants).await.expect("grant");
    connect(url, "outbox")
        .await
        .migrate()
        .await
        .expect("migrate");
    let store = connect(&login, "outbox").await;
    store.destinations().await.expect("both history tables");
    run(url, "select outbox.set_timer('n', 't', '1', now())")
        .await
        .expect("a timer");
    assert_eq!(store.fire_timers().await.expect("fire").fired, 1);
    run(&login, "select outbox.maintain_dedup(1)")
        .await
        .expect("prune");
}

/// Its relay reads the highest version of `_migrations`, and its `migrate` compares every row.
#[tokio::test]
async fn release_974c535_finds_the_history_that_it_expects() {
    let stage = Stage::new().await;
    let rows = "select version, checksum from outbox._migrations order by version";
    let rows: Vec<(i64, Vec<u8>)> = sqlx::query_as(rows)
        .fetch_all(stage.pool())
        .await
        .expect("read");
    let released = postgres("outbox").into_iter().take(21);
    let expected: Vec<_> = released.map(|m| (m.version, m.checksum)).collect();
    assert_eq!(rows, expected);
}
