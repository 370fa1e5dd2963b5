//! The server under test, and names that no other test uses.

use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use outbox_tests::servers::{self, kafka};

/// `apache` runs the suite against Apache Kafka instead: that proves that what the tests expect
/// is what Kafka does.
const SERVER_VARIABLE: &str = "OUTBOX_TEST_KAFKA";

/// How many times as many kills as in a short run.
const ROUNDS_VARIABLE: &str = "OUTBOX_TEST_KAFKA_ROUNDS";

/// A broker on loopback.
pub struct Server(Kind);

enum Kind {
    Outbox(Box<servers::Server>),
    /// One for all tests of this binary: it takes seconds to start.
    Apache(&'static servers::Server),
}

impl Server {
    /// A broker to test: our own binary with an empty data folder.
    pub fn start() -> Self {
        match std::env::var(SERVER_VARIABLE).as_deref() {
            Err(_) | Ok("outbox") => Self::outbox(),
            Ok("apache") => Self(Kind::Apache(apache())),
            Ok(other) => panic!("{SERVER_VARIABLE} is {other:?}; it may be outbox or apache"),
        }
    }

    fn outbox() -> Self {
        let broker = servers::Server::empty("outbox-broker", kafka::GREETING);
        let mut broker = broker.expect("a folder and a port");
        let mut command = Command::new(env!("CARGO_BIN_EXE_outbox"));
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("OUTBOX_") {
                command.env_remove(name);
            }
        }
        command
            .arg("broker")
            .args(["--listen", &broker.address()])
            .args(["--data-dir", "data"])
            // Shows the last request of a client that hangs.
            .env("OUTBOX_LOG", "info,outbox_broker::api=trace")
            // The timeout that the tests' consumers set themselves under the classic protocol.
            .env("OUTBOX_BROKER_GROUP_SESSION_TIMEOUT", "6s");
        broker.spawn(command).expect("it starts");
        Self(Kind::Outbox(Box::new(broker)))
    }

    /// Whether this is our own broker, which a test may kill.
    pub fn is_ours(&self) -> bool {
        matches!(self.0, Kind::Outbox(_))
    }

    /// `host:port`.
    pub fn bootstrap(&self) -> String {
        match &self.0 {
            Kind::Outbox(broker) => broker.address(),
            Kind::Apache(kafka) => kafka.address(),
        }
    }

    /// `kill -9`, and a start on the same folder and port.
    pub fn crash(&mut self) {
        let Kind::Outbox(broker) = &mut self.0 else {
            panic!("only our own broker is killed and started again");
        };
        broker.restart().expect("it starts again");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let (Kind::Outbox(broker), true) = (&self.0, std::thread::panicking()) {
            eprintln!("the end of the broker's log:\n{}", broker.log_tail());
        }
    }
}

fn apache() -> &'static servers::Server {
    static KAFKA: OnceLock<servers::Server> = OnceLock::new();
    KAFKA.get_or_init(|| {
        let settings = [("auto.create.topics.enable", "true")];
        kafka::start_with(&settings).expect("Kafka starts")
    })
}

/// 1 by default; more in a long run.
pub fn rounds() -> usize {
    let given = std::env::var(ROUNDS_VARIABLE);
    given.map_or(1, |given| given.parse().expect("a number of rounds"))
}

/// `prefix` with a number that no other test has.
pub fn unique(prefix: &str) -> String {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    format!("{prefix}-{}", NEXT.fetch_add(1, Ordering::Relaxed))
}
