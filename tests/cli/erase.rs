//! `outbox erase`, and its guide.

mod lists;
mod tenants;

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};

use outbox_core::{Admin, Message};
use outbox_postgres::{PostgresOptions, PostgresStore};
use outbox_sqlite::{SqliteInbox, SqliteStore};
use outbox_tests::conformance::erasing::{MARKER, personal};
use outbox_tests::postgres::TestDb;
use serde_json::json;

use crate::harness::{PATIENCE, Place, wait_for};

const GUIDE: &str = include_str!("../../docs/guides/erase.md");
const SQLITE: &str = "sqlite:./outbox.db";

/// Returns the guide's code block in `language`.
fn block(language: &str) -> &'static str {
    let (_, rest) = GUIDE
        .split_once(&format!("```{language}\n"))
        .expect("a block");
    rest.split_once("```").expect("its end").0
}

/// Starts a webhook that rejects a body with the marker, and quotes it. Returns its URL, and each
/// body that it gets.
fn webhook() -> (String, Receiver<String>) {
    fn serve(stream: &TcpStream, bodies: &Sender<String>) -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let length = |line: &String| line.strip_prefix("content-length: ")?.parse().ok();
        let body = io::read_to_string(
            reader
                .by_ref()
                .take(head.iter().find_map(length).unwrap_or(0)),
        )?;
        if head.first().is_some_and(|line| line.starts_with("POST")) {
            let _ = bodies.send(body.clone());
        }
        let status = if body.contains(MARKER) { 413 } else { 200 };
        let head = format!("connection: close\r\ncontent-length: {}", body.len());
        write!(
            reader.get_mut(),
            "HTTP/1.1 {status} X\r\n{head}\r\n\r\n{body}"
        )
    }
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
    let url = format!("http://{}/", listener.local_addr().expect("an address"));
    let (sender, bodies) = channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let _ = serve(&stream, &sender);
        }
    });
    (url, bodies)
}

fn configure(place: &Place, store: &str, webhooks: &[(&str, &str)]) {
    let mut config = format!("[store]\nurl = {store:?}\n");
    for (name, url) in webhooks {
        config +=
            &format!("[[destination]]\nname = {name:?}\ntopics = [\"*\"]\nbroker = {url:?}\n");
        if url.starts_with("http") {
            config += "options = { allow_private = true }\n";
        }
    }
    place.write("outbox.toml", config);
    place.run(&["migrate"]).ended_with(0);
}

async fn sqlite(place: &Place) -> SqliteStore {
    configure(place, SQLITE, &[]);
    let store = SqliteStore::open(place.path().join("outbox.db"));
    store.await.expect("open")
}

async fn postgres(place: &Place, database: &TestDb) -> PostgresStore {
    configure(place, database.url(), &[]);
    let store = PostgresStore::connect(PostgresOptions {
        url: database.url().to_owned(),
        ..PostgresOptions::default()
    });
    store.await.expect("connect")
}

async fn enqueue(admin: &dyn Admin, messages: &[Message]) {
    admin.import("test", 0, 1, messages).await.expect("enqueue");
}

/// A running relay holds a key blocked behind the subject's dead message.
async fn erase_a_blocker(place: &Place, store: &str, admin: &dyn Admin) {
    let (blocker, follower) = (
        personal().key("k"),
        Message::bytes("t", "follower").key("k"),
    );
    let id = blocker.id.to_string();
    enqueue(admin, &[blocker, follower]).await;
    let (url, bodies) = webhook();
    configure(place, store, &[("first", &url)]);
    let relay = place.start(&["relay"]);
    let show = || place.run(&["dead", "show", &id, "--json"]);
    let is_in = |state, destinations| {
        let statuses = show().json()["statuses"].to_string();
        (statuses.matches(state).count() == destinations).then_some(())
    };
    wait_for("a dead message", || is_in("dead", 1));
    assert!(bodies.try_iter().all(|body| body.contains(MARKER)));

    let header = format!("user={MARKER}");
    let erased = place.run(&["erase", "--header", &header, "--yes", "--json"]);
    assert_eq!(erased.ended_with(0).json()["unsent"], 1);
    assert_eq!(bodies.recv_timeout(PATIENCE).as_deref(), Ok("follower"));
    place
        .run(&["resend", "-d", "first", &id])
        .complained("no message matches");
    relay.terminate().ended_with(0);

    let (new_url, new_bodies) = webhook();
    configure(place, store, &[("first", &url), ("new", &new_url)]);
    let relay = place.start(&["relay"]);
    assert_eq!(new_bodies.recv_timeout(PATIENCE).as_deref(), Ok("follower"));
    wait_for("two discards", || is_in("discarded", 2));
    relay.terminate().ended_with(0);
    let mut rest = bodies.try_iter().chain(new_bodies.try_iter());
    assert!(rest.all(|body| body == "follower"));
    for shown in [show().stdout, erased.stdout, place.run(&["audit"]).stdout] {
        assert!(!shown.contains(MARKER), "{shown}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn relay_on_postgres_releases_the_key_and_never_sends_the_erased_message() {
    let (place, database) = (Place::new(), TestDb::new().await);
    erase_a_blocker(&place, database.url(), &postgres(&place, &database).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn relay_on_sqlite_releases_the_key_and_never_sends_the_erased_message() {
    let place = Place::new();
    erase_a_blocker(&place, SQLITE, &sqlite(&place).await).await;
}

#[cfg(feature = "mysql")]
#[tokio::test(flavor = "multi_thread")]
async fn relay_on_mariadb_releases_the_key_and_never_sends_the_erased_message() {
    use outbox_tests::mysql::{Flavor, TestDb};
    let (place, database) = (Place::new(), TestDb::new(Flavor::MariaDb).await);
    erase_a_blocker(&place, &database.url(), &database.migrated().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn guide_erases_in_the_store_and_in_an_inbox() {
    let (place, database) = (Place::new(), TestDb::new().await);
    let order = |key| Message::bytes("orders", "{}").key(key);
    let by_header = order("o-1").header("user-id", "42");
    let messages = [
        order("customer-42"),
        by_header,
        order("customer-9"),
        order("customer-7"),
    ];
    enqueue(&postgres(&place, &database).await, &messages).await;
    place.write("subjects.txt", "\u{feff}customer-8\r\n\r\ncustomer-9\r\n");
    let billing = outbox_sqlite::pool(place.path().join("billing.db"))
        .await
        .expect("open");
    SqliteInbox::new(billing.clone())
        .migrate()
        .await
        .expect("migrate");
    let letter = "INSERT INTO outbox_inbox_dead VALUES \
         (1, 'c', NULL, 't', 0, 0, CAST('customer-8' AS blob), x'', NULL, '{}', 1, 'failed', 0)";
    sqlx::query(letter)
        .execute(&billing)
        .await
        .expect("dead-letter");

    let reports = block("sh").lines().map(|line| {
        let words = line.split(' ').skip(1).map(|word| word.trim_matches('\''));
        let ran = place.run(&words.chain(["--json"]).collect::<Vec<_>>());
        let report = ran.ended_with(0).json();
        assert_eq!(report["unreachable"][0]["place"], "brokers");
        json!([
            report["dry_run"],
            report["messages"],
            report["inboxes"][0]["dead_letters"]
        ])
    });
    let reports: Vec<_> = reports.collect();
    assert_eq!(
        json!(reports),
        json!([[true, 1, null], [false, 2, null], [false, 1, 1]])
    );
    sqlx::raw_sql(block("sql"))
        .execute(database.pool())
        .await
        .expect("erase");
    let keys = sqlx::query_scalar::<_, i64>("select count(key) from outbox.message");
    assert_eq!(keys.fetch_one(database.pool()).await.expect("count"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_erased_without_valid_subjects_and_consent() {
    let (place, message) = (Place::new(), personal());
    let ids = place.write("ids.csv", format!("name,id\nada,{}\n", message.id));
    enqueue(&sqlite(&place).await, &[message]).await;
    let empty = place.write("empty.txt", "\n");
    let latin = place.write("latin.txt", b"ada\nm\xfcller\n");
    for (arguments, problem) in [
        (&["--topic", "t", "--yes"][..], "required"),
        (&["--key", "", "--yes"], "a key to erase is empty"),
        (&["--header", "user", "--yes"], "NAME=VALUE"),
        (&["--keys", &empty, "--yes"], "has no subject"),
        (
            &["--keys", &empty, "--key-column", "key", "--yes"],
            "is empty",
        ),
        (&["--keys", &latin, "--yes"], "line 2"),
        (&["--keys", &ids, "--yes"], "--key-column"),
        (
            &["--keys", &ids, "--key-column", "key", "--yes"],
            "no column",
        ),
        (&["ada", "--yes"], "with --key"),
        (
            &["--keys", "-", "--ids", "-", "--yes"],
            "cannot both read stdin",
        ),
        (
            &["--key", MARKER, "--inbox", "sqlite:./none.db", "--yes"],
            "none.db",
        ),
        (&["--key", MARKER], "confirmation required"),
    ] {
        place
            .run(&[&["erase"], arguments].concat())
            .complained(problem);
    }
    let remaining = || {
        let preview = place.run(&["erase", "--ids", &ids, "--dry-run", "--yes", "--json"]);
        preview.ended_with(0).json()["messages"].clone()
    };
    assert_eq!(remaining(), 1);
    let mut asked = place.start_at_a_terminal(&["erase", "--key", MARKER]);
    for text in ["WOULD ERASE", "backups", "[y/N]"] {
        asked.says(text);
    }
    asked.answer("y");
    assert_eq!(remaining(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_stays_in_the_database_is_named() {
    let (place, database) = (Place::new(), TestDb::new().await);
    let tombstone = Message::tombstone("t", MARKER);
    enqueue(&postgres(&place, &database).await, &[personal(), tombstone]).await;
    let table = sqlx::raw_sql("create table events (body text)").execute(database.pool());
    table.await.expect("create a table");
    let capture = "capture events --topic t --payload body";
    place
        .run(&capture.split(' ').collect::<Vec<_>>())
        .ended_with(0);
    let erased = place.run(&["erase", "--key", MARKER, "--yes"]);
    for text in [
        "- tombstones: 1.",
        "- captured tables: 1 (public.events).",
        "pg_stats",
    ] {
        assert!(
            erased.ended_with(0).stdout.contains(text),
            "{}",
            erased.stdout
        );
    }
}

/// The inbox remembers an erased letter's id, also after the retention has deleted its message.
#[tokio::test(flavor = "multi_thread")]
async fn reconcile_passes_after_a_dead_letter_is_erased() {
    let (place, database, message) = (Place::new(), TestDb::new().await, personal());
    let reference = message.id.simple().to_string().repeat(3);
    enqueue(&postgres(&place, &database).await, &[message]).await;
    configure(&place, database.url(), &[("log", "log:./log")]);
    place.run(&["relay", "--once"]).ended_with(0);
    // The second letter's message is no longer in the store.
    for reference in [reference, "7".repeat(96)] {
        let letter = "select outbox.inbox_defer('c', $1, 't', 0, 0, convert_to($2, 'UTF8'), 'x', \
             null, '{}', '{}', 0, null, 'failed', null, null, 9, 9, false)";
        let query = sqlx::query(letter).bind(reference).bind(MARKER);
        query.execute(database.pool()).await.expect("dead-letter");
    }
    let reconcile = ["reconcile", "--inbox", database.url(), "--consumer", "c"];
    let erased = place.run(&["erase", "--key", MARKER, "--yes", "--json"]);
    assert_eq!(erased.ended_with(0).json()["dead_letters"], 2);
    let report = place.run(&[&reconcile[..], &["--json"]].concat());
    let found = &report.ended_with(0).json()["ledgers"][0];
    assert_eq!(
        [&found["dead"], &found["unexpected"], &found["missing"]],
        [0; 3]
    );
}
