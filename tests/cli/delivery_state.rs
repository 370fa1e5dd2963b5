//! `outbox status` and `outbox doctor` on the delivery itself: which relay sends, what waits, and
//! why.

use serde_json::Value;

use crate::broker::{Served, get, logged};
use crate::harness::{Place, Ran, wait_for};

const REFUSED: i32 = 7;

fn enqueue(place: &Place, topic: &str) -> Ran {
    let file = place.write(&format!("{topic}.ndjson"), "{\"id\":1}\n{\"id\":2}\n");
    place.run(&["send", "--file", &file, "--topic", topic])
}

fn destination(place: &Place) -> Value {
    place.run(&["status", "--json"]).json()["destinations"][0].clone()
}

/// The findings that are not `ok`, as text.
fn complaints(place: &Place) -> Vec<String> {
    let json = place.run(&["doctor", "--json"]).json();
    let findings = json["findings"].as_array().expect("findings").clone();
    let bad = findings.into_iter().filter(|f| f["severity"] != "ok");
    bad.map(|f| format!("{}: {}", f["check"], f["text"]))
        .collect()
}

#[track_caller]
fn assert_complains(place: &Place, check: &str, words: &str) {
    let complaints = complaints(place);
    let found = |c: &&String| c.contains(check) && c.contains(words);
    assert!(
        complaints.iter().any(|c| found(&c)),
        "no {check}: {words} in {complaints:?}"
    );
}

#[test]
fn a_backlog_without_a_relay_is_an_error_until_one_runs() {
    let place = Place::new();
    let relay = place.start(&["relay", "--lease-ttl", "300ms"]);
    wait_for("a leader", || {
        destination_of(&place, |d| d["owner"].is_string())
    });
    relay.kill();
    enqueue(&place, "events").ended_with(0);
    wait_for("its silence", || {
        destination_of(&place, |d| d["lead"].is_null())
    });
    assert_eq!(destination(&place)["pending"], 2);
    for args in [&["status", "--json"][..], &["status", "--exact", "--json"]] {
        let found = place.run(args).json()["destinations"][0].clone();
        assert_eq!(found["waiting"], 2, "{found}");
        assert!(found["waiting_exact"] == true && found["counts_exact"] == true);
        assert!(found["oldest_waiting_seconds"].is_number(), "{found}");
    }
    let text = place.run(&["status", "--wide"]).stdout;
    assert!(text.contains("NO RELAY"), "{text}");
    place.run(&["doctor"]).ended_with(1);
    assert_complains(
        &place,
        "relays",
        "no relay is running, and 2 messages are waiting",
    );
    let relay = place.start(&["relay", "--lease-ttl", "300ms"]);
    wait_for("both to be sent", || {
        destination_of(&place, |d| d["pending"] == 0)
    });
    // With so short a lease, the relay counts as silent whenever the machine is busy.
    wait_for("every check to pass", || {
        complaints(&place).is_empty().then_some(())
    });
    relay.terminate().ended_with(0);
}

fn destination_of(place: &Place, is: impl Fn(&Value) -> bool) -> Option<Value> {
    let status = place.run(&["status", "--json"]);
    let found = (status.code == Some(0)).then(|| status.json()["destinations"][0].clone());
    found.filter(|d| !d.is_null() && is(d))
}

#[test]
fn an_outage_is_seen_in_the_store_and_its_end_too() {
    let (place, brokers) = (Place::new(), Place::new());
    let served = Served::start(&brokers, &[]);
    let addr = served.addr.clone();
    place.write(
        "outbox.toml",
        format!("[[destination]]\nname = \"d\"\ntopics = [\"*\"]\nbroker = \"log://{addr}\"\n"),
    );
    let check = ["config", "check", "--connect", "--json"];
    place.run(&["migrate"]).ended_with(0);
    place.run(&check).ended_with(0);
    // Its lease lasts long enough to be held on a busy machine too: without one nothing is known of the outage.
    let relay = place.start(&["relay"]);
    enqueue(&place, "events").ended_with(0);
    wait_for("both to be sent", || {
        destination_of(&place, |d| d["pending"] == 0)
    });
    drop(served);
    enqueue(&place, "more").ended_with(0);
    let down = wait_for("the outage", || {
        destination_of(&place, |d| d["lead"]["state"] == "outage")
    });
    assert!(
        down["lead"]["text"]
            .as_str()
            .is_some_and(|text| text.contains(&addr)),
        "{down}"
    );
    let text = place.run(&["status", "--wide"]).stdout;
    assert!(
        text.contains("OUTAGE: \"d\" is stalled: broker unavailable"),
        "{text}"
    );
    assert_complains(&place, "waiting", "broker unavailable");
    assert_complains(&place, "broker", &addr);
    let json = place.run(&check).ended_with(5).json();
    assert_eq!(
        json["connections"][0],
        serde_json::json!({"to": "store", "problem": null})
    );
    assert!(json["connections"][1]["problem"].is_string(), "{json}");
    relay.terminate().ended_with(0);
}

#[test]
fn a_single_run_that_leaves_a_resend_reports_what_waits() {
    const BACKLOG: i32 = 9;
    let place = Place::new();
    let lines: String = (0..30).map(|n| format!("{{\"id\":{n}}}\n")).collect();
    let file = place.write("events.ndjson", &lines);
    place
        .run(&["send", "--file", &file, "--topic", "events"])
        .ended_with(0);
    place.run(&["relay", "--once"]).ended_with(0);
    let resend = "resend -d log --since 1h --rate 1 --yes";
    place
        .run(&resend.split(' ').collect::<Vec<_>>())
        .ended_with(0);
    assert_eq!(destination(&place)["waiting"], 30);
    let ran = place.run(&["relay", "--once", "--deadline", "4s", "--json"]);
    let summary = ran.ended_with(BACKLOG).json();
    assert_eq!(summary["waiting"], destination(&place)["waiting"]);
    assert!(summary["waiting"].as_u64() > Some(0), "{summary}");
}

#[test]
fn a_paused_destination_shows_what_waits_at_it() {
    let place = Place::new();
    place.write(
        "outbox.toml",
        "[[destination]]\nname = \"d\"\ntopics = [\"*\"]\nbroker = \"log:./log\"\npaused = true\n",
    );
    enqueue(&place, "events").ended_with(0);
    let relay = place.start_logging(&["relay", "--listen", "127.0.0.1:0"], "broker.log");
    let addr = logged(&place, "serving /livez, /readyz and /metrics addr=");
    wait_for("the gauge", || {
        let metrics = get(&addr, "/metrics");
        let shows = |name| metrics.contains(&format!("outbox_relay_{name}{{destination=\"d\"}} 2"));
        (shows("pending") && shows("waiting")).then_some(())
    });
    let text = place.run(&["status", "--wide"]).stdout;
    assert!(text.contains(" paused "), "{text}");
    assert_complains(&place, "waiting", "it is paused");
    relay.terminate().ended_with(0);
}

/// The same path names a different directory on each machine. Two directories simulate that.
#[test]
fn a_second_machine_does_not_begin_a_log_of_its_own() {
    let (first, second) = (Place::new(), Place::new());
    let store = format!("sqlite:{}/outbox.db", first.path().display());
    let arguments = ["relay", "--store", &store];
    let relay = first.start(&arguments);
    wait_for("the first to lead", || {
        let status = first.run(&["status", "--json", "--store", &store]);
        (status.code == Some(0) && status.json()["destinations"][0]["owner"].is_string())
            .then_some(())
    });
    relay.terminate().ended_with(0);
    let refused = second.run(&arguments);
    refused
        .ended_with(REFUSED)
        .complained("the same address is broker log")
        .complained("outbox broker");
    first
        .run(&["adopt", "--yes", "--store", &store])
        .ended_with(0);
    let relay = second.start(&arguments);
    wait_for("the second to lead", || {
        let status = first.run(&["status", "--json", "--store", &store]);
        status.json()["destinations"][0]["owner"]
            .is_string()
            .then_some(())
    });
    relay.terminate().ended_with(0);
}

#[test]
fn an_address_that_is_taken_ends_every_daemon_alike() {
    let place = Place::new();
    let holder = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let taken = holder.local_addr().expect("bound").to_string();
    for arguments in [
        &["relay", "--listen", &taken][..],
        &["broker", "--listen", &taken],
        &["broker", "--listen", "127.0.0.1:0", "--http-listen", &taken],
    ] {
        place.run(arguments).ended_with(5).complained(&taken);
    }
}

#[test]
fn whoever_interrupts_a_command_is_told_in_json_too() {
    let place = Place::new();
    // A server that never responds blocks the command.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("postgres://a@{}/b", silent.local_addr().expect("bound"));
    let status = place.start(&["status", "--json", "--store", &url]);
    let _held = silent.accept().expect("it connects");
    assert_interrupted(&status.terminate());

    let mut demo = place.command(&["demo", "--orders", "10000", "--json"]);
    demo.env("TMPDIR", place.path());
    let demo = place.start_command(demo);
    wait_for("its log", || {
        let mut folders = std::fs::read_dir(place.path()).expect("a folder").flatten();
        folders.find(|folder| folder.path().join("log/state").exists())
    });
    assert_interrupted(&demo.terminate());
}

#[track_caller]
fn assert_interrupted(ran: &Ran) {
    assert_eq!(ran.ended_with(130).stdout, "");
    let error: Value = serde_json::from_str(&ran.stderr).expect("JSON on stderr");
    assert_eq!(
        (&error["kind"], &error["exit_code"]),
        (&"interrupted".into(), &130.into())
    );
}
