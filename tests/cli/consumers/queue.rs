//! The operator's commands on a destination that delivers to a consumer's queue. The tests play the
//! consumer through its SQL functions.

use outbox_tests::mysql::{self, Flavor};
use outbox_tests::postgres;
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, Executor};

use crate::harness::{Place, wait_for};

enum Database {
    Postgres(postgres::TestDb),
    MySql(mysql::TestDb),
}

/// How the handler fails: the last arguments of `inbox_requeue`, from the wait on.
const UNAVAILABLE: &str = "null, null, 12, false, false";
const LAST_BUT_ONE: &str = "3600000, null, 2, true, false";
const DEAD: &str = "null, null, 12, true, false";
const DEAD_AND_BLOCKING: &str = "null, null, 12, true, true";

impl Database {
    async fn new(flavor: Option<Flavor>) -> Self {
        match flavor {
            None => Self::Postgres(postgres::TestDb::new().await),
            Some(flavor) => Self::MySql(mysql::TestDb::new(flavor).await),
        }
    }

    fn url(&self) -> String {
        match self {
            Self::Postgres(database) => database.url().to_owned(),
            Self::MySql(database) => database.url(),
        }
    }

    /// Runs the statements of this server. `outbox.` also stands for MySQL's `outbox_`.
    async fn either(&self, on_postgres: &str, on_mysql: &str) {
        match self {
            Self::Postgres(database) => {
                let done = database.pool().execute(AssertSqlSafe(on_postgres));
                let done = done.await;
                done.unwrap_or_else(|error| panic!("{on_postgres}: {error}"));
            }
            Self::MySql(database) => database.run(&on_mysql.replace("outbox.", "outbox_")).await,
        }
    }

    async fn run(&self, sql: &str) {
        self.either(sql, sql).await;
    }

    async fn call(&self, call: &str) {
        let (select, call) = (format!("select {call}"), format!("call {call}"));
        self.either(&select, &call).await;
    }

    /// Returns the payloads that can be applied now, and releases them again.
    async fn fetch(&self) -> Vec<String> {
        let run = "1".repeat(32);
        let fetch = |rows: u32| format!("inbox_fetch('billing', '{run}', '', {rows})");
        let payloads: Vec<Vec<u8>> = match self {
            Self::Postgres(database) => {
                let sql = format!("select payload from outbox.{}", fetch(99));
                let rows = sqlx::query_scalar(AssertSqlSafe(sql)).fetch_all(database.pool());
                rows.await.expect("fetch")
            }
            Self::MySql(database) => {
                let sql = AssertSqlSafe(format!("call outbox_{}", fetch(99)));
                let rows = database.pool().fetch_all(sql).await.expect("fetch");
                rows.iter().map(|row| sqlx::Row::get(row, 6)).collect()
            }
        };
        self.call(&format!("outbox.{}", fetch(0))).await;
        let text = |payload| String::from_utf8(payload).expect("a number");
        let mut payloads: Vec<_> = payloads.into_iter().map(text).collect();
        payloads.sort();
        payloads
    }

    async fn start_consumer(&self) {
        self.call("outbox.inbox_heartbeat('billing', 'one', 'start', 0)")
            .await;
    }

    /// Calls `function` for the queued message whose payload is `n`. `arguments` has `@` before the
    /// names of its reference, key, payload and envelope.
    async fn with_message(&self, n: u32, function: &str, arguments: &str) {
        let from = format!("from outbox.inbox_deferred where payload = '{n}'");
        let on_postgres = format!(
            "select outbox.{function}('billing', {}) from (select replace(concat(message_id, copy, \
             lane), '-', '') as reference, * {from}) m",
            arguments.replace('@', "")
        );
        let on_mysql = format!(
            "begin; select lower(hex(concat(message_id, copy, lane))), record_key, payload, envelope \
             into @reference, @key, @payload, @envelope {from}; \
             call outbox.{function}('billing', {arguments}); commit"
        );
        self.either(&on_postgres, &on_mysql).await;
    }

    async fn apply(&self, n: u32) {
        self.with_message(n, "inbox_claim", "@reference, 0, false, 1000")
            .await;
    }

    async fn fail(&self, n: u32, how: &str) {
        let arguments = format!(
            "@reference, 'orders.placed', 0, {n}, @key, @payload, 'application/json', '{{}}', \
             @envelope, 1700000000000, 0, 'the bank is down', {how}"
        );
        self.with_message(n, "inbox_requeue", &arguments).await;
    }

    async fn drop_from_queue(&self, n: u32) {
        let delete = format!("delete from outbox.inbox_deferred where payload = '{n}'");
        self.run(&delete).await;
    }
}

struct Shop {
    place: Place,
    store: Database,
}

impl Shop {
    /// Delivers one message for each of `keys`, whose payloads count from 1.
    async fn new(flavor: Option<Flavor>, elsewhere: Option<&Database>, keys: &[&str]) -> Self {
        let (place, store) = (Place::new(), Database::new(flavor).await);
        let mut file = format!(
            "[store]\nurl = {:?}\nallow_non_durable = true\n[[destination]]\nname = \"billing\"\n\
             topics = [\"*\"]\nbroker = \"inbox:billing\"\n",
            store.url()
        );
        if let Some(inbox) = elsewhere {
            file += &format!("options = {{ database = {:?} }}\n", inbox.url());
            let migrate = ["migrate", "--store", &inbox.url()];
            place.run(&migrate).ended_with(0);
        }
        place.write("outbox.toml", file);
        let shop = Self { place, store };
        shop.json("migrate", 0);
        for (n, key) in (1..).zip(keys) {
            let enqueue = format!("outbox.enqueue('orders.placed', '{n}', '{key}')");
            shop.store.call(&enqueue).await;
        }
        shop.json("relay --once", 0);
        shop
    }

    #[track_caller]
    fn json(&self, line: &str, code: i32) -> Value {
        let arguments: Vec<&str> = line.split(' ').chain(["--json"]).collect();
        self.place.run(&arguments).ended_with(code).json()
    }

    /// Returns the texts of the problems of the consumer.
    fn problems(&self) -> String {
        let status = self.json("status", 0);
        let problems = status["problems"].as_array().expect("a list").iter();
        let own = problems.filter(|problem| problem["consumer"] == "billing");
        own.map(|problem| problem["text"].to_string()).collect()
    }

    /// Returns the arrived, under way, dead and missing messages of the only ledger.
    #[track_caller]
    fn reconcile(&self, flags: &str, code: i32) -> Value {
        let report = self.json(&format!("reconcile --late 0s --never-pruned{flags}"), code);
        let [ledger] = &report["ledgers"].as_array().expect("a list")[..] else {
            panic!("not one ledger: {report}");
        };
        assert_eq!(ledger["name"], "consumer billing");
        json!(["arrived", "under_way", "dead", "missing"].map(|count| &ledger[count]))
    }
}

async fn status_and_alerts_follow_the_consumer(flavor: Option<Flavor>) {
    let shop = Shop::new(flavor, None, &["a", "b", "c"]).await;
    let inbox = &shop.store;
    assert!(shop.problems().contains("has never started"));
    assert_eq!(shop.json("status", 0)["consumers"][0]["waiting"], 3);

    inbox.start_consumer().await;
    assert_eq!(shop.problems(), "", "a queue is no failure");

    inbox.fail(1, UNAVAILABLE).await;
    inbox.fail(2, LAST_BUT_ONE).await;
    let problems = shop.problems();
    assert!(problems.contains("the bank is down"), "{problems}");
    assert!(!problems.contains("will soon dead-letter"), "{problems}");

    let on_postgres =
        "update outbox.inbox_lane set trouble_since = trouble_since - interval '6 min'";
    let on_mysql = "update outbox.inbox_deferred set troubled_at = troubled_at - interval 6 minute";
    inbox.either(on_postgres, on_mysql).await;
    let problems = shop.problems();
    assert!(
        problems.contains("soon dead-letter 1 message"),
        "{problems}"
    );
    let relay = shop.place.start_logging(&["relay"], "relay.log");
    wait_for("both alerts", || {
        let log = std::fs::read_to_string(shop.place.path().join("relay.log")).ok()?;
        (log.contains("soon dead-letter") && log.contains("has postponed 1 message")).then_some(())
    });
    relay.terminate().ended_with(0);
}

async fn letters_are_redriven_and_forgotten_without_a_broker(flavor: Option<Flavor>) {
    let shop = Shop::new(flavor, None, &["a", "a", "b", "b", "c"]).await;
    let inbox = &shop.store;
    inbox.start_consumer().await;
    for (n, how) in [(1, DEAD_AND_BLOCKING), (3, DEAD_AND_BLOCKING), (5, DEAD)] {
        inbox.fail(n, how).await;
    }
    assert!(inbox.fetch().await.is_empty());
    let letters = shop.json("dead letters", 0);
    let id = |at: usize| &letters["letters"][at]["id"];

    shop.json(&format!("dead forget {}", id(1)), 0);
    assert_eq!(inbox.fetch().await, ["4"]);

    let redriven = shop.json(&format!("dead redrive {}", id(0)), 0);
    assert_eq!(redriven["redriven"][0]["queued"], true, "{redriven}");
    // The flag is accepted, and its broker is not needed.
    let put = &shop.json("dead redrive --all --broker log:./log", 0)["redriven"][0];
    assert_eq!(json!([put["partition"], put["offset"]]), json!([0, 5]));
    assert!(!shop.place.path().join("log").exists());
    assert_eq!(shop.json("dead letters", 0)["letters"], json!([]));
    assert_eq!(shop.reconcile("", 1), json!([0, 4, 1, 0]));
    for n in [1, 2, 4, 5] {
        inbox.apply(n).await;
    }
    assert_eq!(shop.reconcile("", 1), json!([4, 0, 1, 0]));
}

async fn reconcile_finds_only_the_lost_message(flavor: Option<Flavor>) {
    let shop = Shop::new(
        flavor,
        None,
        &["applied", "queued", "expired", "erased", "lost"],
    )
    .await;
    let inbox = &shop.store;
    assert_eq!(shop.reconcile("", 0), json!([0, 5, 0, 0]));
    inbox.apply(1).await;
    let expire = "update outbox.message set expires_at = created_at where payload = '3'";
    inbox.run(expire).await;
    inbox.drop_from_queue(3).await;
    assert_eq!(shop.json("erase --key erased --yes", 0)["dead_letters"], 1);
    assert_eq!(shop.reconcile("", 0), json!([1, 2, 0, 0]));

    inbox.drop_from_queue(5).await;
    assert_eq!(shop.reconcile("", 1), json!([1, 1, 0, 1]));
    shop.reconcile(" --resend --yes", 0);
    shop.json("relay --once", 0);
    assert_eq!(inbox.fetch().await, ["2", "5"]);
}

async fn an_inbox_in_another_database_is_watched_and_erased(flavor: Option<Flavor>) {
    let inbox = Database::new(flavor).await;
    let shop = Shop::new(flavor, Some(&inbox), &["a", "b"]).await;
    assert!(shop.problems().contains("has never started"));
    assert_eq!(shop.reconcile("", 0), json!([0, 2, 0, 0]));

    let erased = shop.json("erase --key a --yes", 0);
    assert_eq!(erased["inboxes"][0]["dead_letters"], 1, "{erased}");
    assert_eq!(inbox.fetch().await, ["2"]);

    shop.place.write("outbox.toml", "");
    let erase = format!("erase --key b --yes --store {}", shop.store.url());
    let erased = shop.json(&erase, 1);
    assert_eq!(erased["not_erased"][0]["destination"], "billing");
    shop.json(&format!("{erase} --inbox {}", inbox.url()), 0);
    assert!(inbox.fetch().await.is_empty());
}

macro_rules! on_each_server {
    ($($case:ident),*) => {$(
        mod $case {
            #[tokio::test]
            async fn postgres() {
                super::$case(None).await;
            }

            #[cfg(feature = "mysql")]
            #[tokio::test]
            async fn mysql() {
                super::$case(Some(super::Flavor::MYSQL)).await;
            }

            #[cfg(feature = "mysql")]
            #[tokio::test]
            async fn mariadb() {
                super::$case(Some(super::Flavor::MariaDb)).await;
            }
        }
    )*};
}

// These come after the macro, which they use.
mod failures;
mod inboxes;

on_each_server!(
    status_and_alerts_follow_the_consumer,
    letters_are_redriven_and_forgotten_without_a_broker,
    reconcile_finds_only_the_lost_message,
    an_inbox_in_another_database_is_watched_and_erased
);

#[tokio::test]
async fn a_letter_of_a_consumer_without_a_queue_is_kept_until_a_broker_is_given() {
    let shop = Shop::new(None, None, &[]).await;
    let letter = "outbox.dead_letter('mail', gen_random_uuid(), 'orders.placed', 0, 0, null, '{}', \
        'application/json', null, 12, 'a bug')";
    shop.store.call(letter).await;
    let redrive = shop.place.run(&["dead", "redrive", "--all"]);
    redrive.ended_with(2).complained("--broker");
    let redriven = shop.json("dead redrive --all --broker log:./log", 0);
    assert_eq!(redriven["redriven"][0]["queued"], false, "{redriven}");
}
