//! Kills a relay repeatedly at random points. A `read_committed` consumer must see each message
//! once.
//!
//! This program is both the test and the relay, which it starts as a process with `publish` as its
//! argument. `OUTBOX_KILLS=200` kills more often.

mod stand;

use std::io::Write;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use outbox_broker_kit::Address;
use outbox_broker_kit::conformance::{PASSWORD, Stand, judge};
use outbox_broker_kit::testing::{batch, pending};
use outbox_core::{Outcome, Pending};
use rand::RngExt;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::runtime::Runtime;
use tokio::time::timeout;
use uuid::Uuid;

const TOPIC: &str = "killed";
const KEYS: i64 = 20;
const BATCH_MAX: i64 = 300;
/// What the last relay publishes before it ends by itself.
const REST: i64 = 500;
/// More than ten times what a relay needs to start, or to publish the rest.
const ENOUGH: Duration = Duration::from_mins(2);
/// The prefix of a line in which the relay reports why it sent nothing.
const TROUBLE: &str = "trouble: ";

fn main() {
    let runtime = Runtime::new().expect("a runtime");
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [role, address, cursor, epoch, end] if role == "publish" => {
            let number = |text: &str| text.parse().expect("a number");
            let cursor = Path::new(cursor);
            runtime.block_on(publish(address, cursor, number(epoch), number(end)));
        }
        // The test runner asks every binary for its tests.
        [flag, ..] if flag == "--list" => {
            writeln!(std::io::stdout(), "each_message_is_there_once: test").expect("written");
        }
        _ => runtime.block_on(each_message_is_there_once()),
    }
}

async fn each_message_is_there_once() {
    let kills = std::env::var("OUTBOX_KILLS").map_or(30, |kills| kills.parse().expect("a number"));
    let stand = stand::Kafka::<true>::start().await;
    stand.create(TOPIC).await;
    let folder = tempfile::tempdir().expect("a folder");
    let cursor = folder.path().join("cursor");
    write(&cursor, 0);
    let address = format!("kafka://outbox:{PASSWORD}@{}", stand.proxy().address());
    for epoch in 1..=kills {
        let mut relay = Relay::start(&address, &cursor, epoch, i64::MAX);
        // Every fourth relay is killed during its start.
        if epoch % 4 != 0 {
            relay.has_published().await;
        }
        // The random delay lets the kill hit any step.
        let anywhere = rand::rng().random_range(0..300_000);
        tokio::time::sleep(Duration::from_micros(anywhere)).await;
        relay.process.kill().await.expect("it can be killed");
    }
    let end = read(&cursor) + REST;
    let mut last = Relay::start(&address, &cursor, kills + 1, end);
    let ended = timeout(ENOUGH, last.process.wait()).await;
    let status = ended.expect("it ends").expect("a status");
    assert!(status.success(), "the last relay ended with {status}");
    let sent: Vec<Pending> = (1..=read(&cursor)).map(message).collect();
    let stored = stand.read(TOPIC, sent.len()).await;
    judge(&sent, &stored, true);
}

/// This program as a relay.
struct Relay {
    process: Child,
    says: Lines<BufReader<ChildStdout>>,
}

impl Relay {
    fn start(address: &str, cursor: &Path, epoch: i64, end: i64) -> Self {
        let mut process = Command::new(std::env::current_exe().expect("this program"))
            .args(["publish", address])
            .arg(cursor)
            .args([epoch.to_string(), end.to_string()])
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("a relay");
        let says = BufReader::new(process.stdout.take().expect("its output")).lines();
        Self { process, says }
    }

    async fn has_published(&mut self) {
        let mut trouble = String::new();
        let published = timeout(ENOUGH, async {
            while let Some(line) = self.says.next_line().await.expect("a line") {
                match line.strip_prefix(TROUBLE) {
                    Some(text) => text.clone_into(&mut trouble),
                    None => return,
                }
            }
            panic!("the relay ended by itself");
        });
        let published = published.await;
        assert!(published.is_ok(), "nothing was published: {trouble}");
    }
}

/// A relay whose store is a file with its cursor.
async fn publish(address: &str, cursor: &Path, epoch: i64, end: i64) {
    let address: Address = address.parse().expect("an address");
    let address = address.with_exactly_once(true);
    let endpoint = (outbox_kafka::ADAPTER.configure)(&address).expect("a right address");
    let broker = endpoint.broker().await.expect("a broker");
    while read(cursor) < end {
        let first = read(cursor) + 1;
        let last = (first + rand::rng().random_range(0..BATCH_MAX)).min(end);
        let batch = batch(TOPIC, epoch, (first..=last).map(message).collect());
        let answer = broker.publish(&batch).await;
        let is_sent = |outcome: &&Outcome| matches!(outcome, Outcome::Sent { .. });
        let sent = answer.outcomes.iter().take_while(is_sent).count() as i64;
        write(cursor, first - 1 + sent);
        // A killed relay may not finish the line, and the test may have stopped reading.
        let _ = match answer.stopped {
            Some(stopped) => writeln!(std::io::stdout(), "{TROUBLE}{stopped}"),
            None => writeln!(std::io::stdout(), "{sent}"),
        };
    }
}

/// Returns the same message in every process.
fn message(seq: i64) -> Pending {
    Pending {
        id: Uuid::from_u128(seq as u128),
        ..pending(seq, TOPIC, Some(&format!("k{}", seq % KEYS)))
    }
}

fn read(cursor: &Path) -> i64 {
    let text = std::fs::read_to_string(cursor).expect("a cursor");
    text.parse().expect("a number")
}

/// Writes atomically, so a kill leaves either the old cursor or the new one.
fn write(cursor: &Path, seq: i64) {
    let new = cursor.with_extension("new");
    std::fs::write(&new, seq.to_string()).expect("written");
    std::fs::rename(&new, cursor).expect("in its place");
}
