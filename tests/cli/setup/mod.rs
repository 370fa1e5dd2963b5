//! Setting up a relay: `outbox init`, destinations from variables and flags, and reloading.

mod init;
mod reload;
mod roles;
mod variables;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use serde_json::Value;

use crate::harness::{Place, Running, wait_for};

const FAILED: i32 = 1;
const USAGE: i32 = 2;
const CONFIG: i32 = 3;
const UNREACHABLE: i32 = 5;
const REFUSED: i32 = 7;
const NOT_FOUND: i32 = 8;

const SQLITE: &str = "sqlite:./outbox.db";
const RELAY_LOG: &str = "relay.log";

type Variables<'a> = [(&'a str, &'a str)];

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn read(place: &Place, file: &str) -> String {
    std::fs::read_to_string(place.path().join(file)).unwrap_or_default()
}

fn start_relay(place: &Place, variables: &Variables<'_>, flags: &str) -> Running {
    let mut command = place.command(&["relay"]);
    command.args(words(flags)).envs(variables.iter().copied());
    place.start_logging_command(command, RELAY_LOG)
}

/// Enqueues one message.
fn send(place: &Place, variables: &Variables<'_>, topic: &str) {
    place.write("event.jsonl", "{\"order\":1}\n");
    let line = format!("send --file event.jsonl --restart --topic {topic}");
    place.run_with(variables, &words(&line)).ended_with(0);
}

/// Returns the status of a destination, or null.
fn status(place: &Place, variables: &Variables<'_>, name: &str) -> Value {
    let status = place.run_with(variables, &["status", "--json"]);
    let status = status.ended_with(0).json();
    let mut all = status["destinations"].as_array().into_iter().flatten();
    all.find(|d| d["name"] == name).cloned().unwrap_or_default()
}

/// A mock HTTP endpoint that accepts every request.
struct Endpoint {
    url: String,
    /// The path of each POST.
    posts: Arc<Mutex<Vec<String>>>,
}

impl Endpoint {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let posts = Arc::new(Mutex::new(Vec::new()));
        let recorded = posts.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // A client that disconnects early is not the mock's concern.
                let _ = Self::respond(&stream, &recorded);
            }
        });
        Self { url, posts }
    }

    fn respond(mut stream: &TcpStream, posts: &Mutex<Vec<String>>) -> std::io::Result<()> {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| {
            let line = line.to_lowercase();
            line.strip_prefix("content-length: ")?.parse().ok()
        });
        reader.read_exact(&mut vec![0; length.unwrap_or(0)])?;
        if let Some(["POST", path, _]) = head.first().map(|line| words(line)).as_deref() {
            posts.lock().expect("intact").push((*path).to_owned());
        }
        stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n")
    }

    /// Returns the broker URL of `path`.
    fn broker(&self, path: &str) -> String {
        format!("{}/{path}?allow_private=true", self.url)
    }

    fn count(&self, path: &str) -> usize {
        let posts = self.posts.lock().expect("intact");
        posts.iter().filter(|posted| *posted == path).count()
    }

    /// Waits until `path` has received exactly `count` requests.
    #[track_caller]
    fn expect(&self, path: &str, count: usize) {
        wait_for(path, || (self.count(path) >= count).then_some(()));
        assert_eq!(self.count(path), count, "{path}");
    }
}
