//! `outbox init` on PostgreSQL, with logins of different privileges.

use outbox_tests::postgres::{Server, ServerOptions, TestDb};
use serde_json::json;
use sqlx::{AssertSqlSafe, Connection, PgConnection};

use super::*;
use crate::harness::Ran;

const SCHEMA_SQL: &str = include_str!("../../../clients/schema.sql");
const ENQUEUE_AND_CONSUME: &str =
    "select outbox.enqueue('orders.placed', '{}'), outbox.accept('billing', gen_random_uuid())";

async fn execute(url: &str, sql: &str) -> sqlx::Result<()> {
    let mut connection = PgConnection::connect(url).await?;
    let sql = sqlx::raw_sql(AssertSqlSafe(sql.to_owned()));
    sql.execute(&mut connection).await?;
    connection.close().await
}

/// Creates a login without any privilege, and returns its name and URL.
async fn login(database: &TestDb) -> (String, String) {
    let url = database.login("").await.expect("a login");
    let name = url
        .split(['/', '@', ':'])
        .find(|part| part.contains("_login_"));
    (name.expect("a name").to_owned(), url)
}

fn init(place: &Place, url: &str, more: &[&str]) -> Ran {
    let line = ["init", "--store", url, "--broker", "log:./log", "--json"];
    place.run_with(&[("DATABASE_URL", url)], &[&line, more].concat())
}

async fn run_script(database: &TestDb, report: &Value) {
    let script = report["superuser_script"].as_str().expect("a script");
    for _ in 0..2 {
        execute(database.url(), script).await.expect(script);
    }
}

/// Runs a relay until the message with this seq is delivered.
fn relay_through(place: &Place, url: &str, seq: i64) {
    let variables = [("DATABASE_URL", url)];
    let relay = start_relay(place, &variables, "");
    wait_for("delivery", || {
        (status(place, &variables, "default")["cursor"].as_i64() >= Some(seq)).then_some(())
    });
    relay.terminate().ended_with(0);
}

#[tokio::test]
async fn owner_without_createrole_works_at_once_and_one_script_admits_other_logins() {
    // Roles belong to the cluster, and the shared server has them already.
    let server = Server::start(ServerOptions::default()).await;
    let server = server.expect("a server");
    let (place, database) = (Place::new(), TestDb::on(&server).await.expect("a database"));
    let (owner, url) = login(&database).await;
    let url = url.replacen('@', ":hunter2@", 1);
    // An administrator's login has the name of one of the roles.
    let administrator = execute(database.url(), "create role outbox_reader login createrole");
    administrator.await.expect("a role");
    init(&place, database.url(), &["--reader", &owner])
        .ended_with(7)
        .complained("SUPERUSER or CREATEROLE");
    let dropped = execute(database.url(), "drop role outbox_reader");
    dropped.await.expect("dropped");

    let sql = format!("alter database {} owner to {owner}", database.name());
    execute(database.url(), &sql).await.expect("a new owner");
    execute(&url, SCHEMA_SQL).await.expect("the schema");

    let ran = init(&place, &url, &[]);
    assert_eq!(ran.ended_with(0).json()["ready"], true);
    let file = read(&place, "outbox.toml");
    assert!(file.contains(r#"url = { env = "DATABASE_URL" }"#), "{file}");
    assert!(!format!("{ran:?}{file}").contains("hunter2"), "{ran:?}");
    execute(&url, ENQUEUE_AND_CONSUME).await.expect("allowed");
    relay_through(&place, &url, 1);
    for command in ["init", "status"] {
        let ran = place.run_with(&[("DATABASE_URL", &url)], &[command]);
        assert!(!ran.ended_with(0).stdout.contains("create role"), "{ran:?}");
    }

    init(&Place::new(), database.url(), &[])
        .ended_with(REFUSED)
        .complained("Hint: log in as")
        .complained(&owner);

    let odd = "App\"; drop role x; $$ --";
    let create = format!("create role \"{}\" login", odd.replace('"', "\"\""));
    execute(database.url(), &create).await.expect("a login");
    let (writer, writer_url) = login(&database).await;
    let flags = ["--writer", &writer, "--reader", odd];
    let report = init(&place, &url, &flags).ended_with(0).json();
    assert_eq!(report["grants"][0]["granted"], false);
    let denied = execute(&writer_url, ENQUEUE_AND_CONSUME).await;
    denied.expect_err("not granted yet");
    run_script(&database, &report).await;
    let allowed = execute(&writer_url, ENQUEUE_AND_CONSUME).await;
    allowed.expect("the script is sufficient");
    let report = init(&place, &url, &flags).ended_with(0).json();
    assert_eq!(report["superuser_script"], json!(null), "{report}");
}

#[tokio::test]
async fn superuser_grants_the_named_logins() {
    let (place, database) = (Place::new(), TestDb::new().await);
    init(&place, database.url(), &["--writer", "no_such_login"])
        .ended_with(NOT_FOUND)
        .complained("does not exist");
    let schema = execute(database.url(), "select 'outbox'::regnamespace").await;
    schema.expect_err("nothing was changed");

    let (writer, writer_url) = login(&database).await;
    let (relay, relay_url) = login(&database).await;
    let flags = ["--writer", &writer, "--relay-login", &relay];
    let report = init(&place, database.url(), &flags).ended_with(0).json();
    assert_eq!(report["superuser_script"], json!(null), "{report}");
    let allowed = execute(&writer_url, ENQUEUE_AND_CONSUME).await;
    allowed.expect("granted");
    let denied = execute(&writer_url, "select from outbox.message").await;
    denied.expect_err("a writer cannot read");

    let place = Place::new();
    init(&place, &relay_url, &[]).ended_with(0);
    relay_through(&place, &relay_url, 1);
}

#[tokio::test]
async fn login_without_privileges_on_an_installed_schema_needs_only_the_script() {
    let (place, database) = (Place::new(), TestDb::new().await);
    let migrate = ["migrate", "--store", database.url()];
    place.run(&migrate).ended_with(0);
    let (_, url) = login(&database).await;
    let report = init(&place, &url, &[]).ended_with(REFUSED).json();
    assert_eq!(report["ready"], false);
    run_script(&database, &report).await;
    execute(&url, ENQUEUE_AND_CONSUME).await.expect("allowed");
    relay_through(&place, &url, 1);
}

#[tokio::test]
async fn login_that_cannot_create_the_schema_gets_a_script_that_creates_it() {
    let (place, database) = (Place::new(), TestDb::new().await);
    let (_, url) = login(&database).await;
    let report = init(&place, &url, &[]).ended_with(REFUSED).json();
    assert_eq!(read(&place, "outbox.toml"), "");
    run_script(&database, &report).await;
    let report = init(&place, &url, &["--test-message"]).ended_with(0).json();
    assert_eq!(report["test_messages"][0]["confirmed"], true, "{report}");
}
