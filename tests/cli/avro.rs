//! Avro through a schema registry.
//!
//! `guide` and `long_registry` use Apicurio Registry and Confluent's deserializer. The others use
//! a stand-in, which counts requests and demands a login.

mod cache;
mod contracts;
mod guide;
mod long_registry;
mod options;
mod stand_in;
mod versions;
mod world;

use std::process::Command;

use outbox_test_servers::isolation::isolate;
use outbox_test_servers::{Server, apicurio};
use serde_json::{Value, json};

use crate::broker::Served;
use crate::harness::{Place, Ran, wait_for};

/// Starts the bundled broker with `topics`, each with one partition.
fn broker<'a>(place: &'a Place, topics: &[&str]) -> Served<'a> {
    let served = Served::start(place, &[]);
    for topic in topics {
        let created = served.run(&["topic", "create", topic, "--partitions", "1"]);
        created.ended_with(0);
    }
    served
}

fn register(registry: &Server, subject: &str, schema: &Value, references: &[Value]) {
    let mut request = json!({ "schema": schema.to_string() });
    if !references.is_empty() {
        request["references"] = references.into();
    }
    apicurio::register(registry, subject, &request.to_string()).expect("registered");
}

/// Returns `count` records as Confluent's deserializer reads them, sorted by key.
fn deserialized(broker: &str, registry: &Server, topic: &str, count: usize) -> Value {
    let mut python = Command::new(apicurio::confluent_python().expect("Confluent's client"));
    isolate(&mut python).args(["-c", include_str!("avro/deserialize.py")]);
    python.args([broker, registry.url(), topic, &count.to_string()]);
    let ran = Ran::from(python.output().expect("Python runs"));
    ran.ended_with(0).json()
}

/// Waits until the output of a command contains `text`, wherever its lines break.
#[track_caller]
fn wait_for_output(place: &Place, arguments: &[&str], text: &str) {
    let mut last = String::new();
    wait_for(&format!("{text:?} from {arguments:?}"), || {
        let ran = place.run(arguments);
        let output = ran.stdout + &ran.stderr;
        if output != last {
            // The test's output is shown if it fails.
            eprintln!("{arguments:?}: {output}");
            last = output;
        }
        let words: Vec<_> = last.split_whitespace().collect();
        words.join(" ").contains(text).then_some(())
    });
}

/// Waits until reconciliation finds `count` messages at the broker, and no problem.
#[track_caller]
fn wait_until_reconciled(place: &Place, count: usize) {
    wait_for(&format!("{count} reconciled messages"), || {
        let ran = place.run(&["reconcile", "--broker", "--json"]);
        (ran.code == Some(0) && ran.json()["ledgers"][0]["arrived"] == count).then_some(())
    });
}

fn record(fields: Value) -> Value {
    json!({ "type": "record", "name": "Order", "fields": fields })
}
