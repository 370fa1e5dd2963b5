//! The destination `inbox:NAME`, from `outbox init` to the rows of the consumer's queue.

use outbox_tests::mysql::{self, Flavor};
use outbox_tests::postgres;
use sqlx::AssertSqlSafe;

use super::{block, page};
use crate::harness::{Place, Ran};

enum Database {
    Postgres(postgres::TestDb),
    MySql(mysql::TestDb),
}

impl Database {
    async fn postgres() -> Self {
        Self::Postgres(postgres::TestDb::new().await)
    }

    async fn mariadb() -> Self {
        Self::MySql(mysql::TestDb::new(Flavor::MariaDb).await)
    }

    fn url(&self) -> String {
        match self {
            Self::Postgres(database) => database.url().to_owned(),
            Self::MySql(database) => database.url(),
        }
    }

    /// Counts the rows of the consumer's queue whose envelope contains `text`.
    async fn queued(&self, consumer: &str, text: &str) -> i64 {
        let count = |table| {
            format!(
                "select count(*) from {table}
                  where consumer = '{consumer}' and envelope like '%{text}%'"
            )
        };
        match self {
            Self::Postgres(database) => {
                let count = sqlx::query_scalar(AssertSqlSafe(count("outbox.inbox_deferred")));
                count.fetch_one(database.pool()).await.expect("a count")
            }
            Self::MySql(database) => database.number(&count("outbox_inbox_deferred")).await,
        }
    }
}

/// No argument may contain a space.
fn run(place: &Place, line: &str) -> Ran {
    place.run(&line.split(' ').collect::<Vec<_>>())
}

fn send(place: &Place, count: usize, flags: &str) {
    let events: String = (0..count)
        .map(|n| format!("{{\"k\":{}}}\n", n % 7))
        .collect();
    place.write("events", events);
    let line = format!("send --file events --topic orders --key-field k --restart {flags}");
    run(place, line.trim_end()).ended_with(0);
}

fn destination(name: &str, rest: &str) -> String {
    format!("[[destination]]\nname = '{name}'\ntopics = ['*']\nbroker = 'inbox:{name}'\n{rest}\n")
}

async fn init_sets_up_the_queue(database: Database) {
    let (place, url) = (Place::new(), database.url());
    let ran = run(&place, &format!("init --store {url} --consumer billing"));
    assert!(
        ran.ended_with(0)
            .stdout
            .contains("consumer named \"billing\"")
    );
    let again = run(&place, "init --broker inbox:billing --test-message --json");
    assert_eq!(again.ended_with(0).json()["file"]["action"], "unchanged");
    run(&place, "init --broker inbox:mail").ended_with(7);
    assert_eq!(database.queued("billing", "outbox.test").await, 1);

    let file = std::fs::read_to_string(place.path().join("outbox.toml")).expect("written");
    place.write(
        "outbox.toml",
        file + &destination("mail", "exactly_once = true"),
    );
    send(&place, 30, "");
    run(&place, "config check --connect").ended_with(0);
    run(&place, "relay --once").ended_with(0);
    for consumer in ["billing", "mail"] {
        assert_eq!(database.queued(consumer, "orders").await, 30);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn init_sets_up_the_queue_on_postgres() {
    init_sets_up_the_queue(Database::postgres().await).await;
}

#[cfg(feature = "mysql")]
#[tokio::test(flavor = "multi_thread")]
async fn init_sets_up_the_queue_on_mariadb() {
    init_sets_up_the_queue(Database::mariadb().await).await;
}

/// The store is the default SQLite file, and the destination is that of the manual.
async fn another_database_gets_the_messages(database: Database) {
    let (place, url, page) = (Place::new(), database.url(), page("inbox"));
    let section = page.split("## Another database").nth(1).expect("a section");
    place.write("outbox.toml", block(section, "toml"));
    let run = |line: &str| {
        let arguments: Vec<_> = line.split(' ').collect();
        place.run_with(&[("BILLING_DATABASE_URL", &url)], &arguments)
    };
    place.write("events", "{}\n{}\n");
    run("send --file events --topic orders").ended_with(0);
    let doctor = run("doctor");
    assert_ne!(doctor.code, Some(0), "{doctor:#?}");
    assert!(
        doctor.stdout.contains("outbox migrate --inbox"),
        "{doctor:#?}"
    );

    run(&format!("migrate --inbox --store {url}")).ended_with(0);
    let checked = run("config check --connect");
    assert!(
        checked
            .ended_with(0)
            .stdout
            .contains("inbox:billing?database=***")
    );
    assert!(!checked.stdout.contains(&url), "{checked:#?}");
    run("relay --once").ended_with(0);
    assert_eq!(database.queued("billing", "orders").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_postgres_database_gets_the_messages() {
    another_database_gets_the_messages(Database::postgres().await).await;
}

#[cfg(feature = "mysql")]
#[tokio::test(flavor = "multi_thread")]
async fn another_mariadb_database_gets_the_messages() {
    another_database_gets_the_messages(Database::mariadb().await).await;
}

#[cfg(feature = "mysql")]
#[tokio::test(flavor = "multi_thread")]
async fn each_of_several_stores_uses_its_own_queue() {
    let (eu, us) = (Database::postgres().await, Database::mariadb().await);
    let (place, shared) = (Place::new(), Database::postgres().await);
    run(&place, &format!("migrate --inbox --store {}", shared.url())).ended_with(0);
    let stores = format!("[stores]\neu = '{}'\nus = '{}'\n", eu.url(), us.url());
    let elsewhere = format!("options = {{ database = '{}' }}", shared.url());
    let destinations = destination("billing", "") + &destination("audit", &elsewhere);
    place.write("outbox.toml", stores + &destinations);
    run(&place, "migrate").ended_with(0);
    send(&place, 3, "--store eu");
    send(&place, 5, "--store us");
    run(&place, "config check --connect").ended_with(0);
    run(&place, "relay --once").ended_with(0);
    for (name, database, count) in [("eu", &eu, 3), ("us", &us, 5)] {
        let header = format!("\"outbox-store\":\"{name}\"");
        assert_eq!(database.queued("billing", "orders").await, count);
        assert_eq!(database.queued("billing", &header).await, count);
        assert_eq!(shared.queued("audit", &header).await, count);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn single_run_leaves_a_full_queue_without_an_outage() {
    let (place, database) = (Place::new(), Database::postgres().await);
    let url = database.url();
    run(&place, &format!("init --store {url} --consumer billing")).ended_with(0);
    send(&place, 12_000, "");
    let ran = run(&place, "relay --once --json");
    assert_eq!(ran.json()["stores"][0]["backlog"], true, "{ran:#?}");
    ran.complained("queue is full");
    assert!(!ran.stderr.contains("broker unavailable"), "{ran:#?}");
    assert!(!ran.stderr.contains("rejects"), "{ran:#?}");
    assert!((10_000..=11_000).contains(&database.queued("billing", "orders").await));
}

#[test]
fn sqlite_has_no_queue() {
    let place = Place::new();
    let init = run(&place, "init --store sqlite:a.db --consumer billing");
    init.ended_with(3)
        .complained("a SQLite store has no consumer queue");
    assert!(!place.path().join("a.db").exists());
    let elsewhere = "options = { database = 'sqlite:b.db' }";
    for (rest, error) in [
        ("", "set the option"),
        (elsewhere, "use PostgreSQL or MySQL"),
    ] {
        place.write("outbox.toml", destination("billing", rest));
        for command in ["config check", "relay"] {
            run(&place, command).ended_with(3).complained(error);
        }
    }
}
