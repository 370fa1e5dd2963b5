//! Grouping failures by cause, repairing them, and the audit log.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use sqlx::SqlitePool;

use crate::harness::{Place, wait_for};
use crate::reconcile::{MESSAGES, TAIL, delivered, relay_until};

const FAILED_AGAIN: i32 = 1;
const USAGE: i32 = 2;
const CONFIG: i32 = 3;
const INPUT: i32 = 4;
const REFUSED: i32 = 7;
const NOT_FOUND: i32 = 8;

/// Failures a minute apart, with two causes: every third message is for a missing order.
const FAILED: &str = "insert into outbox_delivery (destination, seq, topic, key, state, attempts, last_error, redelivery, \
     blocks_key, updated_at) select 'orders', seq, topic, key, 'dead', 9, case seq % 3 \
     when 0 then 'HTTP 404: no order ' || seq else 'HTTP 500: request 0' || hex(randomblob(8)) end, 0, 0, \
     1767225600000000 + seq * 60000000 from outbox_message";

async fn failed() -> Place {
    let place = delivered("sqlite:./outbox.db");
    let pool: SqlitePool = outbox_sqlite::pool(place.path().join("outbox.db"))
        .await
        .expect("opened");
    sqlx::query(FAILED).execute(&pool).await.expect("written");
    pool.close().await;
    place
}

#[tokio::test]
async fn failures_of_one_cause_are_sent_again_together_and_it_is_noted() {
    let place = failed().await;
    let groups = || {
        place
            .run(&["dead", "groups", "--json"])
            .ended_with(0)
            .json()["groups"]
            .clone()
    };
    let found = groups();
    assert_eq!(found.as_array().map(Vec::len), Some(2), "{found}");
    let (broken, unknown) = (&found[0], &found[1]);
    assert_eq!(
        (&broken["messages"], &unknown["messages"]),
        (&20.into(), &10.into())
    );
    assert_eq!(broken["cause"], "HTTP 500: request …", "{found}");
    assert_eq!(unknown["first"], "2026-01-01T00:03:00Z", "{found}");
    assert_eq!(unknown["last"], "2026-01-01T00:30:00Z", "{found}");
    let text = place.run(&["dead", "groups"]).ended_with(0).stdout.clone();
    assert!(text.contains("HTTP 404: no order …"), "{text}");

    let group = broken["group"].as_str().expect("a name");
    let resend = ["dead", "resend", "-d", "orders", "--group", group];
    let preview = place.run(&[&resend[..], &["--dry-run", "--json"]].concat());
    assert_eq!(preview.ended_with(0).json()["messages"], 20);
    place.run(&resend).ended_with(0);
    relay_until(&place, MESSAGES + 20);
    let left = groups();
    assert_eq!(left.as_array().map(Vec::len), Some(1), "{left}");

    let discard = ["dead", "discard", "-d", "orders", "--error", "no order"];
    place
        .run(&discard)
        .ended_with(REFUSED)
        .complained("10 messages");
    place
        .run(&[&discard[..], &["--yes"]].concat())
        .ended_with(0);
    let relay = place.start(&["relay"]);
    wait_for("the relay gives them up", || {
        groups().as_array()?.is_empty().then_some(())
    });
    relay.terminate().ended_with(0);

    let audit = place
        .run(&["audit", "--limit", "2", "--json"])
        .ended_with(0)
        .json();
    let decisions = audit["decisions"].as_array().expect("decisions");
    let told = decisions
        .iter()
        .map(|d| (d["action"].as_str(), d["messages"].as_u64()));
    let expected = [(Some("discard"), Some(10)), (Some("resend"), Some(20))];
    assert_eq!(told.collect::<Vec<_>>(), expected, "{audit}");
    let text = place.run(&["audit"]).ended_with(0).stdout.clone();
    assert!(text.contains("resend"), "{text}");
    assert!(text.contains("cause: HTTP 404: no order …"), "{text}");
}

#[tokio::test]
async fn what_is_wrong_in_dead_messages_is_mended_and_the_messages_stay() {
    let place = failed().await;
    let listed = place.run(&["dead", "list", "--json"]).ended_with(0).json();
    let id = listed["exceptions"][0]["id"]
        .as_str()
        .expect("an id")
        .to_owned();
    let shown = place
        .run(&["dead", "show", &id])
        .ended_with(0)
        .stdout
        .clone();
    assert!(shown.contains("dead after 9 attempts: HTTP "), "{shown}");
    let steps = r#"[{"op":"test","path":"/payload/id","value":2},{"op":"add","path":"/payload/mended","value":true}]"#;
    let many = [
        "dead", "edit", "-d", "orders", "--error", "no order", "--yes", "--patch",
    ];
    // Each of them is validated before one is changed.
    let refused = place.run(&[&many[..], &[steps]].concat());
    refused.ended_with(INPUT).complained("/payload/id is");
    let steps = r#"[{"op":"add","path":"/payload/mended","value":true}]"#;
    let said = place.run(&[&many[..], &[steps, "--json"]].concat());
    assert_eq!(said.ended_with(0).json()["messages"], 10);

    let mut by_hand = place.command(&["dead", "edit", "-d", "orders", &id]);
    by_hand.env("VISUAL", "sed -i 's/\"id\": 0/\"id\": 1000/'");
    place.start_command(by_hand).output().ended_with(0);
    let shown = place
        .run(&["dead", "show", &id, "--json"])
        .ended_with(0)
        .json();
    assert_eq!(shown["payload"]["id"], 0, "{shown}");
    assert_eq!(shown["edits"][0]["payload"]["id"], 1000, "{shown}");
    let audit = place.run(&["audit"]).ended_with(0).stdout.clone();
    for patch in [
        steps,
        r#"[{"op":"replace","path":"/payload/id","value":1000}]"#,
    ] {
        assert!(audit.contains(&format!("patch: {patch}")), "{audit}");
    }

    relay_until(&place, MESSAGES + 11);
    let records = place.run(&TAIL).ended_with(0).stdout.clone();
    assert_eq!(records.matches("mended").count(), 10, "{records}");
    // Ids and times can contain the bare number.
    assert_eq!(records.matches("\":1000").count(), 1, "{records}");
}

/// An operator repeats the command after a dropped connection.
#[tokio::test]
async fn what_was_edited_and_not_sent_yet_is_not_edited_again() {
    let place = failed().await;
    let listed = place.run(&["dead", "list", "--json"]).ended_with(0).json();
    let [first, second] = [0, 1].map(|at| listed["exceptions"][at]["id"].as_str());
    let steps = r#"[{"op":"move","from":"/payload/id","path":"/payload/number"}]"#;
    let edit = |which: &[&str]| {
        let edit = ["dead", "edit", "-d", "orders", "--json", "--patch", steps];
        let said = place.run(&[&edit[..], which].concat());
        let said = said.ended_with(0).json();
        (said["messages"].as_u64(), said["waiting"].as_u64())
    };
    let begun = [first.expect("an id"), second.expect("an id")];
    assert_eq!(edit(&begun), (Some(2), Some(0)));
    let rest = Some(MESSAGES as u64 - 2);
    assert_eq!(edit(&["--all", "--yes"]), (rest, Some(2)));
    assert_eq!(edit(&["--all", "--yes"]), (Some(0), Some(30)));
}

/// This applies to messages that are selected by id.
#[tokio::test]
async fn messages_that_are_not_there_are_named_and_the_others_sent() {
    const UNKNOWN: &str = "01890000-0000-7000-8000-000000000000";
    let place = failed().await;
    let listed = place.run(&["dead", "list", "--json"]).ended_with(0).json();
    let rows = listed["exceptions"].as_array().expect("rows");
    let mut named: Vec<&str> = rows.iter().filter_map(|row| row["id"].as_str()).collect();
    let there = named.len();
    named.insert(7, UNKNOWN);
    for command in [&["resend"][..], &["dead", "resend"], &["dead", "unblock"]] {
        let said = place.run(&[command, &["-d", "orders", "--json"], &named].concat());
        let said = said.ended_with(NOT_FOUND).json();
        assert_eq!(said["messages"], there, "{said}");
        assert_eq!(said["unknown"], serde_json::json!([UNKNOWN]), "{said}");
    }
}

/// The confirmation does not cover messages that died later.
#[tokio::test]
async fn only_those_are_given_up_whose_number_was_shown() {
    let place = failed().await;
    let pool: SqlitePool = outbox_sqlite::pool(place.path().join("outbox.db"))
        .await
        .expect("opened");
    let sent = "delete from outbox_delivery where seq > 12";
    sqlx::query(sent).execute(&pool).await.expect("written");
    let mut asked = place.start_at_a_terminal(&["dead", "discard", "-d", "orders", "--all"]);
    asked.says("Permanently discard 12 messages at \"orders\"? [y/N]");
    let more = format!("{FAILED} where seq > 12");
    sqlx::query(sqlx::AssertSqlSafe(more))
        .execute(&pool)
        .await
        .expect("written");
    asked.answer("y");
    let given_up =
        "select sum(json_array_length(seqs)) from outbox_request where action = 'discard'";
    let given_up: i64 = sqlx::query_scalar(given_up)
        .fetch_one(&pool)
        .await
        .expect("read");
    assert_eq!(given_up, 12);
    pool.close().await;
}

#[tokio::test]
async fn failures_are_picked_by_time_topic_key_and_text() {
    let place = failed().await;
    let picked = |filter: &[&str]| {
        let resend = ["dead", "resend", "-d", "orders", "--dry-run", "--json"];
        place.run(&[&resend[..], filter].concat())
    };
    let window = [
        "--failed-between",
        "2026-01-01T00:05:00Z",
        "2026-01-01T00:15:00Z",
    ];
    for (filter, messages) in [
        // The window includes both of its ends.
        (&window[..], 11),
        (&[&window[..], &["--error", "HTTP 404"]].concat(), 4),
        (&["--topic", "orders.*"], 30),
        (&["--topic", "orders.*", "--since", "1h"], 30),
    ] {
        let said = picked(filter).ended_with(0).json();
        assert_eq!(said["messages"], messages, "{filter:?}");
    }
    for (filter, exit, text) in [
        (&["--key", "nobody"][..], NOT_FOUND, "no message matches"),
        (
            &["--failed-between", "1h", "2h"],
            CONFIG,
            "the range ends before it begins",
        ),
        (&["--failed-between", "1h"], USAGE, "2 values required"),
        (&["--since", "1h"], USAGE, "required"),
        (
            &["01890000-0000-7000-8000-000000000000", "--topic", "a"],
            USAGE,
            "cannot be used with",
        ),
    ] {
        picked(filter).ended_with(exit).complained(text);
    }
}

/// A webhook receiver that accepts a set number of messages, and permanently rejects the others.
struct Receiver {
    url: String,
    takes: Arc<AtomicUsize>,
}

impl Receiver {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}/", listener.local_addr().expect("an address"));
        let takes = Arc::new(AtomicUsize::new(0));
        let left = takes.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // A client may disconnect early.
                let _ = answer(stream, &left);
            }
        });
        Self { url, takes }
    }
}

fn answer(stream: TcpStream, left: &AtomicUsize) -> std::io::Result<()> {
    let mut request = BufReader::new(stream);
    let (mut length, mut line) = (0, String::new());
    request.read_line(&mut line)?;
    let is_message = line.starts_with("POST");
    while !line.trim().is_empty() {
        line.clear();
        request.read_line(&mut line)?;
        if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().unwrap_or(0);
        }
    }
    request.read_exact(&mut vec![0; length])?;
    let takes = |left: usize| left.checked_sub(1);
    let taken = !is_message
        || left
            .try_update(Ordering::SeqCst, Ordering::SeqCst, takes)
            .is_ok();
    let status = if taken {
        "204 No Content"
    } else {
        "413 Content Too Large"
    };
    let answer = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    request.get_mut().write_all(answer.as_bytes())
}

#[test]
fn one_message_is_tried_before_the_others_which_stop_when_the_error_returns() {
    let receiver = Receiver::start();
    let place = Place::new();
    place.write(
        "outbox.toml",
        format!(
            "[store]\nurl = \"sqlite:./outbox.db\"\n[[destination]]\nname = \"orders\"\ntopics = [\"*\"]\n\
             broker = {:?}\n[destination.options]\nallow_private = true\n",
            receiver.url
        ),
    );
    let lines: String = (0..10).map(|id| format!("{{\"id\":{id}}}\n")).collect();
    let file = place.write("orders.ndjson", lines);
    place.run(&["migrate"]).ended_with(0);
    place
        .run(&["send", "--file", &file, "--topic", "orders"])
        .ended_with(0);
    let relay = place.start(&["relay"]);
    let dead = || {
        let status = place.run(&["status", "--json"]).ended_with(0).json();
        status["destinations"][0]["dead"].as_u64().unwrap_or(0)
    };
    wait_for("all are refused", || (dead() == 10).then_some(()));

    let trial = [
        "dead", "resend", "-d", "orders", "--error", "413", "--trial",
    ];
    place.run(&trial).ended_with(FAILED_AGAIN).complained("413");
    assert_eq!(dead(), 10, "nothing but the first was tried");

    // That the relay has applied the request does not prove delivery.
    let again = ["resend", "-d", "orders", "--since", "1h", "--yes", "--wait"];
    place.run(&again).ended_with(FAILED_AGAIN).complained("413");
    wait_for("all are refused again", || (dead() == 10).then_some(()));

    receiver.takes.store(4, Ordering::SeqCst);
    let slowly = place.run(&[&trial[..], &["--rate", "1"]].concat());
    slowly
        .ended_with(FAILED_AGAIN)
        .complained("messages was cancelled");
    assert_eq!(dead(), 6);

    receiver.takes.store(usize::MAX, Ordering::SeqCst);
    let said = place
        .run(&[&trial[..], &["--json"]].concat())
        .ended_with(0)
        .json();
    assert_eq!(said["messages"], 6, "{said}");
    assert_eq!(dead(), 0);
    relay.terminate().ended_with(0);
}
