//! The first commands after an installation: the version, shell completions and the health check.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use crate::broker::logged;
use crate::harness::Place;

/// Returns a directory with an invalid configuration file.
fn broken() -> Place {
    let place = Place::new();
    place.write("outbox.toml", "[relay\n");
    place.run(&["status"]).ended_with(3);
    place
}

#[test]
fn it_says_which_version_it_is() {
    let ran = Place::new().run(&["--version"]);
    let version = concat!("outbox ", env!("CARGO_PKG_VERSION"));
    assert!(ran.ended_with(0).stdout.starts_with(version), "{ran:?}");
}

/// With `confirm_conf`, jemalloc prints the settings from each of its sources.
#[test]
fn allocator_settings_are_linked_into_the_binary() {
    let variables = ["MALLOC_CONF", "_RJEM_MALLOC_CONF"].map(|name| (name, "confirm_conf:true"));
    let ran = Place::new().run_with(&variables, &["--version"]);
    let linked = "global variable malloc_conf): \"background_thread:true,dirty_decay_ms:1000,";
    assert!(ran.ended_with(0).stderr.contains(linked), "{ran:?}");
}

#[test]
fn completions_need_no_configuration_that_can_be_read() {
    let place = broken();
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        let ran = place.run(&["completions", shell]);
        assert!(ran.ended_with(0).stdout.contains("doctor"), "{shell}");
        // clap's output is unchanged: nothing was escaped as a terminal control code.
        assert!(!ran.stdout.contains("\\u{"), "{shell}");
    }
}

#[test]
fn a_relay_that_turns_its_loop_is_alive() {
    let place = Place::new();
    place.run(&["health"]).ended_with(3).complained("--listen");
    let relay = place.start_logging(&["relay", "--listen", "127.0.0.1:0"], "broker.log");
    let address = logged(&place, "serving /livez, /readyz and /metrics addr=");
    let port = address.rsplit(':').next().expect("a port");
    place.write(
        "outbox.toml",
        format!("[relay]\nlisten = \"0.0.0.0:{port}\"\n"),
    );
    let ran = place.run(&["health", "--json"]);
    assert_eq!(ran.ended_with(0).json()["address"], address);
    // An invalid file does not mean that the running relay is down.
    place.write("outbox.toml", "[relay\n");
    place.run(&["health"]).ended_with(3);
    place.run(&["health", "--listen", &address]).ended_with(0);
    relay.terminate().ended_with(0);
    place.run(&["health", "--listen", &address]).ended_with(5);
}

#[test]
fn a_daemon_that_says_so_itself_is_not_alive() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let daemon = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("somebody asks");
        let mut lines = BufReader::new(&stream)
            .lines()
            .map(|line| line.expect("text"));
        assert_eq!(lines.next().as_deref(), Some("GET /livez HTTP/1.1"));
        // Read the whole request, because closing with unread bytes would truncate the response.
        lines.find(String::is_empty).expect("the request's end");
        stream
            .write_all(b"HTTP/1.1 503 Service Unavailable\r\n\r\nthe main loop is stalled\n")
            .expect("answered");
    });
    let ran = Place::new().run(&["health", "--listen", &address]);
    ran.ended_with(1);
    assert!(ran.stdout.contains("503"), "{ran:?}");
    daemon.join().expect("asked");
}
