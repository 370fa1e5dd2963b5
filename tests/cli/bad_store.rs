//! A store that is unavailable, wrong, or of another version. Errors have a hint and no password.

use outbox_tests::postgres::TestDb;
use sqlx::AssertSqlSafe;

use crate::harness::Place;
use crate::reconcile::delivered;

const UNREACHABLE: i32 = 5;
const SCHEMA: i32 = 6;
const REFUSED: i32 = 7;

#[test]
fn an_unreachable_store_is_told_without_its_password() {
    let place = Place::new();
    // Nothing listens on port 1.
    let url = "postgres://app:hunter2@127.0.0.1:1/shop";
    for arguments in [["status", "--store", url], ["migrate", "--store", url]] {
        let ran = place.run(&arguments);
        ran.ended_with(UNREACHABLE)
            .complained("failed to reach the store: 127.0.0.1:1: ")
            .complained("refused");
        assert!(!ran.stderr.contains("hunter2"), "{ran:?}");
    }
    let ran = place.run(&["status", "--json", "--store", url]);
    let error: serde_json::Value = serde_json::from_str(&ran.stderr).expect("JSON on stderr");
    assert_eq!(error["kind"], "unreachable");
    assert_eq!(error["exit_code"], UNREACHABLE);
    assert_eq!(ran.stdout, "", "stdout stays empty");
}

/// A password may contain characters that normally end a URL in text.
#[test]
fn an_unreachable_inbox_is_told_without_its_password() {
    let place = delivered("sqlite:./outbox.db");
    for odd in ["'", "\"", "<", ">", "`", " "] {
        let url = format!("postgres://app:hunter2{odd}hunter3@127.0.0.1:1/shop");
        let ran = place.run(&["reconcile", "--inbox", &url]);
        ran.ended_with(UNREACHABLE)
            .complained("open the inbox postgres://app:***@127.0.0.1:1/shop");
        assert!(!ran.stderr.contains("hunter"), "{ran:?}");
    }
}

#[tokio::test]
async fn a_database_that_does_not_exist_is_named_with_the_cure() {
    let (place, database) = (Place::new(), TestDb::new().await);
    let url = database.url().replace(database.name(), "no_such_database");
    place
        .run(&["status", "--store", &url])
        .ended_with(REFUSED)
        .complained("database \"no_such_database\" does not exist")
        .complained("create the database");
}

#[tokio::test]
async fn a_missing_schema_is_told_with_the_command_that_makes_it() {
    let (place, database) = (Place::new(), TestDb::new().await);
    for command in ["status", "relay", "adopt"] {
        let ran = place.run(&[command, "--store", database.url()]);
        ran.ended_with(SCHEMA).complained("run `outbox migrate`");
    }
    let doctor = place.run(&["doctor", "--store", database.url()]);
    assert!(
        doctor.ended_with(1).stdout.contains("run `outbox migrate`"),
        "{doctor:?}"
    );
    let events = place.write("events.ndjson", "{\"a\":1}\n");
    let send = [
        "send",
        "--file",
        &events,
        "--topic",
        "t",
        "--store",
        database.url(),
    ];
    place
        .run(&send)
        .ended_with(SCHEMA)
        .complained("run `outbox migrate`");
    place
        .run(&["migrate", "--store", database.url()])
        .ended_with(0);
    place
        .run(&["status", "--store", database.url()])
        .ended_with(0);
    place.run(&send).ended_with(0);
}

#[tokio::test]
async fn an_older_and_a_newer_schema_are_told_with_the_exact_cure() {
    let (place, database) = (Place::new(), TestDb::new().await);
    let json = place
        .run(&["migrate", "--json", "--store", database.url()])
        .ended_with(0)
        .json();
    let version = json["schema_version"].as_i64().expect("a version");
    let newer = format!(
        "insert into outbox._migrations (version, description, success, checksum, execution_time) \
         values ({}, 'of the future', true, '', 0)",
        version + 1
    );
    change(&database, newer).await;
    for command in ["status", "relay", "migrate"] {
        place
            .run(&[command, "--store", database.url()])
            .ended_with(SCHEMA)
            .complained(&format!(
                "is at version {}, newer than version {version}",
                version + 1
            ))
            .complained("upgrade to an outbox release");
    }
    change(
        &database,
        format!("delete from outbox._migrations where version >= {version}"),
    )
    .await;
    let additive = format!("delete from outbox._additive_migrations where version >= {version}");
    change(&database, additive).await;
    place
        .run(&["status", "--store", database.url()])
        .ended_with(SCHEMA)
        .complained("run `outbox migrate`");
}

async fn change(database: &TestDb, sql: String) {
    let changed = sqlx::query(AssertSqlSafe(sql))
        .execute(database.pool())
        .await
        .expect("changed");
    assert!(changed.rows_affected() > 0);
}

#[test]
fn an_operators_question_does_not_create_a_store() {
    let place = Place::new();
    for command in [&["status"][..], &["doctor"], &["dead", "list"], &["adopt"]] {
        place
            .run(command)
            .ended_with(SCHEMA)
            .complained("has no outbox.toml")
            .complained("outbox init");
    }
    place.write("outbox.toml", "");
    let ran = place.run(&["status"]);
    ran.ended_with(SCHEMA)
        .complained("./outbox-data/outbox.db does not exist")
        .complained("outbox migrate");
    assert!(!place.path().join("outbox-data").exists());
}

#[test]
fn a_newer_schema_and_a_foreign_file_are_told_on_sqlite() {
    let place = Place::new();
    place.write(
        "notes.db",
        "this is not a database, and it is long enough to be looked at".repeat(99),
    );
    place
        .run(&["status", "--store", "sqlite:notes.db"])
        .ended_with(REFUSED)
        .complained("not an SQLite database");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    place
        .run(&["migrate", "--store", "sqlite:new.db"])
        .ended_with(0);
    runtime.block_on(async {
        let pool = outbox_sqlite::pool(place.path().join("new.db"))
            .await
            .expect("opened");
        let newer =
            "insert into outbox_migrations (version, description, run_at) values (99, 'x', 0)";
        sqlx::query(newer).execute(&pool).await.expect("changed");
        pool.close().await;
    });
    place
        .run(&["status", "--store", "sqlite:new.db"])
        .ended_with(SCHEMA)
        .complained("99")
        .complained("newer");
}

#[tokio::test]
async fn a_login_that_lacks_a_role_is_told_which_and_how_it_gets_it() {
    let (place, database) = (Place::new(), TestDb::new().await);
    let migrate = ["migrate", "--store", database.url()];
    place.run(&migrate).ended_with(0);
    let roles = ["outbox_writer", "outbox_relay", "outbox_operator"];
    let mut logins = Vec::new();
    for role in roles {
        logins.push(database.login(role).await.expect("a login"));
    }
    let [writer, relay, operator] = &logins[..] else {
        unreachable!("three of them")
    };
    let name = |n: usize| format!("\"{}_login_{n}\"", database.name());

    let doctor = place.run(&["doctor", "--store", writer]);
    let told = &doctor.ended_with(1).stdout;
    let grant = format!("grant outbox_reader to {}", name(0));
    assert!(told.contains(&grant), "{told}");
    place
        .run(&["status", "--store", writer])
        .ended_with(REFUSED)
        .complained(&grant);
    place
        .run(&["relay", "--store", writer])
        .ended_with(REFUSED)
        .complained(&format!("grant outbox_relay to {}", name(0)));
    place
        .run(&["relay", "--store", relay])
        .ended_with(REFUSED)
        .complained("this configuration adds or changes one")
        .complained(&format!("grant outbox_operator to {}", name(1)));
    // The role may declare destinations, so the relay gets as far as its first heartbeat.
    place
        .run(&["relay", "--store", operator])
        .ended_with(REFUSED)
        .complained(&format!("grant outbox_relay to {}", name(2)));
    let letters = place.run(&["dead", "letters", "--store", operator]);
    let grant = format!(
        "grant select on \"outbox\".inbox, \"outbox\".inbox_dead to {}",
        name(2)
    );
    letters.ended_with(REFUSED).complained(&grant);

    sqlx::raw_sql(AssertSqlSafe(grant))
        .execute(database.pool())
        .await
        .expect("the cure can be run");
    place
        .run(&["dead", "letters", "--store", operator])
        .ended_with(0);
}
