//! SIGHUP at a running relay.

use outbox_tests::postgres::TestDb;
use rustix::process::Signal;

use super::*;
use crate::broker::logged_in;

/// A running relay whose file the test rewrites.
struct Reloading {
    place: Place,
    relay: Running,
    store: String,
}

impl Reloading {
    fn start(place: Place, store: &str, rest: &str) -> Self {
        place.write("outbox.toml", file(store, rest));
        place.run(&["migrate"]).ended_with(0);
        let relay = start_relay(&place, &[], "--lease-ttl 1m");
        logged_in(&place, RELAY_LOG, "leading");
        let store = store.to_owned();
        Self {
            place,
            relay,
            store,
        }
    }

    /// Returns what the relay logged until the end of the reload.
    fn reload(&mut self, rest: &str) -> String {
        self.place.write("outbox.toml", file(&self.store, rest));
        let before = read(&self.place, RELAY_LOG).len();
        self.relay.signal(Signal::HUP);
        wait_for("the reload", || {
            let log = read(&self.place, RELAY_LOG).split_off(before);
            let has_ended = log.contains("configuration reloaded") || log.contains("reload failed");
            (has_ended && log.ends_with('\n')).then_some(log)
        })
    }

    /// Returns the owner and the epoch.
    fn lease(&self, name: &str) -> (Value, Value) {
        let mut status = status(&self.place, &[], name);
        (status["owner"].take(), status["epoch"].take())
    }

    fn wait_until_led(&self, name: &str, is_led: bool) {
        let has_owner = || self.lease(name).0.is_string();
        wait_for(name, || (has_owner() == is_led).then_some(()));
    }
}

fn file(store: &str, rest: &str) -> String {
    format!("[store]\nurl = {store:?}\n{rest}")
}

fn destination(name: &str, url: &str, more: &str) -> String {
    format!("[[destination]]\nname = {name:?}\ntopics = [\"*\"]\nbroker = {url:?}\n{more}\n")
}

#[tokio::test]
async fn destinations_are_added_changed_and_removed_without_moving_other_leases() {
    let (database, endpoint) = (TestDb::new().await, Endpoint::start());
    let to = |name, path, more| destination(name, &endpoint.broker(path), more);
    let kept = to("kept", "kept", "");
    let first = [&*kept, &to("moved", "old", ""), &to("gone", "gone", "")].concat();
    let mut running = Reloading::start(Place::new(), database.url(), &first);
    send(&running.place, &[], "orders");
    for path in ["/kept", "/old", "/gone"] {
        endpoint.expect(path, 1);
    }
    let leases = ["kept", "moved"].map(|name| running.lease(name));

    let moved = to("moved", "new", "rate = \"50/s\"\nretry = { max = \"9s\" }");
    let added = to("added", "added", "start = \"beginning\"");
    let log = running.reload(&[&*kept, &moved, &added].concat());
    let changes = r#"added="added" changed="moved" removed="gone""#;
    assert!(log.contains(changes) && !log.contains("WARN"), "{log}");
    running.wait_until_led("gone", false);
    send(&running.place, &[], "orders");
    let counts = [
        ("/kept", 2),
        ("/new", 1),
        ("/added", 2),
        ("/old", 1),
        ("/gone", 1),
    ];
    for (path, count) in counts {
        endpoint.expect(path, count);
    }
    assert_eq!(status(&running.place, &[], "gone")["pending"], 1);

    running.reload(&[&*kept, &moved, &added, "paused = true\n"].concat());
    running.wait_until_led("added", false);
    assert_eq!(["kept", "moved"].map(|name| running.lease(name)), leases);
    running.relay.terminate().ended_with(0);
}

#[test]
fn invalid_file_changes_nothing_and_restart_settings_are_named() {
    let endpoint = Endpoint::start();
    let valid = destination("main", &endpoint.broker("main"), "");
    let mut running = Reloading::start(Place::new(), SQLITE, &valid);
    let lease = running.lease("main");
    let other = valid.replace("/main", "/other");
    for (rest, cause) in [
        (format!("{other}colour = 1\n"), "outbox.toml:8:1"),
        (format!("{other}exactly_once = true\n"), "exactly_once"),
        (
            valid.replace("\"main\"", "\"renamed\""),
            "destination rename",
        ),
        (String::new(), "has no destination"),
    ] {
        let log = running.reload(&rest);
        assert!(
            log.contains("reload failed") && log.contains(cause),
            "{log}"
        );
    }

    let directory = destination("main", "log:./log", "");
    let log = running.reload(&format!("[relay]\npage_rows = 7\n{directory}"));
    for setting in ["relay.page_rows", "destination.main"] {
        let line = format!("only after a restart setting={setting:?}");
        assert!(log.contains(&line), "{log}");
    }
    send(&running.place, &[], "orders");
    endpoint.expect("/main", 1);
    assert_eq!(running.lease("main"), lease);
    running.relay.terminate().ended_with(0);
}

#[tokio::test]
async fn alert_url_and_prepared_token_are_rotated() {
    let (place, database, endpoint) = (Place::new(), TestDb::new().await, Endpoint::start());
    let (old, new) = ("old-secret-0123456789", "new-secret-0123456789");
    let rotate = |place: &Place, secret: &str| {
        place.write("hook", format!("{}/{secret}", endpoint.url));
        place.write("token", secret);
    };
    let rest = format!(
        "[alerts]\nwebhook = {{ file = \"hook\" }}\n[prepared]\nlisten = \"127.0.0.1:0\"\n\
         [[prepared.client]]\nname = \"shop\"\ntoken = {{ file = \"token\" }}\ntopics = [\"*\"]\n\
         check_url = \"{}/{{id}}\"\n{}",
        endpoint.url,
        destination("main", "log:./log", "").replace('*', "orders")
    );
    rotate(&place, old);
    let mut running = Reloading::start(place, database.url(), &rest);
    let address = logged_in(&running.place, RELAY_LOG, "serving /v1/prepared addr=");
    let is_accepted = |token: &str| {
        let mut stream = TcpStream::connect(&address).expect("it listens");
        let request = format!(
            "POST /v1/prepared HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {token}\r\n\
             content-length: 0\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).expect("written");
        let response = BufReader::new(stream).lines().next().expect("a response");
        !response.expect("a status line").contains("401")
    };
    assert_eq!([old, new].map(is_accepted), [true, false]);

    rotate(&running.place, new);
    let log = running.reload(&rest);
    assert!(
        !log.contains("restart") && !log.contains("-secret-"),
        "{log}"
    );
    assert_eq!([old, new].map(is_accepted), [false, true]);
    let unrouted = sqlx::query("select outbox.enqueue('unrouted', '{}')");
    unrouted.execute(database.pool()).await.expect("enqueued");
    wait_for("the alert", || {
        (endpoint.count(&format!("/{new}")) > 0).then_some(())
    });
    running.relay.terminate().ended_with(0);
}
