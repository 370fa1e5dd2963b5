//! The clients, and how each is installed: once, into cargo's target folder.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use outbox_tests::servers::isolation::allow_downloads;
use outbox_tests::servers::{Jars, downloads, kafka};
use serde_json::{Value, json};

/// A client library behind its driver.
pub struct Client {
    /// As its users call it.
    pub name: &'static str,
    /// Keeps one transaction open past a restart of the broker, and repeats what was not acked.
    pub outlives_the_broker: bool,
    /// Reports when the broker rejects a setting.
    pub tells_refused_settings: bool,
    /// Its group protocol: `classic` assigns partitions in the clients, and `consumer` in the
    /// broker.
    protocol: &'static str,
    command: fn() -> Option<Command>,
}

/// librdkafka behind Python, as Confluent ships it.
pub const CONFLUENT: Client = Client {
    name: "confluent-kafka",
    outlives_the_broker: true,
    tells_refused_settings: true,
    protocol: "classic",
    command: || Some(python("confluent.py")),
};

/// Python without C.
pub const KAFKA_PYTHON: Client = Client {
    name: "kafka-python",
    outlives_the_broker: true,
    tells_refused_settings: true,
    protocol: "classic",
    command: || Some(python("kafka_python.py")),
};

/// Node.
pub const KAFKAJS: Client = Client {
    name: "KafkaJS",
    // Its producer stops after five tries, and returns an error for what it may have sent.
    outlives_the_broker: false,
    tells_refused_settings: true,
    protocol: "classic",
    command: || Some(node()),
};

/// Apache's own, from Maven Central.
pub const JAVA: Client = Client {
    name: "Apache's Java client",
    outlives_the_broker: true,
    tells_refused_settings: true,
    protocol: "classic",
    command: || java("Driver"),
};

/// [`CONFLUENT`] with broker-side assignment.
pub const CONFLUENT_NEXT: Client = Client {
    name: "confluent-kafka with group.protocol=consumer",
    protocol: "consumer",
    ..CONFLUENT
};

/// [`JAVA`] with broker-side assignment.
pub const JAVA_NEXT: Client = Client {
    name: "Apache's Java client with group.protocol=consumer",
    protocol: "consumer",
    ..JAVA
};

/// librdkafka behind Rust.
pub const RDKAFKA: Client = Client {
    name: "rdkafka",
    outlives_the_broker: true,
    // It drops the error that librdkafka has for each resource.
    tells_refused_settings: false,
    protocol: "classic",
    command: || Some(Command::new(outbox_tests::example("rdkafka-driver"))),
};

impl Client {
    /// Returns its driver's command for this job. If the client is unavailable, it prints that and
    /// returns `None`.
    pub fn driver(&self, job: &Value) -> Option<Command> {
        let mut command = (self.command)()?;
        let mut job = job.clone();
        job["protocol"] = json!(self.protocol);
        command.arg(job.to_string());
        Some(command)
    }

    /// Returns whether the client is available on this machine.
    pub fn is_here(&self) -> bool {
        (self.command)().is_some()
    }
}

fn sources() -> &'static Path {
    Path::new(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../tests/kafka_clients/drivers"
    ))
}

/// A folder that `install` fills, once for each content of `recipe`.
fn kept(name: &str, recipe: &str, install: impl FnOnce(&Path)) -> PathBuf {
    let folder = downloads::keep(&format!("kafka-clients-{name}"), recipe, |folder| {
        install(folder);
        Ok(())
    });
    folder.expect("a folder in cargo's target")
}

fn read(file: &str) -> String {
    std::fs::read_to_string(sources().join(file)).expect("a file of the drivers")
}

fn python(script: &str) -> Command {
    static FOLDER: OnceLock<PathBuf> = OnceLock::new();
    let folder = FOLDER.get_or_init(|| {
        kept("python", &read("requirements.txt"), |folder| {
            run(Command::new("python3").args(["-m", "venv"]).arg(folder));
            let mut pip = Command::new(folder.join("bin/python"));
            pip.args([
                "-m",
                "pip",
                "install",
                "--quiet",
                "--disable-pip-version-check",
            ]);
            run(pip.arg("-r").arg(sources().join("requirements.txt")));
        })
    });
    let mut command = Command::new(folder.join("bin/python"));
    command.arg(sources().join(script));
    command
}

fn node() -> Command {
    static FOLDER: OnceLock<PathBuf> = OnceLock::new();
    let folder = FOLDER.get_or_init(|| {
        let recipe = read("package.json") + &read("kafkajs.mjs");
        kept("node", &recipe, |folder| {
            // Node looks for packages beside the script.
            for file in ["package.json", "kafkajs.mjs"] {
                std::fs::copy(sources().join(file), folder.join(file)).expect("copied");
            }
            let mut npm = Command::new("npm");
            npm.args(["install", "--silent", "--no-audit", "--no-fund"]);
            run(npm.current_dir(folder));
        })
    });
    let mut command = Command::new("node");
    command.arg(folder.join("kafkajs.mjs"));
    command
}

/// Returns the command for a driver class, or `None` with a notice if Apache's jars are
/// unavailable.
pub fn java(main: &str) -> Option<Command> {
    static FOLDER: OnceLock<PathBuf> = OnceLock::new();
    let jars = jars()?;
    let folder = FOLDER.get_or_init(|| {
        let files = ["Driver.java", "WordCount.java"];
        let recipe: String = files.iter().map(|file| read(file)).collect();
        kept("java", &recipe, |folder| {
            let mut javac = Command::new("javac");
            javac.args(["-nowarn", "-cp", &jars.class_path(), "-d"]);
            javac
                .arg(folder)
                .args(files.map(|file| sources().join(file)));
            run(&mut javac);
        })
    });
    Some(jars.java_with(folder, main))
}

/// Returns Apache's jars. If they are unavailable, it prints that once and returns `None`.
pub fn jars() -> Option<&'static Jars> {
    static JARS: OnceLock<Option<Jars>> = OnceLock::new();
    let fetched = JARS.get_or_init(|| {
        kafka::jars()
            .inspect_err(|error| {
                // Bypasses the test runner's output capture.
                let _ = writeln!(
                    std::io::stderr(),
                    "NOT TESTED with Apache's Java clients, console tools and Streams: {error:#}"
                );
            })
            .ok()
    });
    fetched.as_ref()
}

fn run(command: &mut Command) {
    let program = command.get_program().to_owned();
    let output = allow_downloads(command).stdin(Stdio::null()).output();
    let output = output.unwrap_or_else(|error| panic!("cannot run {program:?}: {error}"));
    assert!(
        output.status.success(),
        "{command:?} ended with {}:\n{}{}",
        output.status,
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
}
