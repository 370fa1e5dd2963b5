//! The repair commands on held messages, whose failures use no attempts.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use outbox_tests::postgres;
use serde_json::{Value, json};

use crate::harness::{Place, Ran, wait_for};

const FAILED_AGAIN: i32 = 1;
const USAGE: i32 = 2;
const CONFIG: i32 = 3;
const REFUSED: i32 = 7;
const NOT_FOUND: i32 = 8;

#[derive(Default)]
struct Hook {
    /// It asks for an hour's pause.
    is_down: bool,
    requests: usize,
    accepted: Vec<Value>,
}

/// Rejects a body that contains `bad`.
fn serve(stream: &TcpStream, hook: &Mutex<Hook>) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let length = |line: &String| line.strip_prefix("content-length: ")?.parse().ok();
    let (length, mut body) = (head.iter().find_map(length).unwrap_or(0), String::new());
    reader.by_ref().take(length).read_to_string(&mut body)?;
    let mut hook = hook.lock().expect("the hook");
    hook.requests += usize::from(length > 0);
    let status = if hook.is_down && length > 0 {
        "503 Service Unavailable\r\nretry-after: 3600"
    } else if body.contains("bad") {
        "422 Unprocessable Content"
    } else {
        hook.accepted.extend(serde_json::from_str(&body).ok());
        "200 OK"
    };
    let response = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    reader.get_mut().write_all(response.as_bytes())
}

struct Scene {
    place: Place,
    hook: Arc<Mutex<Hook>>,
}

impl Scene {
    fn new(store: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
        let url = format!("http://{}/", listener.local_addr().expect("an address"));
        let (place, hook) = (Place::new(), Arc::<Mutex<Hook>>::default());
        let served = hook.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let _ = serve(&stream, &served);
            }
        });
        let config = format!(
            "[store]\nurl = {store:?}\n[[destination]]\nname = \"d\"\ntopics = [\"*\"]\n\
             broker = {url:?}\noptions = {{ allow_private = true }}\n"
        );
        place.write("outbox.toml", config);
        place.run(&["migrate"]).ended_with(0);
        Self { place, hook }
    }

    fn run(&self, line: &str) -> Ran {
        self.place.run(&Vec::from_iter(line.split(' ')))
    }

    fn json(&self, line: &str) -> Value {
        self.run(&format!("{line} --json")).ended_with(0).json()
    }

    /// Enqueues a message for each key and currency.
    fn send(&self, messages: &[(&str, &str)]) {
        let line = |&(key, currency)| format!("{}\n", json!({"key": key, "currency": currency}));
        let lines: String = messages.iter().map(line).collect();
        let file = format!("{}.ndjson", messages[0].0);
        self.place.write(&file, lines);
        let send = format!("send --file {file} --topic orders --key-field key");
        self.run(&send).ended_with(0);
    }

    /// Waits until `count` messages are retrying for one cause, and returns their group.
    fn held(&self, count: u64) -> Value {
        wait_for("they are held", || {
            let group = self.json("dead groups")["retrying"]["groups"][0].clone();
            (group["messages"] == count).then_some(group)
        })
    }

    /// Waits until nothing is retrying and `count` messages have arrived, and returns those.
    fn accepted(&self, count: usize) -> Vec<Value> {
        wait_for("they arrive", || {
            let is_done = self.json("dead list --state retrying")["exceptions"] == json!([]);
            let accepted = self.hook.lock().expect("the hook").accepted.clone();
            (is_done && accepted.len() >= count).then_some(accepted)
        })
    }
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn currency(value: &str) -> String {
    json!([{"op": "replace", "path": "/payload/currency", "value": value}]).to_string()
}

fn held_messages_are_shown_and_repaired(store: &str) {
    let scene = Scene::new(store);
    scene.send(&[("a", "bad"), ("b", "bad"), ("c", "bad"), ("d", "bad")]);
    let relay = scene.place.start_logging(&["relay"], "relay.log");
    let group = scene.held(4);
    let (name, id) = (text(&group["group"]), text(&group["example"]["id"]));
    assert_eq!(group["state"], "retrying");

    assert_eq!(scene.json("dead groups")["groups"], json!([]));
    assert_eq!(scene.json("dead list")["exceptions"], json!([]));
    let refused = scene.run("dead discard -d d --all --yes");
    refused
        .ended_with(NOT_FOUND)
        .complained("4 messages are retrying");
    for (line, expected) in [
        ("dead groups", name),
        ("dead groups --topic other", "4 messages are retrying"),
        ("dead list", id),
        ("dead list --state parked", "4 messages are retrying"),
        (&format!("dead show {id}"), "retrying (held"),
    ] {
        let said = scene.run(line);
        assert!(said.ended_with(0).stdout.contains(expected), "{said:?}");
    }

    scene.json(&format!("dead discard -d d {id}"));
    scene.held(3);
    let again = scene.run(&format!("dead resend -d d --group {name} --trial"));
    again.ended_with(FAILED_AGAIN).complained("422");
    let edit = format!("dead edit -d d --group {name} --yes --trial --patch");
    let useless = scene.run(&format!("{edit} {}", currency("bad2")));
    useless.ended_with(FAILED_AGAIN).complained("2 not sent");
    let edited = scene.json(&format!("{edit} {}", currency("EUR")));
    assert_eq!(edited["messages"], 3, "{edited}");
    let accepted = scene.accepted(3);
    assert!(accepted.iter().all(|m| m["currency"] == "EUR"));
    assert_eq!(accepted.len(), 3, "{accepted:?}");
    relay.terminate().ended_with(0);
}

#[test]
fn held_messages_are_repaired_on_sqlite() {
    held_messages_are_shown_and_repaired("sqlite:outbox.db");
}

#[tokio::test]
async fn held_messages_are_repaired_on_postgres() {
    held_messages_are_shown_and_repaired(postgres::TestDb::new().await.url());
}

#[cfg(feature = "mysql")]
#[tokio::test]
async fn held_messages_are_repaired_on_mysql() {
    use outbox_tests::mysql::{Flavor, TestDb};
    held_messages_are_shown_and_repaired(&TestDb::new(Flavor::MYSQL).await.url());
}

#[test]
fn unblock_lets_the_key_of_a_held_message_continue() {
    let scene = Scene::new("sqlite:outbox.db");
    scene.send(&[("k", "bad"), ("k", "USD")]);
    let relay = scene.place.start_logging(&["relay"], "relay.log");
    let group = scene.held(1);
    scene.json("dead unblock -d d --all --state retrying");
    wait_for("the next one arrives", || {
        scene
            .hook
            .lock()
            .expect("the hook")
            .accepted
            .first()
            .cloned()
    });
    let id = text(&group["example"]["id"]);
    scene.json(&format!("dead edit -d d {id} --patch {}", currency("EUR")));
    let currencies = scene.accepted(2).into_iter().map(|m| m["currency"].clone());
    assert_eq!(Vec::from_iter(currencies), ["USD", "EUR"]);
    relay.terminate().ended_with(0);
}

#[test]
fn retry_ends_the_pause_that_a_receiver_asked_for() {
    let scene = Scene::new("sqlite:outbox.db");
    let hook = || scene.hook.lock().expect("the hook");
    hook().is_down = true;
    scene.send(&[("a", "EUR")]);
    let relay = scene.place.start_logging(&["relay"], "relay.log");
    wait_for("it is tried", || (hook().requests > 0).then_some(()));
    scene.held(1);
    scene.send(&[("b", "EUR"), ("c", "EUR")]);
    hook().is_down = false;
    assert_eq!(scene.json("dead retry -d d")["entire_destination"], true);
    assert_eq!(scene.accepted(3).len(), 3);
    relay.terminate().ended_with(0);
}

#[tokio::test]
async fn bulk_selections_take_retrying_and_untried_messages_only_when_asked() {
    let scene = Scene::new("sqlite:outbox.db");
    scene.send(&["a", "b", "c", "d", "e", "f"].map(|key| (key, "EUR")));
    let relay = scene.place.start_logging(&["relay"], "relay.log");
    scene.accepted(6);
    relay.terminate().ended_with(0);
    let records = "insert into outbox_delivery \
        (destination, seq, topic, key, state, attempts, last_error, redelivery, blocks_key) \
        select 'd', seq, topic, key, iif(seq = 1, 'dead', 'retrying'), 0, \
        iif(seq <= 3, 'HTTP 422', ?), 0, 0 from outbox_message";
    let pool = outbox_sqlite::pool(scene.place.path().join("outbox.db")).await;
    let (pool, insert) = (pool.expect("opened"), sqlx::query(records));
    let insert = insert.bind(outbox_core::WAITING_FOR_TARGET);
    insert.execute(&pool).await.expect("written");
    pool.close().await;

    let groups = scene.json("dead groups");
    assert_eq!(groups["groups"][0]["messages"], 1, "{groups}");
    assert_eq!(groups["retrying"]["untried"], json!({"d": 3}), "{groups}");
    let [dead, held] = [&groups, &groups["retrying"]].map(|g| text(&g["groups"][0]["group"]));
    for (selection, expected, note) in [
        ("--all", 1, "5 messages are retrying (3 only waiting"),
        (&format!("--group {dead}"), 1, "2 messages are retrying"),
        (
            &format!("--group {held}"),
            2,
            "3 retrying messages only wait",
        ),
        ("--all --state retrying", 2, "--untried"),
        ("--all --state retrying --untried", 5, ""),
    ] {
        let edit = format!("edit --patch {}", currency("USD"));
        for command in ["discard", &edit] {
            let line = format!("dead {command} -d d {selection} --dry-run");
            assert_eq!(scene.json(&line)["messages"], expected, "{line}");
            scene.run(&line).ended_with(0).complained(note);
        }
    }
    assert_eq!(scene.json("dead retry -d d --dry-run")["messages"], 5);
    let group = format!("dead retry -d d --group {held} --dry-run");
    assert_eq!(scene.json(&group)["messages"], 2);
    let id = text(&groups["groups"][0]["example"]["id"]);
    for (line, exit, complaint) in [
        (&*format!("retry -d d {id}"), REFUSED, "it is dead"),
        (
            "retry -d d --key none",
            NOT_FOUND,
            "5 messages are retrying",
        ),
        ("retry -d other", NOT_FOUND, "other"),
        ("discard -d d --all --untried", USAGE, "--state"),
        (
            &format!("discard -d d --group {held} --state dead"),
            CONFIG,
            "omit --state",
        ),
    ] {
        let said = scene.run(&format!("dead {line}"));
        said.ended_with(exit).complained(complaint);
    }
}

#[test]
fn the_consumers_verbs_also_repair_a_destination() {
    let scene = Scene::new("sqlite:outbox.db");
    scene.send(&[("a", "bad"), ("a", "EUR")]);
    let relay = scene.place.start_logging(&["relay"], "relay.log");
    let group = wait_for("one blocks the other", || {
        let group = scene.json("failures --type orders")["groups"][0].clone();
        (group["behind"] == 1).then_some(group)
    });
    assert_eq!(group["state"], "postponed");
    let status = scene.run("status --wide").stdout;
    let row = status.lines().find(|row| row.starts_with(" d "));
    let cells = Vec::from_iter(row.expect(&status).split_whitespace());
    assert_eq!(cells[7..10], ["0", "1", "1"], "{status}");
    assert!(!status.contains("retrying"), "{status}");
    let discard = format!("discard d --group {} --yes", text(&group["group"]));
    assert_eq!(scene.json(&discard)["results"][0]["changed"], 1);
    assert_eq!(scene.accepted(1)[0]["currency"], "EUR");
    let id = text(&group["sample"]["id"]);
    assert_eq!(
        scene.json(&format!("show {id}"))["states"][0]["reason"],
        "discarded"
    );
    let resend = scene.run(&format!("dead resend -d d {id} --dry-run"));
    resend.ended_with(0).complained("order of a key");

    scene.hook.lock().expect("the hook").is_down = true;
    scene.send(&[("b", "USD")]);
    wait_for("the pause is shown", || {
        scene.run("failures").stdout.contains("503").then_some(())
    });
    scene.hook.lock().expect("the hook").is_down = false;
    scene.json("retry d --all");
    assert_eq!(scene.accepted(2)[1]["currency"], "USD");
    relay.terminate().ended_with(0);
}
