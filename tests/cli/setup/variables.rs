//! Destinations from variables and flags, and how `config check` shows them.

use serde_json::json;

use super::*;
use crate::harness::Ran;

const FILE: &str =
    "[[destination]]\nname = \"orders-eu\"\ntopics = [\"a\"]\nbroker = \"log:./a\"\n";

fn check(place: &Place, variables: &Variables<'_>, flags: &str) -> Ran {
    place.run_with(variables, &words(&format!("config check --json {flags}")))
}

/// Returns the effective destinations without their origins.
fn destinations(ran: &Ran) -> Value {
    let mut all = ran.ended_with(0).json()["destinations"].take();
    for destination in all.as_array_mut().expect("a list") {
        destination["overrides"].take();
    }
    all
}

#[test]
fn relay_doctor_and_reconcile_work_without_a_file() {
    let place = Place::new();
    let variables = [
        ("OUTBOX_STORE_URL", SQLITE),
        ("OUTBOX_BROKER", "log:./log"),
        ("OUTBOX_TOPICS", "orders.*, refunds"),
    ];
    let relay = start_relay(&place, &variables, "--destination audit.broker=log:./audit");
    crate::broker::logged_in(&place, RELAY_LOG, "leading");
    send(&place, &variables, "orders.placed");
    for name in ["default", "audit"] {
        let is_sent = || (status(&place, &variables, name)["cursor"] == 1).then_some(());
        wait_for(name, is_sent);
    }
    relay.terminate().ended_with(0);
    assert!(!read(&place, RELAY_LOG).contains("unknown variable"));
    let reconciled = place.run_with(&variables, &words("reconcile -d default --broker --json"));
    assert_eq!(reconciled.ended_with(0).json()["ledgers"][0]["arrived"], 1);
    let moved = [variables[0], ("OUTBOX_BROKER", "log:./elsewhere")];
    let doctor = place.run_with(&moved, &["doctor"]);
    assert!(doctor.stdout.contains("log:./elsewhere"), "{doctor:?}");
}

#[test]
fn every_key_means_the_same_in_the_file_a_variable_and_a_flag() {
    let (place, with_file) = (Place::new(), Place::new());
    with_file.write(
        "outbox.toml",
        r#"[[destination]]
           name = "orders-eu"
           broker = "kafka://127.0.0.1:1"
           topics = ["orders.*", "refunds"]
           rename = { "orders.placed" = "placed" }
           options = { compression = "lz4" }
           order = "none"
           on_dead = "skip"
           start = "end"
           paused = true
           exactly_once = true
           rate = "5/s"
           [destination.retry]
           initial = "2s"
           max = "1m"
           multiplier = 3
           jitter = 0.1
           max_attempts = 4
           max_age = "1h"
        "#,
    );
    let settings = [
        ("broker", "kafka://127.0.0.1:1"),
        ("topics", "orders.*,refunds"),
        ("rename", "orders.placed=placed"),
        ("options.compression", "lz4"),
        ("order", "none"),
        ("on_dead", "skip"),
        ("start", "end"),
        ("paused", "yes"),
        ("exactly_once", "true"),
        ("rate", "5/s"),
        ("retry.initial", "2s"),
        ("retry.max", "1m"),
        ("retry.multiplier", "3"),
        ("retry.jitter", "0.1"),
        ("retry.max_attempts", "4"),
        ("retry.max_age", "1h"),
    ];
    let expected = destinations(&check(&with_file, &[], ""));
    let flags = settings.map(|(key, value)| format!("--destination orders-eu.{key}={value}"));
    assert_eq!(
        destinations(&check(&place, &[], &flags.join(" "))),
        expected
    );
    let name = |key: &str| format!("OUTBOX_DESTINATION_ORDERS_EU_{}", key.replace('.', "_"));
    let names = settings.map(|(key, _)| name(key).to_uppercase());
    let values = settings.map(|(_, value)| value);
    let mut variables: Vec<_> = names.iter().map(String::as_str).zip(values).collect();
    variables.push(("OUTBOX_DESTINATION_ORDERS_EU_NAME", "orders-eu"));
    assert_eq!(destinations(&check(&place, &variables, "")), expected);

    // The output shows neither options nor renamed topics, but both are validated.
    check(&place, &variables, "--destination orders-eu.rename=other=x")
        .ended_with(CONFIG)
        .complained("rename lists topic");
    variables.push(("OUTBOX_DESTINATION_ORDERS_EU_OPTIONS_COMPRESSION", "rar"));
    check(&place, &variables, "")
        .ended_with(CONFIG)
        .complained("rar");
}

#[test]
fn flags_override_variables_which_override_the_file() {
    let place = Place::new();
    place.write("outbox.toml", FILE);
    place.write("url", "log:./from-file\n");
    let variables = [
        ("OUTBOX_DESTINATION_ORDERS_EU_BROKER", "{ file = \"url\" }"),
        ("OUTBOX_DESTINATION_ORDERS_EU_TOPICS", "b"),
    ];
    let json = check(&place, &variables, "--topics c").ended_with(0).json();
    let destination = &json["destinations"][0];
    assert_eq!(destination["broker"], "log:./from-file");
    assert_eq!(destination["patterns"], json!(["c"]));
    let origins = json!({ "broker": variables[0].0, "topics": "--topics" });
    assert_eq!(destination["overrides"], origins);

    place.write("outbox.toml", FILE.to_owned() + &FILE.replace("eu", "us"));
    check(&place, &[], "--broker log:./b")
        .ended_with(CONFIG)
        .complained("several destinations");
}

#[test]
fn variables_without_a_destination_only_cause_a_warning() {
    let place = Place::new();
    place.write("outbox.toml", FILE);
    let expected = destinations(&check(&place, &[], ""));
    for name in [
        "OUTBOX_BROKER",
        "OUTBOX_TOPICS",
        "OUTBOX_DESTINATION",
        "OUTBOX_DESTINATION_NAME",
        "OUTBOX_DESTINATION_ORDERS_EU_PORT",
        "OUTBOX_DESTINATION_OTHER_ORDER",
    ] {
        let ran = check(&place, &[(name, "not valid!")], "");
        assert_eq!(destinations(ran.complained(name)), expected);
    }

    // A variable that the file refers to defines no second destination.
    let name = "OUTBOX_DESTINATION_MAIN_BROKER";
    let reference = format!("{{ env = \"{name}\" }}");
    place.write("outbox.toml", FILE.replace("\"log:./a\"", &reference));
    let ran = check(&place, &[(name, "log:./a")], "");
    assert_eq!(destinations(&ran), expected);

    let unused = [("OUTBOX_BROKER", "not valid!")];
    Place::new().run_with(&unused, &["migrate"]).ended_with(0);
}

#[test]
fn invalid_value_is_named_by_its_origin_and_no_secret_is_repeated() {
    let place = Place::new();
    for (flags, text) in [
        ("--topics a", "has no broker"),
        ("--broker log:./a --topics a/b", "--topics: "),
        ("--broker log:./a --topics ,", "has 0 patterns"),
        (
            "--destination A.broker=log:./a",
            "only a-z 0-9 _ - are allowed",
        ),
        ("--destination a.brokr=log:./a", "valid keys: broker"),
        (
            "--destination kafka://a:hunter2@b.c?tls=true",
            "NAME.KEY=VALUE",
        ),
        ("--broker kafka://a:hunter2@127.0.0.1:1?x=1", "--broker: "),
        (
            "--broker log:./a --destination default.retry.jitter=2",
            "0.0 to 1.0",
        ),
    ] {
        let ran = check(&place, &[], flags);
        ran.ended_with(CONFIG).complained(text);
        assert!(!ran.stderr.contains("hunter2"), "{ran:?}");
    }
    check(&place, &[("OUTBOX_BROKER", "localhost:9092")], "")
        .ended_with(CONFIG)
        .complained("OUTBOX_BROKER: ")
        .complained("kafka://localhost:9092");
}

#[test]
fn config_check_lists_changed_settings_before_defaults() {
    let place = Place::new();
    let relay = "[relay]\npage_rows = 7\nlease_ttl = \"5s\"\n";
    let retry = "retry = { max = \"90s\" }\n";
    place.write("outbox.toml", format!("{relay}{FILE}{retry}"));
    let text = place.run(&["config", "check"]).ended_with(0).stdout.clone();
    let order = [
        "relay.page_rows",
        "retry.max=90s",
        "Defaults:",
        "alerts.log",
        "relay.lease_ttl",
    ];
    let positions = order.map(|part| text.find(part).expect(part));
    assert!(positions.is_sorted(), "{text}");
}

#[test]
fn relay_on_the_default_store_warns_that_it_ignores_database_url() {
    let place = Place::new();
    let variables = [("DATABASE_URL", "postgres://127.0.0.1:1/shop")];
    let relay = start_relay(&place, &variables, "--broker log:./log");
    crate::broker::logged_in(&place, RELAY_LOG, "leading");
    relay.terminate().ended_with(0);
    assert!(read(&place, RELAY_LOG).contains("does not read DATABASE_URL"));
}
