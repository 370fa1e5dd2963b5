//! An operator's decisions about destinations, unrouted messages and resends, with a relay running.

use rustix::process::Signal;
use serde_json::Value;

use crate::harness::{Place, Running, wait_for};

const USAGE: i32 = 2;
const REFUSED: i32 = 7;
const NOT_FOUND: i32 = 8;
const INTERRUPTED: i32 = 130;

/// Writes the relay's file: one destination on a log in the test's directory.
fn configure(place: &Place, name: &str, topics: &str) {
    let file =
        format!("[[destination]]\nname = {name:?}\ntopics = {topics}\nbroker = \"log:./log\"\n");
    place.write("outbox.toml", file);
}

fn send(place: &Place, topic: &str, count: usize) {
    let events: String = (0..count).map(|id| format!("{{\"id\":{id}}}\n")).collect();
    let file = place.write(&format!("{topic}.ndjson"), events);
    place
        .run(&["send", "--file", &file, "--topic", topic])
        .ended_with(0);
}

fn json(place: &Place, arguments: &[&str]) -> Value {
    let mut all = arguments.to_vec();
    all.push("--json");
    place.run(&all).ended_with(0).json()
}

fn served(place: &Place) -> Value {
    json(place, &["destination", "list"])["destinations"][0].clone()
}

/// A relay that leads its destination.
fn start(place: &Place) -> Running {
    let relay = place.start(&["relay"]);
    wait_for("the relay to lead", || {
        let listed = place.run(&["destination", "list", "--json"]);
        let led = listed.code == Some(0) && listed.json()["destinations"][0]["led_by"].is_string();
        led.then_some(())
    });
    relay
}

fn records(place: &Place, topic: &str) -> usize {
    let tail = place.run(&[
        "log", "tail", "--dir", "log", "--topic", topic, "-n", "100", "--json",
    ]);
    match tail.code {
        Some(0) => tail.json()["records"].as_array().map_or(0, Vec::len),
        _ => 0,
    }
}

#[test]
fn unrouted_messages_are_delivered_on_request_once_their_topic_is_covered() {
    let place = Place::new();
    configure(&place, "orders", "[\"orders.*\"]");
    send(&place, "ordres.placed", 3);
    let relay = start(&place);
    let unrouted = || json(&place, &["unrouted", "list"])["unrouted"].clone();
    let found = wait_for("the count", || unrouted().get(0).cloned());
    assert_eq!(
        (&found["topic"], &found["count"]),
        (&"ordres.placed".into(), &3.into())
    );
    assert_eq!(found["covered_by"], serde_json::json!([]));
    let resend = ["unrouted", "resend", "ordres.placed"];
    place
        .run(&resend)
        .ended_with(REFUSED)
        .complained("no destination covers it yet");
    relay.terminate().ended_with(0);

    configure(&place, "orders", "[\"orders.*\", \"ordres.*\"]");
    let relay = start(&place);
    let done = json(&place, &resend);
    assert_eq!(
        (&done["messages"], &done["destinations"][0]),
        (&3.into(), &"orders".into())
    );
    wait_for("them to arrive", || {
        (records(&place, "ordres.placed") == 3).then_some(())
    });
    assert_eq!(unrouted(), serde_json::json!([]));
    place.run(&resend).ended_with(NOT_FOUND);
    place
        .run(&["unrouted", "forget", "x"])
        .ended_with(NOT_FOUND);
    relay.terminate().ended_with(0);
}

#[test]
fn a_destination_is_paused_renamed_and_removed_under_its_relay() {
    let place = Place::new();
    configure(&place, "old", "[\"*\"]");
    send(&place, "t", 2);
    let relay = start(&place);
    wait_for("the first", || (records(&place, "t") == 2).then_some(()));
    let remove = ["destination", "remove", "old"];
    place.run(&remove).ended_with(REFUSED).complained("--yes");
    let preview = json(&place, &["destination", "remove", "old", "--dry-run"]);
    assert_eq!(preview["removal"]["pending"], 0);
    let forced = ["destination", "remove", "old", "--yes"];
    place
        .run(&forced)
        .ended_with(REFUSED)
        .complained("leads destination \"old\"");

    place.run(&["destination", "pause", "old"]).ended_with(0);
    wait_for("it to stop", || {
        served(&place)["led_by"].is_null().then_some(())
    });
    send(&place, "u", 1);
    place.run(&["destination", "resume", "old"]).ended_with(0);
    wait_for("it to go on", || (records(&place, "u") == 1).then_some(()));

    place
        .run(&["destination", "rename", "old", "new"])
        .ended_with(0);
    assert_eq!(served(&place)["name"], "new");
    relay.terminate().ended_with(0);
    place
        .run(&["relay"])
        .ended_with(REFUSED)
        .complained("restore the name \"new\"");
    configure(&place, "newer", "[\"*\"]");
    place
        .run(&["relay"])
        .ended_with(REFUSED)
        .complained("outbox destination rename new newer");
    configure(&place, "new", "[\"*\"]");
    let relay = start(&place);
    send(&place, "v", 1);
    wait_for("the last", || (records(&place, "v") == 1).then_some(()));
    assert_eq!(records(&place, "t"), 2, "nothing came twice");
    relay.terminate().ended_with(0);
    place
        .run(&["destination", "remove", "new", "--yes"])
        .ended_with(0);
    place
        .run(&["destination", "pause", "new"])
        .ended_with(NOT_FOUND);
}

/// A rename must not undo an operator's pause.
#[test]
fn a_destination_that_was_paused_stays_so_when_it_is_renamed() {
    let place = Place::new();
    configure(&place, "old", "[\"*\"]");
    let relay = start(&place);
    place.run(&["destination", "pause", "old"]).ended_with(0);
    let renamed = place.run(&["destination", "rename", "old", "new"]);
    let said = &renamed.ended_with(0).stdout;
    assert!(said.contains("outbox destination resume new"), "{said}");
    assert_eq!(served(&place)["paused"], true);
    relay.terminate().ended_with(0);
}

/// Its relay hangs, and does not release it.
#[test]
fn a_destination_goes_on_when_its_renaming_is_broken_off() {
    let place = Place::new();
    configure(&place, "old", "[\"*\"]");
    let mut relay = start(&place);
    relay.signal(Signal::STOP);
    let rename = place.start(&["destination", "rename", "old", "new"]);
    wait_for("it to wait", || {
        (served(&place)["paused"] == true).then_some(())
    });
    rename.terminate().ended_with(INTERRUPTED);
    let left = served(&place);
    assert_eq!(
        (&left["name"], &left["paused"]),
        (&"old".into(), &false.into())
    );
    relay.signal(Signal::CONT);
    relay.terminate().ended_with(0);
}

#[test]
fn a_large_resend_says_its_number_first() {
    let place = Place::new();
    configure(&place, "d", "[\"*\"]");
    send(&place, "t", 30);
    let relay = start(&place);
    wait_for("them to arrive", || {
        (records(&place, "t") == 30).then_some(())
    });
    let resend = ["resend", "-d", "d", "--since", "1h"];
    place
        .run(&resend)
        .ended_with(REFUSED)
        .complained("resend 30 messages to \"d\"");
    let preview = json(&place, &[&resend[..], &["--dry-run"]].concat());
    assert_eq!(
        (&preview["messages"], &preview["dry_run"]),
        (&30.into(), &true.into())
    );
    place
        .run(&[&resend[..], &["--yes", "--rate", "1000"]].concat())
        .ended_with(0);
    wait_for("them to arrive again", || {
        (records(&place, "t") == 60).then_some(())
    });
    let replay = ["replay", "-d", "d", "--since", "1h", "--wait", "--yes"];
    place
        .run(&[&replay[..], &["--topic", "u"]].concat())
        .ended_with(NOT_FOUND);
    let replay = json(&place, &[&replay[..], &["--topic", "t"]].concat());
    assert_eq!(replay["messages"], 30, "{replay}");
    wait_for("history to arrive once more", || {
        (records(&place, "t") == 90).then_some(())
    });
    relay.terminate().ended_with(0);
    place
        .run(&["dead", "discard", "-d", "d", "--all"])
        .ended_with(NOT_FOUND);
    let wrong = ["dead", "list", "--after", "d/1"];
    place.run(&wrong).ended_with(USAGE).complained("123/orders");
}
