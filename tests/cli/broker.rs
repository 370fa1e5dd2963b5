//! `outbox broker`, and `outbox topic` and `outbox group` beside it.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use outbox_log_broker::{Log, OffsetCommit};
use serde_json::json;

use crate::harness::{Place, Ran, Running, wait_for};
use crate::log::{fill, in_runtime, order};

const TOPIC: &str = "orders.placed";

/// A broker on the log in the test's directory.
pub struct Served<'a> {
    place: &'a Place,
    broker: Running,
    pub addr: String,
}

impl<'a> Served<'a> {
    pub fn start(place: &'a Place, more: &[&str]) -> Self {
        let mut arguments = vec!["broker", "--listen", "127.0.0.1:0", "--json"];
        arguments.extend(more);
        Self::of(place, place.start_logging(&arguments, "broker.log"))
    }

    /// Starts a broker that may open at most `files` files.
    pub fn start_with_files(place: &'a Place, files: usize, more: &[&str]) -> Self {
        let mut arguments = vec!["broker", "--listen", "127.0.0.1:0", "--json"];
        arguments.extend(more);
        Self::of(
            place,
            place.start_with_files(files, &arguments, "broker.log"),
        )
    }

    fn of(place: &'a Place, broker: Running) -> Self {
        let addr = logged(place, "serving Kafka's protocol addr=");
        Self {
            place,
            broker,
            addr,
        }
    }

    /// Runs a command against it.
    pub fn run(&self, arguments: &[&str]) -> Ran {
        let mut all = arguments.to_vec();
        all.extend(["--broker", &self.addr, "--json"]);
        self.place.run(&all)
    }

    /// Asks it to stop, and waits for its end.
    pub fn terminate(self) -> Ran {
        self.broker.terminate()
    }
}

/// The word after `text` in the broker's log.
pub fn logged(place: &Place, text: &str) -> String {
    logged_in(place, "broker.log", text)
}

/// Returns the word after `text` in the log file `file`.
pub fn logged_in(place: &Place, file: &str, text: &str) -> String {
    wait_for(text, || {
        let log = std::fs::read_to_string(place.path().join(file)).ok()?;
        // The line must be complete.
        let (line, _) = log.split_once(text)?.1.split_once('\n')?;
        line.split_whitespace().next().map(ToOwned::to_owned)
    })
}

pub fn get(addr: &str, path: &str) -> String {
    let addr: SocketAddr = addr.parse().expect("an address");
    let mut stream = TcpStream::connect(addr).expect("it listens");
    write!(
        stream,
        "GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n"
    )
    .expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("answered");
    answer
}

fn fill_and_commit(place: &Place) {
    let log = fill(place);
    commit(&log, "billing", 2);
}

fn commit(log: &Log, group: &str, next_offset: i64) {
    let offsets = [0, 1].map(|n| OffsetCommit::new(TOPIC.into(), n, next_offset));
    in_runtime(log.commit(group, &offsets)).expect("committed");
}

#[test]
fn health_and_metrics_are_served_beside_the_protocol() {
    let place = Place::new();
    let served = Served::start(&place, &["--http-listen", "127.0.0.1:0"]);
    let http = logged(&place, "serving /livez, /readyz and /metrics addr=");
    assert!(get(&http, "/livez").starts_with("HTTP/1.1 200"));
    let ready = get(&http, "/readyz");
    assert!(ready.starts_with("HTTP/1.1 200"), "{ready}");
    assert!(ready.contains(r#""ready":true"#), "{ready}");
    served.run(&["topic", "create", TOPIC]).ended_with(0);
    let metrics = get(&http, "/metrics");
    let counted = r#"outbox_broker_requests_total{api="CreateTopics"} 1"#;
    assert!(metrics.contains(counted), "{metrics}");
    assert!(
        metrics.contains("# HELP outbox_broker_connections"),
        "{metrics}"
    );
    let addr = served.addr.clone();
    let stopped = served.broker.terminate();
    assert_eq!(
        stopped.ended_with(0).json(),
        json!({"stopped": true, "addr": addr})
    );
}

#[test]
fn a_connection_that_misbehaves_is_closed_with_a_line_in_the_log() {
    let place = Place::new();
    let served = Served::start(&place, &[]);
    // Longer than any frame may be; a request that ends too soon; an unknown API key.
    for (frame, part) in [
        (&b"\x7f\xff\xff\xff\0\x12"[..], "2147483647 bytes"),
        (b"\0\0\0\x02\0\x12", "2 bytes"),
        (b"\0\0\0\x0a\x7f\xff\0\0\0\0\0\x07\xff\xff", "32767"),
    ] {
        let mut stream = TcpStream::connect(&served.addr).expect("it listens");
        let peer = stream.local_addr().expect("an address");
        stream.write_all(frame).expect("sent");
        let mut rest = Vec::new();
        // Closed, or reset with bytes of ours unread.
        let _ = stream.read_to_end(&mut rest);
        assert_eq!(rest, b"", "no answer to {frame:?}");
        wait_for("the line", || {
            let log = std::fs::read_to_string(place.path().join("broker.log")).ok()?;
            let said = |line: &&str| line.contains(&format!("peer={peer}")) && line.contains(part);
            log.lines().any(|line| said(&line)).then_some(())
        });
    }
    // Other clients are not affected.
    served.run(&["topic", "list"]).ended_with(0);
}

#[test]
fn what_is_reachable_from_outside_is_refused_unless_it_is_safe() {
    let place = Place::new();
    place
        .run(&["broker", "--listen", "0.0.0.0:0"])
        .ended_with(3)
        .complained("0.0.0.0:0");
    let arguments = [
        "broker",
        "--listen",
        "127.0.0.1:0",
        "--http-listen",
        "0.0.0.0:0",
    ];
    place
        .run(&arguments)
        .ended_with(3)
        .complained("/metrics and /readyz have no authentication");
}

#[test]
fn a_folder_that_another_broker_serves_and_a_port_that_is_taken_are_told() {
    let (place, other) = (Place::new(), Place::new());
    let served = Served::start(&place, &[]);
    place
        .run(&["broker", "--listen", "127.0.0.1:0"])
        .ended_with(5)
        .complained("another process");
    other
        .run(&["broker", "--listen", &served.addr])
        .ended_with(5)
        .complained(&served.addr);
}

#[test]
fn topics_are_created_listed_described_altered_and_deleted() {
    let place = Place::new();
    fill_and_commit(&place);
    let served = Served::start(&place, &["--partitions", "3"]);
    let create = ["topic", "create", "bills", "--set", "retention.ms=60000"];
    let created = served.run(&create);
    assert_eq!(
        created.ended_with(0).json(),
        json!({"topic": "bills", "done": "created"})
    );
    served.run(&create).ended_with(7).complained("bills");
    let listed = served.run(&["topic", "list"]);
    let topics = listed.ended_with(0).json()["topics"].clone();
    let rows = topics.as_array().expect("a list").iter();
    let rows: Vec<_> = rows
        .map(|t| (t["name"].clone(), t["partitions"].clone()))
        .collect();
    assert_eq!(rows, [(json!("bills"), json!(3)), (json!(TOPIC), json!(2))]);

    let described = served.run(&["topic", "describe", TOPIC]);
    let described = described.ended_with(0).json();
    let partition = json!({"partition": 1, "first": 0, "end": 5});
    assert_eq!(described["partitions"][1], partition);

    let alter = [
        "topic",
        "alter",
        "bills",
        "--set",
        "cleanup.policy=compact",
        "--unset",
        "retention.ms",
        "--partitions",
        "5",
    ];
    served.run(&alter).ended_with(0);
    let bills = served.run(&["topic", "describe", "bills"]);
    let bills = bills.ended_with(0).json();
    assert_eq!(bills["partitions"].as_array().map(Vec::len), Some(5));
    let setting = |name: &str| {
        let configs = bills["configs"].as_array().expect("a list");
        configs.iter().find(|c| c["name"] == name).cloned()
    };
    let policy = setting("cleanup.policy").expect("there");
    assert_eq!(policy["value"], "compact");
    assert_eq!(setting("retention.ms").expect("there")["default"], true);

    let unknown = ["topic", "alter", "bills", "--set", "colour=red"];
    served.run(&unknown).ended_with(7).complained("colour");
    let mut fewer = vec!["topic", "alter", "bills", "--partitions", "2"];
    fewer.extend(["--set", "retention.ms=5000"]);
    served.run(&fewer).ended_with(7);
    let after = served.run(&["topic", "describe", "bills"]);
    assert_eq!(after.ended_with(0).json(), bills, "nothing was changed");
    served.run(&["topic", "delete", "bills"]).ended_with(0);
    for command in ["describe", "delete"] {
        let gone = served.run(&["topic", command, "bills"]);
        gone.ended_with(8).complained("bills");
    }
}

#[test]
fn a_topic_gets_more_partitions_once_every_group_has_read_it_or_when_told_so() {
    let place = Place::new();
    fill_and_commit(&place);
    let served = Served::start(&place, &[]);
    let described = |what: &str| {
        let described = served.run(&["topic", "describe", TOPIC]);
        described.ended_with(0).json()[what].clone()
    };
    let before = described("configs");
    let mut alter = vec!["topic", "alter", TOPIC, "--partitions", "4"];
    alter.extend(["--set", "retention.ms=60000"]);
    let refused = served.run(&alter);
    refused.ended_with(7).complained("billing (6)");
    assert_eq!(described("partitions").as_array().map(Vec::len), Some(2));
    assert_eq!(described("configs"), before, "nothing was changed");

    alter.push("--despite-backlog");
    served.run(&alter).ended_with(0);
    assert_eq!(described("partitions").as_array().map(Vec::len), Some(4));

    let latest = [
        "group",
        "reset-offsets",
        "billing",
        "--topic",
        TOPIC,
        "--to-latest",
    ];
    served.run(&latest).ended_with(0);
    let alter = ["topic", "alter", TOPIC, "--partitions", "6"];
    served.run(&alter).ended_with(0);
}

#[test]
fn a_new_topic_is_as_the_broker_is_configured_unless_its_creator_says_otherwise() {
    let place = Place::new();
    place.write(
        "outbox.toml",
        "[broker]\nretention = \"7d\"\nretention_bytes = 1000000\nexpire = true\n",
    );
    let served = Served::start(&place, &[]);
    served.run(&["topic", "create", "plain"]).ended_with(0);
    let own = [
        "topic",
        "create",
        "own",
        "--set",
        "retention.ms=-1",
        "--set",
        "expire=false",
    ];
    served.run(&own).ended_with(0);
    let settings = |topic: &str| {
        let described = served.run(&["topic", "describe", topic]);
        let configs = described.ended_with(0).json()["configs"].clone();
        let configs = configs.as_array().expect("a list").clone();
        ["retention.ms", "retention.bytes", "expire"].map(|name| {
            let found = configs.iter().find(|c| c["name"] == name);
            found.expect(name)["value"].clone()
        })
    };
    assert_eq!(settings("plain"), ["604800000", "1000000", "true"]);
    assert_eq!(settings("own"), ["-1", "1000000", "false"]);
    let wrong = ["topic", "alter", "own", "--set", "expire=soon"];
    served
        .run(&wrong)
        .ended_with(7)
        .complained("expire is \\\"soon\\\", but must be true or false");
}

/// What a group has committed for each partition, and how far it is behind.
fn offsets_of(served: &Served<'_>, group: &str) -> Vec<(Option<i64>, Option<i64>)> {
    let described = served.run(&["group", "describe", group]);
    let offsets = described.ended_with(0).json()["offsets"].clone();
    let offsets = offsets.as_array().expect("a list").iter();
    let offsets = offsets.map(|o| (o["committed"].as_i64(), o["lag"].as_i64()));
    offsets.collect()
}

#[test]
fn groups_are_listed_described_put_elsewhere_and_deleted() {
    let place = Place::new();
    fill_and_commit(&place);
    let served = Served::start(&place, &[]);
    let listed = served.run(&["group", "list"]);
    assert_eq!(listed.ended_with(0).json()["groups"][0]["group"], "billing");
    let committed = |served: &Served<'_>| offsets_of(served, "billing");
    assert_eq!(committed(&served), [(Some(2), Some(3)); 2]);
    let half = ["--topic", TOPIC, "--partition", "0", "--to-latest"];
    let half = served.run(&[&["group", "reset-offsets", "half"][..], &half].concat());
    half.ended_with(0);
    let unread = [(Some(5), Some(0)), (None, Some(5))];
    assert_eq!(offsets_of(&served, "half"), unread, "what nobody has read");

    let reset = |to: &[&str]| {
        let mut arguments = vec!["group", "reset-offsets", "billing", "--topic", TOPIC];
        arguments.extend(to);
        served.run(&arguments)
    };
    let dry = reset(&["--to-latest", "--dry-run"]);
    let dry = dry.ended_with(0).json();
    assert_eq!(
        dry["offsets"][0],
        json!({"partition": 0, "before": 2, "after": 5})
    );
    assert_eq!(
        committed(&served),
        [(Some(2), Some(3)); 2],
        "nothing was done"
    );
    reset(&["--to-offset", "4", "--partition", "1"]).ended_with(0);
    assert_eq!(committed(&served), [(Some(2), Some(3)), (Some(4), Some(1))]);
    // The fifth record of each partition came at 22:21:20 and 22:22:20.
    reset(&["--to-time", "2023-11-14T22:21:20Z"]).ended_with(0);
    assert_eq!(committed(&served), [(Some(4), Some(1)); 2]);
    reset(&["--to-earliest"]).ended_with(0);
    assert_eq!(committed(&served), [(Some(0), Some(5)); 2]);

    served.run(&["group", "delete", "billing"]).ended_with(0);
    for command in ["describe", "delete"] {
        let gone = served.run(&["group", command, "billing"]);
        gone.ended_with(8).complained("billing");
    }
}

#[test]
fn a_broker_that_is_not_there_and_a_password_that_is_missing_are_told() {
    let place = Place::new();
    let nowhere = ["topic", "list", "--broker", "127.0.0.1:1"];
    place.run(&nowhere).ended_with(5).complained("127.0.0.1:1");
    let nobody = ["group", "list", "--broker", "127.0.0.1:1", "--user", "ada"];
    place
        .run(&nobody)
        .ended_with(3)
        .complained("OUTBOX_BROKER_PASSWORD");
    let gone = "[[broker.user]]\nname = \"ada\"\npassword = { file = \"gone\" }\n";
    place.write("outbox.toml", gone);
    let told = place.run(&nobody);
    told.ended_with(3).complained("failed to log in as \"ada\"");
}

#[test]
fn a_wrong_password_is_refused_and_the_right_one_is_not() {
    let place = Place::new();
    place.write(
        "outbox.toml",
        "[[broker.user]]\nname = \"ada\"\npassword = \"right horse battery\"\n",
    );
    let served = Served::start(&place, &[]);
    let arguments = ["topic", "list", "--broker", &served.addr, "--user", "ada"];
    let with = |password| place.run_with(&[("OUTBOX_BROKER_PASSWORD", password)], &arguments);
    with("right horse battery").ended_with(0);
    let refused = with("wrong");
    refused.ended_with(7).complained("ada");
    assert!(!refused.stderr.contains("wrong horse"), "{refused:?}");
    let anonymous = place.run(&["topic", "list", "--broker", &served.addr]);
    anonymous.ended_with(5).complained("--user");
}

#[test]
fn who_logs_in_where_nobody_has_a_password_is_told_to_leave_it() {
    let place = Place::new();
    let served = Served::start(&place, &[]);
    let arguments = ["topic", "list", "--broker", &served.addr, "--user", "ada"];
    let refused = place.run_with(&[("OUTBOX_BROKER_PASSWORD", "any")], &arguments);
    refused.ended_with(7).complained("without a user");
}

#[test]
fn a_check_tells_of_users_whom_no_rule_allows_anything() {
    let place = Place::new();
    let user = |name| format!("[[broker.user]]\nname = \"{name}\"\npassword = \"right horse\"\n");
    let told = |allowed: Option<&str>| {
        let rule = allowed.map(|name| {
            format!(
                "[[broker.allow]]\nusers = [\"{name}\"]\noperations = [\"all\"]\ncluster = true\n"
            )
        });
        let all = user("ada") + &user("bob") + &rule.unwrap_or_default();
        place.write("outbox.toml", all);
        let checked = place.run(&["config", "check"]);
        let lines = checked.ended_with(0).stderr.lines();
        let lines = lines.filter(|line| line.contains("has no permissions"));
        lines.map(|line| line.contains("bob")).collect::<Vec<_>>()
    };
    assert_eq!(told(Some("ada")), [true]);
    assert!(told(Some("*")).is_empty() && told(None).is_empty());
}

#[test]
fn users_are_taken_over_from_the_configuration_without_a_restart() {
    let place = Place::new();
    let user = |name: &str| {
        format!("[[broker.user]]\nname = \"{name}\"\npassword = \"right horse battery\"\n")
    };
    place.write("outbox.toml", user("ada"));
    let mut served = Served::start(&place, &[]);
    let addr = served.addr.clone();
    let list = |user| {
        let arguments = ["topic", "list", "--broker", &addr, "--user", user];
        place.run_with(
            &[("OUTBOX_BROKER_PASSWORD", "right horse battery")],
            &arguments,
        )
    };
    list("grace").ended_with(7).complained("grace");
    place.write("outbox.toml", user("ada") + "nonsense");
    served.broker.signal(rustix::process::Signal::HUP);
    logged(&place, "the previous one stays in effect");
    place.write("outbox.toml", user("ada"));
    list("ada").ended_with(0);
    let partitions = "[broker]\npartitions = 3\n".to_owned();
    place.write("outbox.toml", partitions + &user("ada") + &user("grace"));
    served.broker.signal(rustix::process::Signal::HUP);
    logged(&place, "reloaded users, rules and ");
    let told = logged(&place, "takes effect only after a restart ");
    assert_eq!(told, "setting=\"broker.partitions\"");
    list("grace").ended_with(0);
    served.terminate().ended_with(0);
}

#[test]
fn publishers_are_listed_released_and_forgotten_over_the_network_and_in_the_folder() {
    const PUBLISHER: &str = "incarnation/orders";
    let place = Place::new();
    let publish = || {
        let log = fill(&place);
        let append = outbox_log_broker::Append {
            publication: Some(outbox_log_broker::Publication {
                publisher: PUBLISHER.into(),
                epoch: 9,
                sequences: vec![Default::default()],
                ..Default::default()
            }),
            ..order(10)
        };
        in_runtime(log.append(append)).expect("published");
    };
    let listed = |ran: Ran| {
        let found = ran.ended_with(0).json()["publishers"].clone();
        let found = found.as_array().expect("a list").iter();
        found.map(|p| p["epoch"].as_i64()).collect::<Vec<_>>()
    };
    publish();
    let folder = |arguments: &[&str]| {
        let mut all = vec!["publisher", "--dir", "outbox-data/log", "--json"];
        all.extend(arguments);
        place.run(&all)
    };
    assert_eq!(listed(folder(&["list"])), [Some(9)]);
    folder(&["release", PUBLISHER]).ended_with(0);
    assert_eq!(listed(folder(&["list"])), [Some(0)]);

    let served = Served::start(&place, &[]);
    assert_eq!(listed(served.run(&["publisher", "list"])), [Some(0)]);
    folder(&["forget", PUBLISHER])
        .ended_with(7)
        .complained("Hint: stop that broker");
    served
        .run(&["publisher", "release", PUBLISHER])
        .ended_with(0);
    served
        .run(&["publisher", "forget", PUBLISHER])
        .ended_with(0);
    served
        .run(&["publisher", "forget", PUBLISHER])
        .ended_with(8)
        .complained(PUBLISHER);
    assert_eq!(listed(served.run(&["publisher", "list"])), []);
}
