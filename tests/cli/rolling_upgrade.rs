//! The order of a rolling upgrade, and a relay that runs while the next release migrates.

use outbox_migrations::{POSTGRES_VERSION, SQLITE_VERSION, postgres_script};
use outbox_tests::postgres::{Server, ServerOptions, TestDb};
use sqlx::AssertSqlSafe;

use crate::harness::{Place, wait_for};

const SCHEMA: i32 = 6;

/// Waits until the relay has delivered `count` messages.
fn wait_for_cursor(place: &Place, store: &str, count: i64) {
    wait_for("the relay to deliver", || {
        let status = place.run(&["status", "--json", "--store", store]);
        let cursor = status.ended_with(0).json()["destinations"][0]["cursor"].as_i64();
        (cursor >= Some(count)).then_some(())
    });
}

/// Sends message `number`, and waits until it is delivered.
fn deliver(place: &Place, store: &str, number: i64) {
    let file = place.write(&format!("{number}.ndjson"), format!("{{\"n\":{number}}}\n"));
    let send = [
        "send", "--file", &file, "--topic", "events", "--store", store,
    ];
    place.run(&send).ended_with(0);
    wait_for_cursor(place, store, number);
}

fn records(place: &Place) -> usize {
    let tail = place.run(&["log", "tail", "--topic", "events", "--json"]);
    let records = tail.ended_with(0).json()["records"]
        .as_array()
        .map(Vec::len);
    records.expect("a list of records")
}

async fn run(database: &TestDb, sql: String) {
    let done = sqlx::raw_sql(AssertSqlSafe(sql)).execute(database.pool());
    done.await.expect("run");
}

#[tokio::test]
async fn migrate_comes_first_and_the_new_relay_delivers_what_old_writers_enqueued() {
    // Roles belong to the cluster, and a script does not retry when another test creates them.
    let server = Server::start(ServerOptions::default()).await;
    let server = server.expect("a server");
    let enqueue = "select outbox.enqueue('events', '{}')";
    for version in [6, 21] {
        let (place, database) = (Place::new(), TestDb::on(&server).await.expect("database"));
        let store = database.url();
        run(&database, postgres_script("outbox", 0, version, None)).await;
        run(&database, enqueue.to_owned()).await;
        place
            .run(&["relay", "--store", store])
            .ended_with(SCHEMA)
            .complained("run `outbox migrate`");
        place.run(&["migrate", "--store", store]).ended_with(0);
        run(&database, enqueue.to_owned()).await;
        let relay = place.start(&["relay", "--store", store]);
        deliver(&place, store, 3);
        relay.terminate().ended_with(0);
        assert_eq!(records(&place), 3, "from version {version}");
    }
}

/// Applies `future` under a running relay, which must deliver before and after a restart.
async fn relay_keeps_delivering(place: &Place, store: &str, future: impl Future<Output = ()>) {
    place.run(&["migrate", "--store", store]).ended_with(0);
    let relay = place.start(&["relay", "--store", store]);
    deliver(place, store, 1);
    future.await;
    deliver(place, store, 2);
    relay.terminate().ended_with(0);
    place.run(&["migrate", "--store", store]).ended_with(0);
    let relay = place.start(&["relay", "--store", store]);
    deliver(place, store, 3);
    relay.terminate().ended_with(0);
    assert_eq!(records(place), 3);
}

#[tokio::test]
async fn postgres_relay_keeps_delivering_across_an_additive_migration() {
    let database = TestDb::new().await;
    let future = format!(
        "create table outbox.future (id bigint primary key);
         alter table outbox.destination add column future text;
         select outbox.own_all();
         insert into outbox._additive_migrations values ({}, 'future', now(), true, '', 0)",
        POSTGRES_VERSION + 1
    );
    relay_keeps_delivering(&Place::new(), database.url(), run(&database, future)).await;
}

#[tokio::test]
async fn sqlite_relay_keeps_delivering_across_an_additive_migration() {
    let place = Place::new();
    let future = async {
        let sql = format!(
            "begin immediate;
             create table outbox_future (id integer primary key) strict;
             alter table outbox_destination add column future text;
             create table if not exists outbox_additive_migrations (version integer primary key,
                 description text not null, run_at integer not null) strict;
             insert into outbox_additive_migrations values ({}, 'future', 0);
             commit",
            SQLITE_VERSION + 1
        );
        let pool = outbox_sqlite::pool(place.path().join("outbox.db")).await;
        let pool = pool.expect("open");
        let done = sqlx::raw_sql(AssertSqlSafe(sql)).execute(&pool).await;
        done.expect("run");
        pool.close().await;
    };
    relay_keeps_delivering(&place, "sqlite:outbox.db", future).await;
}
