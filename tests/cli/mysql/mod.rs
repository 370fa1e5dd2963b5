//! The commands on MySQL and MariaDB.

mod journey;
mod setup;

use std::io::Write;
use std::net::TcpStream;
use std::process::Command;

use outbox_test_servers::PASSWORD;
use outbox_tests::mysql::TestDb;
use serde_json::Value;

use crate::harness::Place;

/// Runs a command that must succeed, and returns its JSON. No argument may contain a space.
#[track_caller]
fn json(place: &Place, line: &str) -> Value {
    let arguments: Vec<&str> = line.split(' ').chain(["--json"]).collect();
    place.run(&arguments).ended_with(0).json()
}

/// Creates an account without privileges. Returns its name and its URL.
async fn account(database: &TestDb, kind: &str) -> (String, String) {
    let user = format!("{}_{kind}", database.name());
    let create = format!("create user {user} identified by '{PASSWORD}'");
    database.run(&create).await;
    let login = format!("{user}:{PASSWORD}@");
    (user, database.url().replacen("root@", &login, 1))
}

/// Returns a shell in which `outbox` is the binary, and `mysql` is the server's own client.
fn shell(place: &Place, database: &TestDb, script: &str) -> Command {
    let outbox = place.command(&[]);
    let mut shell = Command::new("bash");
    for (name, value) in outbox.get_envs() {
        match value {
            Some(value) => shell.env(name, value),
            None => shell.env_remove(name),
        };
    }
    let binary = std::path::Path::new(outbox.get_program());
    let functions = "PATH=$BINARIES:$PATH; mysql() { \"$CLIENT\" --no-defaults \"$@\"; }";
    let url = database.url();
    let port = url.rsplit([':', '/']).nth(1).expect("a port");
    shell
        .args([
            "-eu",
            "-o",
            "pipefail",
            "-c",
            &format!("{functions}\n{script}"),
        ])
        .env("BINARIES", binary.parent().expect("a directory"))
        .env("CLIENT", database.flavor().client().expect("a client"))
        .envs([("MYSQL_HOST", "127.0.0.1"), ("MYSQL_TCP_PORT", port)])
        .current_dir(place.path());
    shell
}

/// Sends a request that must succeed, and returns the response's JSON.
#[track_caller]
fn http(address: &str, request: &str, headers: &str, body: &str) -> Value {
    let mut stream = TcpStream::connect(address).expect("it listens");
    let text = format!(
        "{request} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(text.as_bytes()).expect("sent");
    let (status, json) = crate::prepared::world::answer(stream);
    assert!((200..300).contains(&status), "{request}: {status} {json}");
    json
}
