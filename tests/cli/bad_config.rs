//! A configuration error names its location, and the command does nothing.

use crate::harness::Place;

const CONFIG: i32 = 3;
const UNREACHABLE: i32 = 5;

fn check(file: &str) -> crate::harness::Ran {
    let place = Place::new();
    place.write("outbox.toml", file);
    let ran = place.run(&["relay"]);
    assert!(
        !place.path().join("outbox-data").exists(),
        "something was done: {ran:?}"
    );
    ran
}

#[test]
fn an_unknown_key_is_named_with_line_and_column() {
    check("[store]\nurl = \"sqlite:a.db\"\nurll = \"postgres://app:hunter2@localhost:1/x\"\n")
        .ended_with(CONFIG)
        .complained(
            "outbox: failed to read the configuration: outbox.toml:3:1: unknown field `urll`",
        );
}

#[test]
fn a_line_with_a_password_is_never_quoted() {
    let ran = check("[store]\nurl = \"postgres://app:hunter2@localhost:1/x\" junk\n");
    ran.ended_with(CONFIG).complained("outbox.toml:2:");
    assert!(!ran.stderr.contains("hunter2"), "{ran:?}");
}

#[test]
fn a_wrong_type_is_named_with_line_and_column() {
    check("[relay]\npage_rows = \"many\"\n")
        .ended_with(CONFIG)
        .complained("outbox.toml:2:13: relay.page_rows: ");
    check("destination = 3\n")
        .ended_with(CONFIG)
        .complained("outbox.toml:1:15: destination: ");
}

#[test]
fn command_env_takes_names_and_never_repeats_a_value() {
    let ran = check("[alerts]\ncommand_env = [\"A\", \"TOKEN=hunter2\"]\n");
    ran.ended_with(CONFIG).complained("entry (number 2)");
    assert!(!ran.stderr.contains("hunter2"), "{ran:?}");
    let variables = [
        ("OUTBOX_ALERTS_COMMAND", "page"),
        ("OUTBOX_ALERTS_COMMAND_ENV", "TOKEN, AWS_*"),
    ];
    let ran = Place::new().run_with(&variables, &["config", "check", "--json"]);
    assert_eq!(
        ran.ended_with(0).json()["settings"]["alerts.command_env"]["value"],
        serde_json::json!(["TOKEN", "AWS_*"])
    );
}

#[test]
fn a_value_out_of_bounds_is_named_with_the_bounds() {
    check("[relay]\npage_rows = 0\n")
        .ended_with(CONFIG)
        .complained("outbox.toml:2:13: page_rows is 0, but must be 1 to 65536");
    let largest = [("OUTBOX_RELAY_PAGE_ROWS", "65536")];
    Place::new()
        .run_with(&largest, &["config", "check"])
        .ended_with(0);
    check("[relay]\nlease_ttl = \"10\"\n")
        .ended_with(CONFIG)
        .complained("outbox.toml:2:13: relay.lease_ttl: \"10\" is not a duration");
    check("[maintenance]\nschedule = \"* * * *\"\n")
        .ended_with(CONFIG)
        .complained("4 fields, not 5");
    check("[alerts]\nwebhook = \"ftp://x\"\n")
        .ended_with(CONFIG)
        .complained("alerts.webhook");
}

#[test]
fn a_value_of_the_broker_out_of_bounds_is_named_with_the_bounds() {
    for (line, complaint) in [
        (
            "partitions = 0",
            "2:14: partitions is 0, but must be 1 to 100000",
        ),
        (
            "retention = \"1ms\"",
            "2:13: retention is 1ms, but must be 1s to 315360000s",
        ),
        (
            "retention_bytes = 0",
            "2:19: retention_bytes is 0, but must be 1 to ",
        ),
        (
            "advertise = \"http://localhost:9092\"",
            "2:13: broker.advertise: \"http://localhost:9092\" is not a host and port",
        ),
        (
            "expire = \"soon\"",
            "2:10: broker.expire: invalid type: string",
        ),
        (
            "connections_max = 0",
            "2:19: connections_max is 0, but must be 1 to 1000000",
        ),
        (
            "request_bytes_max = 1",
            "2:21: request_bytes_max is 1, but must be 65536 to 2147483647",
        ),
        (
            "transaction_timeout_max = \"25d\"",
            "2:27: transaction_timeout_max is 2160000s, but must be 1s to 2073600s",
        ),
        (
            "transactional_id_expiry = \"0s\"",
            "2:27: transactional_id_expiry is 0ns, but must be 1s to 315360000s",
        ),
        (
            "producer_expiry = \"1\"",
            "2:19: broker.producer_expiry: \"1\" is not a duration",
        ),
    ] {
        check(&format!("[broker]\n{line}\n"))
            .ended_with(CONFIG)
            .complained(&format!("outbox.toml:{complaint}"));
    }
    let place = Place::new();
    let variable = [("OUTBOX_BROKER_PRODUCER_EXPIRY", "5ms")];
    place
        .run_with(&variable, &["broker"])
        .ended_with(CONFIG)
        .complained("OUTBOX_BROKER_PRODUCER_EXPIRY: producer_expiry is 5ms, but must be 1s to");
    place
        .run(&["broker", "--retention", "0s"])
        .ended_with(CONFIG)
        .complained("--retention: retention is 0ns");
}

#[test]
fn two_destinations_of_one_name_are_refused_at_the_second() {
    let one = "[[destination]]\nname = \"a\"\ntopics = [\"*\"]\nbroker = \"log:./log\"\n";
    check(&format!("{one}{one}"))
        .ended_with(CONFIG)
        .complained("outbox.toml:6:8: duplicate destination name \"a\"");
}

#[test]
fn a_file_that_is_named_but_not_there_is_an_error() {
    let place = Place::new();
    let ran = place.run(&["status", "--config", "no-such.toml"]);
    ran.ended_with(CONFIG).complained("no-such.toml");
    let ran = place.run_with(&[("OUTBOX_CONFIG", "other.toml")], &["status"]);
    ran.ended_with(CONFIG).complained("other.toml");
}

#[test]
fn a_file_that_is_not_utf_8_is_named_with_the_byte() {
    let place = Place::new();
    place.write("outbox.toml", b"[store]\n# \xff\n");
    place
        .run(&["status"])
        .ended_with(CONFIG)
        .complained("outbox.toml is not UTF-8 at byte 10");
}

#[test]
fn a_wrong_variable_or_flag_is_named() {
    let place = Place::new();
    let ran = place.run_with(&[("OUTBOX_RELAY_LISTEN", "9187")], &["relay"]);
    ran.ended_with(CONFIG)
        .complained("OUTBOX_RELAY_LISTEN: \"9187\" is not an address");
    let ran = place.run(&["relay", "--lease-ttl", "1ms"]);
    ran.ended_with(CONFIG)
        .complained("--lease-ttl: lease_ttl is 1ms, but must be 200ms to 600s");
    let ran = place.run(&["status", "--store", "oracle://app:hunter2@localhost:1/x"]);
    ran.ended_with(CONFIG)
        .complained("unknown scheme \"oracle\"");
    assert!(!ran.stderr.contains("hunter2"), "{ran:?}");
}

#[test]
fn an_address_of_a_store_that_cannot_be_read_is_told_without_its_password() {
    let place = Place::new();
    for url in ["postgres://foo@", "postgres://app:hunter2@:5432/shop"] {
        let ran = place.run(&["status", "--store", url]);
        ran.ended_with(CONFIG)
            .complained("failed to read the configuration: store.url: ")
            .complained("invalid connection string: ");
        assert!(!ran.stderr.contains("hunter2"), "{ran:?}");
    }
}

#[test]
fn what_a_flag_overrides_need_not_be_there() {
    let place = Place::new();
    place.write(
        "outbox.toml",
        "[store]\nurl = { env = \"NO_SUCH_VARIABLE\" }\n",
    );
    place.run(&["config", "check"]).ended_with(CONFIG);
    let ran = place.run(&["config", "check", "--json", "--store", "sqlite:a.db"]);
    let url = &ran.ended_with(0).json()["settings"]["store.url"];
    assert_eq!(
        *url,
        serde_json::json!({"value": "sqlite:a.db", "origin": "--store"})
    );
}

#[test]
fn a_mistyped_broker_is_found_without_a_relay() {
    let place = Place::new();
    let file = "[[destination]]\nname = \"a\"\ntopics = [\"*\"]\nbroker = \"lgo:./log\"\n";
    place.write("outbox.toml", file);
    place
        .run(&["config", "check"])
        .ended_with(CONFIG)
        .complained("destination \"a\"")
        .complained("unknown broker scheme \"lgo\"");
}

#[test]
fn exactly_once_at_a_broker_that_cannot_is_told_by_whoever_is_asked() {
    let place = Place::new();
    place.run(&["migrate"]).ended_with(0);
    let destination = "[[destination]]\nname = \"orders\"\ntopics = [\"*\"]\nexactly_once = true\n";
    let file = format!("{destination}broker = \"https://localhost:1/{{topic}}\"\n");
    place.write("outbox.toml", file);
    let told = "failed to open the broker of destination \"orders\": exactly_once = true, but";
    let cure = "use the bundled broker, Kafka or a PostgreSQL table; or set exactly_once = false";
    for command in [
        &["config", "check"][..],
        &["config", "check", "--connect"],
        &["relay"],
    ] {
        let ran = place.run(command);
        ran.ended_with(CONFIG).complained(told).complained(cure);
    }
    let doctor = place.run(&["doctor"]);
    let found = &doctor.ended_with(1).stdout;
    assert!(
        found.contains(told) && found.contains(&format!("hint: {cure}")),
        "{found}"
    );
    let able = [
        "log:./log",
        "kafka://127.0.0.1:9",
        "postgres://a@127.0.0.1:9/b",
    ];
    for broker in able {
        place.write("outbox.toml", format!("{destination}broker = {broker:?}\n"));
        place.run(&["config", "check"]).ended_with(0);
    }
}

#[test]
fn a_new_name_for_a_topic_that_no_pattern_covers_is_refused() {
    let place = Place::new();
    let file = "[[destination]]\nname = \"a\"\ntopics = [\"orders.*\"]\n\
                broker = \"kafka://127.0.0.1:1\"\n\
                rename = { \"orders.placed\" = \"x\", \"odres.paid\" = \"y\" }\n";
    place.write("outbox.toml", file);
    place
        .run(&["config", "check"])
        .ended_with(CONFIG)
        .complained(
            "destination \"a\": rename lists topic \"odres.paid\", which matches none of \
            the destination's topics: orders.*",
        );
    place.write("outbox.toml", file.replace("odres", "orders"));
    place.run(&["config", "check"]).ended_with(0);
}

#[test]
fn only_commands_that_use_a_secret_ask_for_it() {
    let place = Place::new();
    place.write(
        "outbox.toml",
        "[alerts]\nwebhook = { env = \"HOOK\" }\n\
         [[broker.user]]\nname = \"shop\"\npassword = { env = \"SHOP_PASSWORD\" }\n\
         [[destination]]\nname = \"a\"\ntopics = [\"*\"]\nbroker = \"https://localhost:1/{topic}\"\n\
         options = { secret = { env = \"WEBHOOK_SECRET\" } }\n",
    );
    place.write("event.json", "{}\n");
    let send = ["send", "--file", "event.json", "--topic", "a"];
    for command in [&["migrate"][..], &send, &["status"], &["dead", "list"]] {
        place.run(command).ended_with(0);
    }
    let others = [("HOOK", "https://localhost:1"), ("SHOP_PASSWORD", "x")];
    for command in [&["relay"][..], &["doctor"], &["config", "check"]] {
        place
            .run_with(&others, command)
            .ended_with(CONFIG)
            .complained("the variable WEBHOOK_SECRET is not set");
    }
    let list = ["topic", "list", "--broker", "127.0.0.1:1", "--user"];
    place
        .run(&[&list[..], &["shop"]].concat())
        .ended_with(CONFIG)
        .complained("the variable SHOP_PASSWORD is not set");
    // A client with its own password does not need those of the other users.
    let own = [("OUTBOX_BROKER_PASSWORD", "x")];
    place
        .run_with(&own, &[&list[..], &["admin"]].concat())
        .ended_with(UNREACHABLE);
}

#[test]
fn what_a_broker_would_refuse_is_refused_before_it_is_started() {
    let place = Place::new();
    let user = "[[broker.user]]\nname = \"shop\"\npassword = \"secret\"\n";
    let rule =
        "[[broker.allow]]\nusers = [\"shop\"]\noperations = [\"write\"]\ntopics = [\"orders.*\"]\n";
    for (file, problem) in [
        (rule.to_owned(), "no client can authenticate"),
        (format!("{user}{user}"), "two users named \"shop\""),
        (
            format!("{user}[broker.tls]\ncertificate = \"a.pem\"\nkey = \"a.key\"\n"),
            "a.pem",
        ),
        (
            "[broker]\naudit_log = \"nowhere/audit.log\"\n".to_owned(),
            "the audit log nowhere/audit.log: No such file",
        ),
    ] {
        place.write("outbox.toml", file);
        let checked = place.run(&["config", "check"]);
        checked.ended_with(CONFIG).complained(problem);
    }
    place.write("outbox.toml", format!("{user}{rule}"));
    let checked = place.run(&["config", "check"]);
    let said = &checked.ended_with(0).stdout;
    assert!(said.contains("broker user: shop"), "{said}");
    let rule = "broker rule: shop: write; topics orders.*";
    assert!(said.contains(rule), "{said}");
}

#[test]
fn an_address_that_no_start_would_listen_to_is_refused_by_the_check() {
    let token = "t".repeat(32);
    let client = format!(
        "[[prepared.client]]\nname = \"a\"\ntoken = \"{token}\"\ntopics = [\"*\"]\ncheck_url = \"http://127.0.0.1/{{id}}\"\n"
    );
    let exposed = "not a loopback";
    for (file, complaint) in [
        ("[relay]\nlisten = \"0.0.0.0:9187\"\n", exposed),
        ("[broker]\nhttp_listen = \"0.0.0.0:9187\"\n", exposed),
        (
            "[prepared]\nlisten = \"0.0.0.0:9188\"\n",
            "cross the network unencrypted",
        ),
        (
            "[broker]\nhttp_listen = \"127.0.0.1:9092\"\n",
            "listen on 127.0.0.1:9092: it is used by both broker.listen and broker.http_listen",
        ),
        (
            "[relay]\nlisten = \"[::1]:9187\"\n[prepared]\nlisten = \"[::1]:9187\"\n",
            "listen on [::1]:9187: it is used by both relay.listen and prepared.listen",
        ),
    ] {
        let place = Place::new();
        let with_client = format!("{file}{client}");
        let file = match file.contains("[prepared]") {
            true => with_client.as_str(),
            false => file,
        };
        place.write("outbox.toml", file);
        let ran = place.run(&["config", "check"]);
        ran.ended_with(CONFIG).complained(complaint);
    }
}

#[test]
fn every_setting_may_be_a_variable_and_means_the_same_as_in_the_file() {
    let place = Place::new();
    let variables = [
        ("OUTBOX_RELAY_POLL_IDLE", "1h"),
        ("OUTBOX_RELAY_ALLOW_REMOTE", "true"),
        ("OUTBOX_BROKER_PARTITIONS", "7"),
        ("OUTBOX_BROKER_ADVERTISE", "broker.example:9092"),
        ("OUTBOX_ALERTS_COMMAND", "/usr/bin/page"),
        ("OUTBOX_MAINTENANCE_SCHEDULE", "30 3 * * *"),
    ];
    let by_variable = place.run_with(&variables, &["config", "check", "--json"]);
    place.write(
        "outbox.toml",
        "[relay]\npoll_idle = \"1h\"\nallow_remote = true\n[broker]\npartitions = 7\n\
         advertise = \"broker.example:9092\"\n[alerts]\ncommand = [\"/usr/bin/page\"]\n\
         [maintenance]\nschedule = \"30 3 * * *\"\n",
    );
    let by_file = place.run(&["config", "check", "--json"]);
    let (by_variable, by_file) = (
        by_variable.ended_with(0).json(),
        by_file.ended_with(0).json(),
    );
    let settings = by_file["settings"].as_object().expect("settings");
    for (key, in_force) in settings {
        assert_eq!(
            in_force["value"], by_variable["settings"][key]["value"],
            "{key}"
        );
    }
    assert_eq!(
        settings["alerts.command"]["value"],
        serde_json::json!(["/usr/bin/page"])
    );
    for (name, value, complaint) in [
        (
            "OUTBOX_RELAY_POLL_IDLE",
            "2h",
            "poll_idle is 7200s, but must be 50ms to 3600s",
        ),
        (
            "OUTBOX_BROKER_PARTITIONS",
            "x",
            "\"x\" is not a whole number",
        ),
        (
            "OUTBOX_BROKER_EXPIRE",
            "soon",
            "\"soon\" is not true or false",
        ),
        ("OUTBOX_STORE_SCHEMA", "", "is empty"),
        ("OUTBOX_STORE_SCHEMA", "A", "schema is \"A\""),
    ] {
        let ran = place.run_with(&[(name, value)], &["config", "check"]);
        ran.ended_with(CONFIG)
            .complained(&format!("{name}: {complaint}"));
    }
}

#[test]
fn an_unknown_variable_is_warned_about() {
    let place = Place::new();
    let ran = place.run_with(&[("OUTBOX_STOER_URL", "x")], &["config", "check"]);
    ran.ended_with(0).complained("OUTBOX_STOER_URL");
}

#[test]
fn a_secret_that_is_not_there_is_named_by_its_place() {
    check("[store]\nurl = { env = \"NO_SUCH_VARIABLE\" }\n")
        .ended_with(CONFIG)
        .complained("the variable NO_SUCH_VARIABLE is not set");
    check("[store]\nurl = { file = \"no-such-secret\" }\n")
        .ended_with(CONFIG)
        .complained("no-such-secret");
}

#[test]
fn flags_go_over_variables_over_the_file_over_defaults() {
    let place = Place::new();
    place.write(
        "outbox.toml",
        "[store]\nschema = \"from_file\"\n[relay]\nname = \"from-file\"\n",
    );
    let value = |variables: &[(&str, &str)], arguments: &[&str], key: &str| {
        let mut all = vec!["config", "check", "--json"];
        all.extend(arguments);
        let json = place.run_with(variables, &all).ended_with(0).json();
        json["settings"][key]["value"].as_str().map(str::to_owned)
    };
    let variable = [("OUTBOX_STORE_SCHEMA", "from_variable")];
    let flag = ["--schema", "from_flag"];
    assert_eq!(
        value(&variable, &flag, "store.schema").as_deref(),
        Some("from_flag")
    );
    assert_eq!(
        value(&variable, &[], "store.schema").as_deref(),
        Some("from_variable")
    );
    assert_eq!(
        value(&[], &[], "store.schema").as_deref(),
        Some("from_file")
    );
    assert_eq!(
        value(&[], &[], "store.url").as_deref(),
        Some("sqlite:./outbox-data/outbox.db"),
        "the default"
    );
}

#[test]
fn config_check_says_where_each_value_comes_from() {
    let place = Place::new();
    place.write("outbox.toml", "[relay]\nname = \"a\"\npage_rows = 7\n");
    let variables = [("OUTBOX_RELAY_NAME", "b")];
    let ran = place.run_with(
        &variables,
        &["config", "check", "--json", "--schema", "other"],
    );
    let json = ran.ended_with(0).json();
    let origin = |key: &str| json["settings"][key]["origin"].as_str().map(str::to_owned);
    assert_eq!(origin("relay.page_rows").as_deref(), Some("outbox.toml"));
    assert_eq!(origin("relay.name").as_deref(), Some("OUTBOX_RELAY_NAME"));
    assert_eq!(origin("store.schema").as_deref(), Some("--schema"));
    assert_eq!(origin("store.url").as_deref(), Some("default"));
}

#[test]
fn config_check_prints_everything_but_secrets() {
    let place = Place::new();
    place.write("url", "postgres://app:hunter2@localhost:1/shop\n");
    place.write(
        "outbox.toml",
        "[store]\nurl = { file = \"url\" }\n[alerts]\nwebhook = { env = \"HOOK\" }\n\
         [[destination]]\nname = \"orders\"\ntopics = [\"orders.*\"]\nbroker = \"log:./log\"\n\
         retry = { initial = \"2s\", max_attempts = 0 }\n",
    );
    let variables = [("HOOK", "https://localhost:1/T0/SECRET")];
    let ran = place.run_with(&variables, &["config", "check", "--json"]);
    let json = ran.ended_with(0).json();
    assert_eq!(json["file"], "outbox.toml");
    assert_eq!(
        json["settings"]["store.url"]["value"],
        "postgres://app:***@localhost:1/shop"
    );
    assert_eq!(json["settings"]["alerts.webhook"]["value"], "(set)");
    assert_eq!(json["destinations"][0]["name"], "orders");
    assert_eq!(json["destinations"][0]["retry"]["initial"]["secs"], 2);
    assert!(json["destinations"][0]["retry"]["max_attempts"].is_null());
    let text = place.run_with(&variables, &["config", "check"]);
    for ran in [&ran, text.ended_with(0)] {
        assert!(!format!("{ran:?}").contains("hunter2"), "{ran:?}");
        assert!(!format!("{ran:?}").contains("SECRET"), "{ran:?}");
    }
}

#[test]
fn a_check_tells_who_may_prepare_messages_and_no_token() {
    let place = Place::new();
    let file = "[prepared]\nlisten = \"127.0.0.1:9188\"\n\n[[prepared.client]]\nname = \"shop\"\n\
                token = \"hunter2-hunter2-hunter2\"\ntopics = [\"orders.*\"]\n\
                check_url = \"http://127.0.0.1:8080/{id}\"\n";
    place.write("outbox.toml", file);
    let ran = place.run(&["config", "check", "--json"]);
    let client = &ran.ended_with(0).json()["prepared"][0];
    assert_eq!(client["name"], "shop");
    assert_eq!(client["topics"], serde_json::json!(["orders.*"]));
    assert!(!ran.stdout.contains("hunter2"), "{ran:?}");
}
