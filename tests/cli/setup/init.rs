//! `outbox init`: the checks, the configuration file and the test message.

use std::os::unix::fs::PermissionsExt;

use outbox_test_servers::{kafka, rabbitmq};
use serde_json::json;

use super::*;
use crate::broker::{Served, logged_in};
use crate::harness::Ran;

const PAYLOAD: &str = r#"{"text":"Test message from outbox init"}"#;

fn init(place: &Place, broker: &str, flags: &str) -> Ran {
    let line = format!("init --store {SQLITE} --broker {broker} {flags}");
    place.run(&words(&line))
}

fn is_empty(place: &Place) -> bool {
    std::fs::read_dir(place.path())
        .expect("a directory")
        .count()
        == 0
}

#[test]
fn message_enqueued_before_the_first_relay_is_delivered() {
    let (place, endpoint) = (Place::new(), Endpoint::start());
    let url = endpoint.broker("hunter2");
    let variables = [("BROKER_URL", &*url), ("ANOTHER", &*url)];
    let line = format!("init --store {SQLITE} --broker {url}");
    let ran = place.run_with(&variables, &words(&line));
    assert!(
        ran.ended_with(0).stdout.contains("`outbox relay`"),
        "{ran:?}"
    );
    let file = read(&place, "outbox.toml");
    assert!(
        file.contains(r#"broker = { env = "BROKER_URL" }"#),
        "{file}"
    );
    assert!(!format!("{ran:?}{file}").contains("hunter2"), "{ran:?}");

    send(&place, &[], "orders.placed");
    assert_eq!(status(&place, &[], "default")["pending"], 1);
    let relay = start_relay(&place, &variables, "");
    endpoint.expect("/hunter2", 1);
    relay.terminate().ended_with(0);
}

#[test]
fn secret_that_no_variable_holds_goes_into_a_private_file() {
    let (place, endpoint) = (Place::new(), Endpoint::start());
    let ran = init(&place, &endpoint.broker("hunter2"), "--json");
    let json = ran.ended_with(0).json();
    let secret = json["file"]["secret_files"][0].as_str().expect("a path");
    let metadata = place.path().join(secret).metadata().expect("a file");
    assert_eq!(metadata.permissions().mode() & 0o777, 0o600);
    assert_eq!(read(&place, ".outbox-secrets/.gitignore"), "*\n");
    assert!(!(ran.stdout + &read(&place, "outbox.toml")).contains("hunter2"));

    let json = place.run(&words("init --test-message --json"));
    let tested = &json.ended_with(0).json()["test_messages"][0];
    assert_eq!(tested["confirmed"], true, "{tested}");
    assert_eq!(tested["read_back"], json!(null));
    endpoint.expect("/hunter2", 1);
}

#[test]
fn repeating_keeps_the_users_edits_and_other_settings_need_force() {
    let place = Place::new();
    init(&place, "log:./a", "").ended_with(0);
    let edited = read(&place, "outbox.toml") + "rate = \"10/s\" # mine\n";
    place.write("outbox.toml", &edited);
    let again = init(&place, "log:./a", "--json").ended_with(0).json();
    assert_eq!(again["file"]["action"], "unchanged");
    for (broker, flags, flag) in [
        ("log:./b", "", "--broker"),
        ("log:./a", "--topics orders.*", "--topics"),
        ("log:./a", "--schema other", "--schema"),
    ] {
        init(&place, broker, flags)
            .ended_with(REFUSED)
            .complained(&format!("{flag} differs"))
            .complained("--force");
    }
    assert_eq!(read(&place, "outbox.toml"), edited);

    // Another file must not redirect the destination either.
    init(&place, "log:./b", "--config other.toml")
        .ended_with(REFUSED)
        .complained("the store already has it with other settings");
    assert_eq!(read(&place, "other.toml"), "");

    let forced = init(&place, "log:./b", "--topics a.*,b --force --json");
    assert_eq!(forced.ended_with(0).json()["file"]["action"], "replaced");
    let stored = status(&place, &[], "default");
    assert_eq!(stored["broker"], "log:./b");
    assert_eq!(stored["patterns"], json!(["a.*", "b"]));

    place.write("outbox.toml", "not toml");
    init(&place, "log:./b", "")
        .ended_with(REFUSED)
        .complained("outbox.toml:1:");
    assert_eq!(read(&place, "outbox.toml"), "not toml");
}

#[test]
fn failed_check_changes_nothing() {
    let place = Place::new();
    init(&place, "log://127.0.0.1:1", "").ended_with(UNREACHABLE);
    let both = "init --store postgres://app:hunter2@127.0.0.1:1/shop --broker log://127.0.0.1:1";
    let ran = place.run(&words(both));
    ran.ended_with(UNREACHABLE)
        .complained("Also failed to open the broker");
    assert!(!ran.stderr.contains("hunter2"), "{ran:?}");
    for (bare, hint) in [
        ("localhost:9092", "kafka://localhost:9092"),
        (
            "kafka:9092,127.0.0.1:9093",
            "kafka://kafka:9092,127.0.0.1:9093",
        ),
        ("localhost:5672", "amqp://localhost:5672"),
    ] {
        init(&place, bare, "").ended_with(CONFIG).complained(hint);
    }
    for flags in ["--writer app", "--topics orders.* --test-message"] {
        init(&place, "log:./log", flags).ended_with(USAGE);
    }
    init(&place, "log:./log", "--config missing/outbox.toml").ended_with(CONFIG);
    for line in [
        "init",
        "init --broker log:./log",
        "init --store sqlite:a.db",
    ] {
        place
            .run(&words(line))
            .ended_with(USAGE)
            .complained("needs a store and a broker");
    }
    assert!(is_empty(&place));
}

#[test]
fn test_message_is_read_back_with_and_without_a_running_relay() {
    let place = Place::new();
    let broker = Served::start(&place, &[]);
    let read_back = || {
        let ran = init(&place, &format!("log://{}", broker.addr), "--test-message");
        assert!(ran.ended_with(0).stdout.contains(PAYLOAD), "{ran:?}");
    };
    read_back();
    let relay = start_relay(&place, &[], "");
    logged_in(&place, RELAY_LOG, "leading");
    let epoch = status(&place, &[], "default")["epoch"].clone();
    read_back();
    assert_eq!(status(&place, &[], "default")["epoch"], epoch);
    relay.terminate().ended_with(0);

    let directory = init(&Place::new(), "log:./log", "--test-message --json");
    let json = directory.ended_with(0).json();
    assert_eq!(json["test_messages"][0]["read_back"], PAYLOAD);
}

#[test]
fn long_missing_kafka_topic_is_named_by_init_and_by_the_relay() {
    const MISSING: &str = "the topic does not exist in Kafka";
    let (place, kafka) = (Place::new(), kafka::start().expect("Kafka"));
    let flags = "--topics orders.placed,outbox.test --test-message --json";
    let json = init(&place, kafka.url(), flags).ended_with(0).json();
    assert_eq!(json["test_messages"][0]["read_back"], PAYLOAD, "{json}");
    let warnings = json["warnings"].as_array().expect("warnings");
    let [warning] = warnings.as_slice() else {
        panic!("{warnings:?}");
    };
    let warning = warning.as_str().expect("a text");
    assert!(warning.contains("orders.placed") && warning.contains(MISSING));

    let ran = place.run(&words("init --test-message orders.placed"));
    assert!(ran.ended_with(FAILED).stdout.contains(MISSING), "{ran:?}");
    assert_eq!(status(&place, &[], "default")["retrying"], 0);

    send(&place, &[], "orders.placed");
    let relay = start_relay(&place, &[], "");
    logged_in(&place, RELAY_LOG, MISSING);
    relay.terminate().ended_with(0);
}

#[test]
fn long_rabbitmq_confirms_the_test_message_in_a_temporary_queue() {
    let (place, rabbitmq) = (Place::new(), rabbitmq::start().expect("RabbitMQ"));
    for _ in 0..2 {
        let ran = init(&place, rabbitmq.url(), "--test-message --json");
        let tested = &ran.ended_with(0).json()["test_messages"][0];
        assert_eq!(tested["confirmed"], true, "{tested}");
        assert_eq!(tested["problem"], json!(null));
    }
}
