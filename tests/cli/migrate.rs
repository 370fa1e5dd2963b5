//! `outbox migrate`: its output for a login with few privileges, and the script for other tools.

use outbox_tests::postgres::{Server, ServerOptions, TestDb};
use sqlx::AssertSqlSafe;

use crate::harness::Place;

const USAGE: i32 = 2;
const REFUSED: i32 = 7;

async fn run(database: &TestDb, sql: String) {
    let done = sqlx::raw_sql(AssertSqlSafe(sql))
        .execute(database.pool())
        .await;
    done.expect("run");
}

#[tokio::test]
async fn a_login_that_may_not_make_roles_is_told_who_can() {
    // Roles belong to the cluster, and others have made them on a server that tests share.
    let server = Server::start(ServerOptions::default())
        .await
        .expect("a server");
    let (place, database) = (Place::new(), TestDb::on(&server).await.expect("a database"));
    let url = database.login("").await.expect("a login");
    let name = format!("{}_login_0", database.name());
    run(
        &database,
        format!("grant create on database {} to {name}", database.name()),
    )
    .await;
    let migrated = place
        .run(&["migrate", "--store", &url])
        .ended_with(0)
        .stdout
        .clone();
    assert!(
        migrated.contains("not done: ") && migrated.contains("create role outbox_writer nologin"),
        "{migrated}"
    );

    // A more privileged role does not silently take the schema over, and gets a hint on how to
    // proceed.
    place
        .run(&["migrate", "--store", database.url()])
        .ended_with(REFUSED)
        .complained(&format!("belongs to {name}"))
        .complained(&format!("--trust-owner {name}"));
    place
        .run(&["migrate", "--store", database.url(), "--trust-owner", &name])
        .ended_with(0);

    // What was missing is there, and all of it still belongs to the role that created the schema.
    let json = place
        .run(&["migrate", "--json", "--store", &url])
        .ended_with(0)
        .json();
    assert_eq!(json["undone"], serde_json::json!([]));
}

#[test]
fn the_script_is_printed_without_a_store() {
    let place = Place::new();
    let whole = place.run(&["migrate", "--print", "--schema", "events"]);
    let whole = whole.ended_with(0).stdout.clone();
    assert!(
        whole.contains("create table \"events\".message ("),
        "{whole}"
    );
    let upgrade = place.run(&["migrate", "--print", "--from", "8"]);
    let upgrade = upgrade.ended_with(0).stdout.clone();
    assert!(upgrade.contains("begins at version 8"), "{upgrade}");
    assert!(!upgrade.contains("create table \"outbox\".message ("));
    place
        .run(&["migrate", "--print", "--from", "1000"])
        .ended_with(USAGE)
        .complained("nothing to upgrade");
    place.run(&["migrate", "--from", "8"]).ended_with(USAGE);
    assert!(
        !place.path().join("outbox-data").exists(),
        "nothing was made"
    );
}
