//! franz-go, the client of most programs in Go, under the tests of its own authors.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use outbox_tests::servers::downloads::{installed, keep, run};
use outbox_tests::servers::{Server, kafka};

use crate::server::rounds;

/// What is fetched from the Go module proxy, in its one version.
const MODULE: &str = "module suite\n\ngo 1.26.0\n\nrequire github.com/twmb/franz-go v1.22.4\n";

/// The expected number of passes, including subtests, so that none is dropped unnoticed.
const PASS: usize = 584;

/// Not run, because they cannot pass.
const CANNOT_PASS: [&str; 3] = [
    // They want a topic `__consumer_offsets`: here groups keep their offsets outside of topics.
    "TestConsumeRegex",
    "Test848RegexBrokerResolves",
    // It uses no broker, and reads the client's sources.
    "TestOptValuesCoversEveryOption",
];

/// Tests that skip themselves after checking the broker's features.
const SKIP_THEMSELVES: [&str; 7] = [
    // For brokers that do not announce Produce 2. Ours does, and rejects it, as Kafka 4 does.
    "TestIssueProduceBrokerTooOldFailsRecords",
    // There are no share groups (KIP-932).
    "TestConsumeRegexShareSkipsInternal",
    "TestShareGroup",
    "TestShareGroupAckOnClose",
    "TestShareGroupETL",
    "TestShareGroupOffsetsAdmin",
    // The test's brokers offer no OAUTHBEARER login.
    "TestOAuthAuth",
];

/// Records that its largest tests send through chains of three groups, in each round.
const RECORDS: usize = 10_000;

/// Tests at a time, whatever the machine: most of them wait most of the time.
const AT_A_TIME: usize = 8;

/// The user of the second broker.
const USER: &str = "[[broker.user]]\nname = \"ada\"\npassword = \"right horse battery\"\n";

#[test]
fn the_tests_of_its_authors_pass() {
    let (open, guarded) = (start(""), start(USER));
    let output = Command::new(suite())
        .args(["-test.v", "-test.timeout"])
        .arg(format!("{}m", 10 * rounds()))
        .arg(format!("-test.parallel={AT_A_TIME}"))
        .arg(format!("-test.skip=^({})$", CANNOT_PASS.join("|")))
        .env("KGO_SEEDS", open.address())
        .env("KGO_TEST_RF", "1")
        .env("KGO_TEST_UNSAFE", "1")
        .env("KGO_TEST_RECORDS", (RECORDS * rounds()).to_string())
        .env("KGO_TEST_SCRAM_SEEDS", guarded.address())
        .env("KGO_TEST_SCRAM", "ada:right horse battery")
        .env("KGO_LOG_LEVEL", "none")
        .output()
        .expect("it runs");
    let said = String::from_utf8_lossy(&output.stdout);
    let complaints = String::from_utf8_lossy(&output.stderr);
    let log = open.log_tail();
    eprintln!("{said}\n{complaints}\nthe end of the broker's log:\n{log}");

    assert_eq!(ended(&said, "FAIL"), BTreeSet::new());
    assert!(output.status.success(), "{}", output.status);
    assert_eq!(ended(&said, "SKIP"), BTreeSet::from(SKIP_THEMSELVES));
    assert_eq!(ended(&said, "PASS").len(), PASS);
}

/// Names in lines such as `--- PASS: TestPing (0.02s)`.
fn ended<'a>(said: &'a str, how: &str) -> BTreeSet<&'a str> {
    let beginning = format!("--- {how}: ");
    let lines = said.lines().map(str::trim_start);
    let ended = lines.filter_map(|line| line.strip_prefix(&beginning));
    ended.filter_map(|rest| rest.split(' ').next()).collect()
}

/// A broker as its users have it, with this configuration.
fn start(configuration: &str) -> Server {
    let broker = Server::empty("outbox-broker", kafka::GREETING);
    let mut broker = broker.expect("a folder and a port");
    std::fs::write(broker.folder().join("outbox.toml"), configuration).expect("written");
    let mut command = Command::new(env!("CARGO_BIN_EXE_outbox"));
    command
        .env_clear()
        .args(["broker", "--listen", &broker.address()])
        .args(["--data-dir", "data"]);
    broker.spawn(command).expect("it starts");
    broker
}

/// The built suite.
fn suite() -> PathBuf {
    let folder = keep("franz-go", MODULE, |folder| {
        std::fs::write(folder.join("go.mod"), MODULE)?;
        let mut go = Command::new(installed("go", "golang-go")?);
        go.args(["test", "-mod=mod", "-c", "-o", "suite"])
            .arg("github.com/twmb/franz-go/pkg/kgo")
            .current_dir(folder);
        run(
            &mut go,
            "build franz-go's tests",
            "install Go 1.27 or newer",
        )
    });
    folder.expect("franz-go's tests").join("suite")
}
