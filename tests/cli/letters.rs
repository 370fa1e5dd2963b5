//! `outbox dead letters` and `outbox dead letter`: what a consumer dead-lettered.

use outbox_core::{Inbox, Record, TopicPartition};
use outbox_postgres::PostgresInbox;
use outbox_sqlite::SqliteInbox;
use outbox_tests::postgres::TestDb;
use serde_json::json;
use uuid::Uuid;

use crate::harness::Place;

const FIRST: Uuid = Uuid::from_u128(1);
const SECOND: Uuid = Uuid::from_u128(2);

fn record(id: Uuid, offset: i64, payload: &'static [u8]) -> Record {
    Record {
        partition: TopicPartition {
            topic: "orders.placed".into(),
            partition: 3,
        },
        offset,
        id: Some(id),
        key: Some("ada".into()),
        payload: payload.into(),
        content_type: Some("application/json".to_owned()),
        headers: [("trace".to_owned(), "t-1".to_owned())].into(),
        timestamp: chrono::Utc::now(),
    }
}

/// Two records dead-lettered by `billing` and one by `mailing`; the second one of `billing` was
/// applied since.
pub async fn fill<I: Inbox>(inbox: &I) {
    let letters = [
        ("billing", record(FIRST, 7, br#"{"cents":5}"#)),
        ("billing", record(SECOND, 8, b"\xff\x00")),
        ("mailing", record(FIRST, 7, b"plain")),
    ];
    for (consumer, record) in &letters {
        let mut tx = inbox.begin().await.expect("begun");
        let kept = inbox.dead_letter(&mut tx, consumer, record, 12, "no such account");
        kept.await.expect("kept");
        inbox.commit(tx).await.expect("committed");
    }
    let mut tx = inbox.begin().await.expect("begun");
    let accepted = inbox.accept(&mut tx, "billing", SECOND).await;
    assert!(accepted.expect("accepted"));
    inbox.commit(tx).await.expect("committed");
}

/// Redrives one letter, and checks that the broker log has the original record.
fn check_redriven(place: &Place, store: &str) {
    let redrive = |ids: &[&str]| {
        let mut arguments = vec!["dead", "redrive", "--store", store, "--broker", "log:./log"];
        arguments.extend(ids);
        place.run(&[&arguments[..], &["--json"]].concat())
    };
    let list = || {
        let list = ["dead", "letters", "--all", "--store", store, "--json"];
        place.run(&list).ended_with(0).json()["letters"].clone()
    };
    let before = list();
    let ids: Vec<String> = before
        .as_array()
        .expect("a list")
        .iter()
        .map(|letter| letter["id"].to_string())
        .collect();
    // One that is not there: nothing is done.
    redrive(&[&ids[0], "99"])
        .ended_with(8)
        .complained("dead letter 99");
    redrive(&[&SECOND.to_string()])
        .ended_with(2)
        .complained("this is a message's ID");
    assert_eq!(list(), before);
    let put = redrive(&[&ids[0], &ids[1]]).ended_with(0).json();
    assert_eq!(put["redriven"][0]["topic"], json!("orders.placed"));
    assert_eq!(put["redriven"][1]["message_id"], json!(SECOND));
    let offsets = [0, 1].map(|n| put["redriven"][n]["offset"].as_i64());
    assert_eq!(offsets, [Some(0), Some(1)], "one key, in a new log: {put}");
    assert_eq!(list(), json!([before[2]]), "two are forgotten");
    let forget = |ids: &[&str]| {
        let forget = [&["dead", "forget", "--store", store], ids].concat();
        place.run(&forget)
    };
    forget(&[&ids[2], "99"]).ended_with(8);
    assert_eq!(list(), json!([before[2]]));
    forget(&[&ids[2]]).ended_with(0);
    assert_eq!(list(), json!([]));
    let found = place.run(&[
        "log",
        "find",
        "--id",
        &FIRST.to_string(),
        "--dir",
        "log",
        "--json",
    ]);
    let found = found.ended_with(0).json();
    let record = &found["records"][0];
    assert_eq!(record["key"], json!("ada"), "{found}");
    assert_eq!(record["value"], json!("{\"cents\":5}"));
    let headers = record["headers"].to_string();
    assert!(
        headers.contains("t-1") && headers.contains("application/json"),
        "{headers}"
    );
}

/// The checks that every kind of inbox must pass.
fn check(place: &Place, store: &str) {
    let list = |more: &[&str]| {
        let mut arguments = vec!["dead", "letters", "--store", store, "--json"];
        arguments.extend(more);
        place.run(&arguments).ended_with(0).json()
    };
    let letters = list(&[]);
    let who = |list: &serde_json::Value| {
        let letters = list["letters"].as_array().expect("a list").iter();
        let who = letters.map(|l| (l["consumer"].clone(), l["offset"].clone()));
        who.collect::<Vec<_>>()
    };
    let (billing, mailing) = (json!("billing"), json!("mailing"));
    assert_eq!(
        who(&letters),
        [(billing.clone(), json!(7)), (mailing.clone(), json!(7))]
    );
    let first = &letters["letters"][0];
    assert_eq!(first["message_id"], json!(FIRST));
    assert_eq!(
        (&first["attempts"], &first["error"]),
        (&json!(12), &json!("no such account"))
    );
    assert_eq!(
        (&first["topic"], &first["partition"]),
        (&json!("orders.placed"), &json!(3))
    );
    assert_eq!(letters["next"], json!(null));
    assert_eq!(
        who(&list(&["--consumer", "mailing"])),
        [(mailing, json!(7))]
    );
    let all = list(&["--all", "--limit", "2"]);
    assert_eq!(
        who(&all),
        [(billing.clone(), json!(7)), (billing, json!(8))]
    );
    let next = all["next"].to_string();
    assert_eq!(who(&list(&["--all", "--after", &next])).len(), 1);

    let id = first["id"].to_string();
    let shown = place.run(&["dead", "letter", &id, "--store", store, "--json"]);
    let shown = shown.ended_with(0).json();
    assert_eq!(
        (&shown["payload"], &shown["key"]),
        (&json!({"cents": 5}), &json!("ada"))
    );
    assert_eq!(shown["headers"], json!({"trace": "t-1"}));
    let bytes = place.run(&["dead", "letter", &next, "--store", store]);
    assert!(bytes.ended_with(0).stdout.contains("ff00"), "{bytes:?}");
    place
        .run(&["dead", "letter", "99", "--store", store])
        .ended_with(8)
        .complained("dead letter 99");
    let groups = list(&["--groups", "--all"])["groups"].clone();
    let of = |group: &serde_json::Value| (group["consumer"].clone(), group["messages"].clone());
    assert_eq!(of(&groups[0]), (json!("billing"), json!(2)), "{groups}");
    assert_eq!(of(&groups[1]), (json!("mailing"), json!(1)), "{groups}");
    check_redriven(place, store);
}

/// 101 records dead-lettered for two causes, the last one without a message's id.
async fn fill_with_causes(inbox: &SqliteInbox) {
    let mut tx = inbox.begin().await.expect("begun");
    for n in 0..101 {
        let mut record = record(Uuid::from_u128(n + 1), n as i64, b"{}");
        record.id = record.id.filter(|_| n < 100);
        record.key = Some(format!("customer-{}", n % 7).into());
        let error = match n % 2 {
            0 => format!("order {n} has no customer"),
            _ => "timed out".to_owned(),
        };
        let kept = inbox.dead_letter(&mut tx, "billing", &record, 12, &error);
        kept.await.expect("kept");
    }
    inbox.commit(tx).await.expect("committed");
}

#[tokio::test]
async fn those_of_one_cause_are_put_back_or_forgotten_together() {
    let place = Place::new();
    let file = place.path().join("billing.db");
    let inbox = SqliteInbox::new(outbox_sqlite::pool(&file).await.expect("opens"));
    inbox.migrate().await.expect("migrated");
    fill_with_causes(&inbox).await;
    let run = |more: &[&str]| {
        let arguments = [&["dead"], more, &["--store", "sqlite:billing.db", "--json"]];
        place.run(&arguments.concat())
    };
    let counts = || {
        let groups = run(&["letters", "--groups"]).ended_with(0).json()["groups"].clone();
        let groups = groups.as_array().expect("a list").clone();
        let count = |g: &serde_json::Value| (g["cause"].to_string(), g["messages"].as_u64());
        groups.iter().map(count).collect::<Vec<_>>()
    };
    let (orders, slow) = ("\"order … has no customer\"", "\"timed out\"");
    let of = |cause: &str, messages| (cause.to_owned(), Some(messages));
    assert_eq!(counts(), [of(orders, 51), of(slow, 50)]);

    let groups = run(&["letters", "--groups"]).json()["groups"].clone();
    let group = groups[0]["group"].as_str().expect("a name").to_owned();
    let redrive = ["redrive", "--group", &group, "--broker", "log:./log"];
    let planned = run(&[&redrive[..], &["--dry-run"]].concat());
    assert_eq!(planned.ended_with(0).json()["letters"], json!(51));
    // The letter without an id would look like a new record. It is reported, and does not block the
    // others.
    let put = run(&redrive).ended_with(1).json();
    assert_eq!(put["redriven"].as_array().map(Vec::len), Some(50));
    assert!(
        put["left"][0]["reason"]
            .to_string()
            .contains("no message ID"),
        "{put}"
    );
    assert_eq!(counts(), [of(slow, 50), of(orders, 1)]);
    let find = ["log", "find", "--dir", "log", "--id"];
    for n in [1, 3, 5, 99] {
        let id = Uuid::from_u128(n).to_string();
        let found = place.run(&[&find[..], &[&id, "--json"]].concat());
        let stored = &found.ended_with(0).json()["records"][0];
        let reported = &put["redriven"][n as usize / 2];
        assert_eq!(reported["message_id"], json!(id));
        for field in ["partition", "offset"] {
            assert!(reported[field].is_u64(), "{reported}");
            assert_eq!(reported[field], stored[field], "{reported} {stored}");
        }
    }

    let forget = ["forget", "--error", "timed"];
    run(&forget).ended_with(7).complained("--yes");
    assert_eq!(counts(), [of(slow, 50), of(orders, 1)]);
    run(&[&forget[..], &["--yes"]].concat()).ended_with(0);
    assert_eq!(counts(), [of(orders, 1)]);
}

#[tokio::test]
async fn in_sqlite() {
    let place = Place::new();
    let file = place.path().join("billing.db");
    let inbox = SqliteInbox::new(outbox_sqlite::pool(&file).await.expect("opens"));
    inbox.migrate().await.expect("migrated");
    fill(&inbox).await;
    check(&place, "sqlite:billing.db");
}

#[tokio::test]
async fn in_postgres() {
    let (place, database) = (Place::new(), TestDb::new().await);
    let inbox = PostgresInbox::new(database.pool().clone());
    inbox.migrate().await.expect("migrated");
    fill(&inbox).await;
    check(&place, database.url());
}

#[tokio::test]
async fn a_database_without_an_inbox_is_told() {
    let (place, database) = (Place::new(), TestDb::new().await);
    for store in ["sqlite:none.db", database.url()] {
        place
            .run(&["dead", "letters", "--store", store])
            .ended_with(6);
    }
    let (server, _) = database.url().rsplit_once('/').expect("a database's name");
    place
        .run(&[
            "dead",
            "letters",
            "--store",
            &format!("{server}/no_such_database"),
        ])
        .ended_with(7)
        .complained("create the database");
    place
        .run(&["dead", "letters", "--store", "postgres://foo@"])
        .ended_with(3)
        .complained("store.url");
}

#[tokio::test]
async fn redrive_keeps_a_tombstone_and_its_binary_key() {
    let place = Place::new();
    let file = place.path().join("billing.db");
    let inbox = SqliteInbox::new(outbox_sqlite::pool(&file).await.expect("opens"));
    inbox.migrate().await.expect("migrated");
    let mut tombstone = record(FIRST, 7, b"");
    tombstone.key = Some(b"\xff\x00"[..].into());
    tombstone.mark_null_value(true);
    let mut tx = inbox.begin().await.expect("begun");
    let kept = inbox.dead_letter(&mut tx, "billing", &tombstone, 12, "no such account");
    kept.await.expect("kept");
    inbox.commit(tx).await.expect("committed");

    let addresses = ["--store", "sqlite:billing.db", "--broker", "log:./log"];
    let redrive = [&["dead", "redrive", "1"][..], &addresses].concat();
    place.run(&redrive).ended_with(0);
    let id = FIRST.to_string();
    let found = place.run(&["log", "find", "--id", &id, "--dir", "log", "--json"]);
    let found = found.ended_with(0).json();
    let stored = &found["records"][0];
    assert_eq!(stored["value"], json!(null), "{found}");
    assert_eq!(stored["key"], json!({"hex": "ff00"}), "{found}");
}
