//! Stores that share a destination's broker.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;

use serde_json::Value;

use crate::harness::{PATIENCE, Place, wait_for};
use crate::reconcile::{TAIL, ids};

const CONFIG: i32 = 3;
const STORES: &str = "[stores]\neu = \"sqlite:eu.db\"\nus = \"sqlite:us.db\"\n";

fn configure(place: &Place, stores: &str, broker: &str) {
    let destination = "[[destination]]\nname = \"orders\"\ntopics = [\"*\"]";
    let text = format!("{stores}{destination}\nbroker = {broker:?}\n");
    place.write("outbox.toml", text);
}

fn send(place: &Place, store: &str, id: u8) {
    let file = place.write(&format!("{id}.ndjson"), format!("{{\"id\":{id}}}\n"));
    let send = [
        "--store",
        store,
        "send",
        "--file",
        &file,
        "--topic",
        "orders.placed",
    ];
    place.run(&send).ended_with(0);
}

/// Responds to one request, and returns its first line and its headers.
fn respond(mut stream: &TcpStream) -> io::Result<Vec<String>> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let length = |line: &String| line.strip_prefix("content-length: ")?.parse().ok();
    reader.read_exact(&mut vec![0; head.iter().find_map(length).unwrap_or(0)])?;
    stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n")?;
    Ok(head)
}

#[test]
fn webhook_url_and_header_name_the_store() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let server = listener.local_addr().expect("an address");
    let (sender, posts) = mpsc::channel();
    std::thread::spawn(move || {
        let heads = listener.incoming().flat_map(|stream| respond(&stream?));
        let is_post = |head: &Vec<String>| head.first().is_some_and(|l| l.starts_with("POST"));
        heads.filter(is_post).try_for_each(|head| sender.send(head))
    });

    let place = Place::new();
    let url = format!("http://{server}/{{store}}/{{topic}}?allow_private=true");
    configure(&place, STORES, &url);
    place.run(&["migrate"]).ended_with(0);
    send(&place, "eu", 1);
    send(&place, "us", 2);
    let relay = place.start(&["relay"]);
    let mut heads = [(); 2].map(|()| posts.recv_timeout(PATIENCE).expect("a request"));
    relay.terminate().ended_with(0);
    heads.sort();
    for (head, store) in heads.iter().zip(["eu", "us"]) {
        assert_eq!(head[0], format!("POST /{store}/orders.placed HTTP/1.1"));
        assert!(head.contains(&format!("outbox-store: {store}")), "{head:?}");
    }
}

#[test]
fn reconcile_compares_only_its_stores_records_on_a_shared_topic() {
    let place = Place::new();
    let deliver = |count: usize, arguments: &[&str]| {
        let relay = place.start(arguments);
        wait_for("the records", || (ids(&place).len() == count).then_some(()));
        relay.terminate().ended_with(0);
    };
    // Before it joins the others, this store's records have no header.
    configure(&place, "[store]\nurl = \"sqlite:eu.db\"\n", "log:./log");
    place.run(&["migrate"]).ended_with(0);
    send(&place, "sqlite:eu.db", 1);
    deliver(1, &["relay"]);
    configure(&place, STORES, "log:./log");
    place.run(&["migrate"]).ended_with(0);
    send(&place, "eu", 2);
    deliver(2, &["--store", "eu", "relay"]);
    send(&place, "us", 3);
    deliver(3, &["relay"]);

    let tail = place.run(&TAIL).json();
    let records = tail["records"].as_array().expect("records").iter();
    let headers = records.flat_map(|record| record["headers"].as_array().expect("headers"));
    let stores = headers.filter(|header| header[0] == "outbox-store");
    let stores: BTreeSet<_> = stores.filter_map(|header| header[1].as_str()).collect();
    assert_eq!(stores, ["eu", "us"].into());
    for (store, committed) in [("eu", 2), ("us", 1)] {
        let ran = place.run(&["--store", store, "reconcile", "--json"]);
        let report = ran.ended_with(0).json();
        assert_eq!(report["outbox"]["committed"], committed);
        let counts = ["missing", "unexpected"].map(|count| &report["ledgers"][0][count]);
        assert_eq!(counts, [&Value::from(0); 2], "{report}");
    }
}

#[test]
fn store_placeholder_is_rejected_where_it_cannot_be_expanded() {
    let single = "[store]\nurl = \"sqlite:eu.db\"\n";
    for (stores, broker, hint) in [
        (single, "kafka://127.0.0.1:1?topic={store}", "store.name"),
        (STORES, "log:./{store}", "the header outbox-store"),
    ] {
        let place = Place::new();
        configure(&place, stores, broker);
        let ran = place.run(&["config", "check"]);
        ran.ended_with(CONFIG).complained(hint);
    }
}
