//! `outbox payload-limit`, and the guide to large payloads.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};

use outbox_tests::postgres::TestDb;

use crate::documents::section;
use crate::harness::{PATIENCE, Place, wait_for};

const GUIDE: &str = include_str!("../../docs/guides/message-formats.md");
const USAGE: i32 = 2;
const INPUT: i32 = 4;

/// Returns the guide's code block in `language`.
fn block(language: &str) -> &'static str {
    let (_, rest) = section(GUIDE, "Large payloads")
        .split_once(&format!("```{language}\n"))
        .expect("a block");
    rest.split_once("```").expect("its end").0
}

/// Starts a webhook. Returns its URL, and the size of each body that it gets.
fn webhook() -> (String, Receiver<u64>) {
    fn serve(stream: &TcpStream, sizes: &Sender<u64>) -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let length = |line: &String| line.strip_prefix("content-length: ")?.parse().ok();
        if let Some(length) = head.iter().find_map(length) {
            let _ = sizes.send(io::copy(
                &mut reader.by_ref().take(length),
                &mut io::sink(),
            )?);
        }
        let response = b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n";
        reader.get_mut().write_all(response)
    }
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
    let url = format!("http://{}/", listener.local_addr().expect("an address"));
    let (sender, sizes) = channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let _ = serve(&stream, &sender);
        }
    });
    (url, sizes)
}

fn migrated(store: &str, broker: &str, options: &str) -> Place {
    let place = Place::new();
    let config = format!(
        "[store]\nurl = {store:?}\n[[destination]]\nname = \"reports\"\n\
         topics = [\"reports.*\"]\nbroker = {broker:?}\n{options}"
    );
    place.write("outbox.toml", config);
    place.run(&["migrate"]).ended_with(0);
    place
}

#[tokio::test]
async fn guide_raises_the_limit_and_its_message_is_delivered() {
    let database = TestDb::new().await;
    let (url, sizes) = webhook();
    let place = migrated(database.url(), &url, "options = { allow_private = true }");
    for step in block("console").split("$ outbox ").skip(1) {
        let (command, output) = step.split_once('\n').expect("a line");
        let ran = place.run(&command.split(' ').collect::<Vec<_>>());
        assert_eq!(ran.ended_with(0).stdout, output);
    }
    let enqueued = sqlx::raw_sql(block("sql")).execute(database.pool()).await;
    enqueued.expect("enqueue");
    let relay = place.start(&["relay"]);
    assert_eq!(sizes.recv_timeout(PATIENCE), Ok(16_000_002));
    // A relay of this release does not prevent a change.
    let changed = place.run(&["payload-limit", "2MiB", "--json"]);
    assert_eq!(changed.ended_with(0).json()["bytes"], 2 << 20);
    relay.terminate().ended_with(0);
}

#[test]
fn invalid_size_is_named_and_changes_nothing() {
    let place = migrated("sqlite:./outbox.db", "log:./log", "");
    for size in ["17MiB", "1000", "large"] {
        let ran = place.run(&["payload-limit", size]);
        ran.ended_with(USAGE).complained(size);
    }
    let shown = place.run(&["payload-limit", "--json"]);
    assert_eq!(shown.ended_with(0).json()["bytes"], 1 << 20);
}

#[test]
fn message_above_the_brokers_limit_is_dead_and_can_be_edited() {
    let place = migrated("sqlite:./outbox.db", "log:./log", "");
    let line = format!("{{\"text\":\"{}\"}}\n", "x".repeat(4 << 20));
    let file = place.write("reports.ndjson", line);
    let send = ["send", "--file", &file, "--topic", "reports.ready"];
    place.run(&send).ended_with(INPUT).complained("1048576");
    place.run(&["payload-limit", "5MiB"]).ended_with(0);
    place.run(&send).ended_with(0);

    let relay = place.start(&["relay"]);
    wait_for("a dead message", || {
        let dead = place
            .run(&["dead", "list", "-d", "reports", "--json"])
            .stdout;
        dead.contains("above the broker log's limit").then_some(())
    });
    let patch = r#"[{"op": "move", "from": "/payload/text", "path": "/payload/body"}]"#;
    let edit = [
        "dead", "edit", "-d", "reports", "--all", "--patch", patch, "--yes", "--json",
    ];
    assert_eq!(place.run(&edit).ended_with(0).json()["messages"], 1);
    relay.terminate().ended_with(0);
}
