//! `outbox relay` with several stores, and `outbox relay --once`.

mod tenants;

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use outbox_tests::mysql::{self, Flavor};
use outbox_tests::postgres::{Server, ServerOptions, TestDb};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::broker::{get, logged_in};
use crate::harness::{Place, Ran, Running, wait_for};

const UNREACHABLE: i32 = 5;
const REFUSED: i32 = 7;
const BACKLOG: i32 = 9;
const INTERRUPTED: i32 = 130;

const OFTEN: &str = "relay.visit_interval = '200ms'\n";

/// A directory whose relays post messages and alerts to a mock endpoint. The endpoint rejects
/// messages at `/failing`, and never responds to those at `/hanging`.
struct Rig {
    place: Place,
    url: String,
    /// The path and the body of each POST.
    posts: Arc<Mutex<Vec<(String, String)>>>,
}

fn respond(mut stream: &TcpStream, posts: &Mutex<Vec<(String, String)>>) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let length = |line: &String| line.strip_prefix("content-length: ")?.parse().ok();
    let mut body = vec![0; head.iter().find_map(length).unwrap_or(0)];
    reader.read_exact(&mut body)?;
    let post = head.first().and_then(|line| line.strip_prefix("POST "));
    let path = post.and_then(|rest| rest.split(' ').next());
    let post = path.map(|path| (path.to_owned(), String::from_utf8_lossy(&body).into()));
    posts.lock().expect("intact").extend(post);
    let status = match path {
        Some("/hanging") => return reader.read_to_end(&mut body).map(drop),
        Some("/failing") => 413,
        _ => 204,
    };
    write!(stream, "HTTP/1.1 {status} -\r\nconnection: close\r\n\r\n")
}

impl Rig {
    fn new(top: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let rig = Self {
            place: Place::new(),
            url: format!("http://{}", listener.local_addr().expect("an address")),
            posts: Arc::default(),
        };
        let posts = rig.posts.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let posts = posts.clone();
                std::thread::spawn(move || respond(&stream, &posts));
            }
        });
        rig.configure(top, "{store}");
        rig
    }

    /// `top` starts the file. Messages are posted to `path`.
    fn configure(&self, top: &str, path: &str) {
        let url = &self.url;
        let rest = format!(
            "[alerts]\nwebhook = '{url}/alerts'\n[[destination]]\nname = 'hook'\ntopics = ['*']\n\
             broker = '{url}/{path}?allow_private=true'"
        );
        self.place.write("outbox.toml", format!("{top}\n{rest}"));
    }

    fn run(&self, line: &str) -> Ran {
        self.place.run(&line.split(' ').collect::<Vec<_>>())
    }

    /// Starts a relay that logs to the file `name`. Returns it with its HTTP address.
    fn start(&self, name: &str) -> (Running, String) {
        let line = ["relay", "--name", name, "--listen", "127.0.0.1:0"];
        let relay = self.place.start_logging(&line, name);
        (relay, logged_in(&self.place, name, "/metrics addr="))
    }

    fn log(&self, name: &str) -> String {
        std::fs::read_to_string(self.place.path().join(name)).expect("a log")
    }

    /// Returns what the relay logged until the end of the reload.
    fn reload(&self, relay: &mut Running, name: &str) -> String {
        let before = self.log(name).len();
        relay.signal(Signal::HUP);
        wait_for("the reload", || {
            let log = self.log(name).split_off(before);
            let has_ended = log.contains("configuration reloaded") || log.contains("reload failed");
            (has_ended && log.ends_with('\n')).then_some(log)
        })
    }

    fn send(&self, store: &str) {
        self.place.write("one.jsonl", "{\"order\":\"A\"}\n");
        let line = format!(
            "send --file one.jsonl --restart --topic orders --key-field order --store {store}"
        );
        self.run(&line).ended_with(0);
    }

    fn posted(&self, path: &str) -> Vec<String> {
        let posts = self.posts.lock().expect("intact");
        let at_path = posts.iter().filter(|(at, _)| at[1..] == *path);
        at_path.map(|(_, body)| body.clone()).collect()
    }

    #[track_caller]
    fn expect(&self, path: &str, count: usize) {
        wait_for(path, || (self.posted(path).len() >= count).then_some(()));
    }

    /// Returns the alerts that have fired.
    fn alerts(&self) -> Vec<Value> {
        let alerts = self.posted("alerts").into_iter();
        let alerts = alerts.map(|body| serde_json::from_str::<Value>(&body).expect("JSON"));
        alerts.filter(|alert| alert["state"] == "firing").collect()
    }

    fn destination(&self, store: &str) -> Value {
        self.run(&format!("status --json --store {store}")).json()["destinations"][0].take()
    }

    #[track_caller]
    fn wait_until_declared(&self, store: &str, destination: &str) {
        let line = format!("destination list --store {store}");
        let is_listed = || self.run(&line).stdout.contains(destination);
        wait_for(store, || is_listed().then_some(()));
    }

    async fn sqlite(&self, file: &str, sql: &'static str) {
        let pool = outbox_sqlite::pool(self.place.path().join(file)).await;
        let pool = pool.expect("opened");
        sqlx::raw_sql(sql).execute(&pool).await.expect(sql);
        pool.close().await;
    }
}

/// Returns the sum of the series that start with `series`.
fn metric(address: &str, series: &str) -> f64 {
    let metrics = get(address, "/metrics");
    let lines = metrics.lines().filter(|line| line.starts_with(series));
    let values = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    values.sum()
}

#[track_caller]
fn wait_for_metric(address: &str, series: &str, value: u8) {
    let is_reached = || (metric(address, series) - f64::from(value)).abs() < 0.5;
    wait_for(series, || is_reached().then_some(()));
}

fn ring(address: &str, store: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("it listens");
    let request = format!("POST /ring?store={store} HTTP/1.1\r\nhost: x\r\nconnection: close");
    write!(stream, "{request}\r\ncontent-length: 0\r\n\r\n").expect("sent");
    io::read_to_string(stream).expect("a response")
}

fn files(names: &[&str]) -> String {
    let entry = |name: &&str| format!("stores.{name} = 'sqlite:{name}.db'\n");
    names.iter().map(entry).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn three_kinds_sleep_without_connections_and_wake_on_a_ring() {
    let (shop, billing) = tokio::join!(TestDb::new(), mysql::TestDb::new(Flavor::MariaDb));
    let rig = Rig::new(&format!(
        "{}stores.billing = {:?}\nstore = {{ name = 'shop', url = {:?}, allow_non_durable = true }}\n\
         relay = {{ visit_interval = '1h', lease_ttl = '10m' }}",
        files(&["local"]),
        billing.url(),
        shop.url(),
    ));
    let names = ["billing", "local", "shop"];
    rig.run("migrate").ended_with(0);
    names.iter().for_each(|name| rig.send(name));
    assert_eq!(
        rig.run("relay --once --json").ended_with(0).json()["sent"],
        3
    );

    let (relay, address) = rig.start("relay");
    // Each store is inspected once after the start.
    wait_for("the inspections", || {
        (metric(&address, "outbox_relay_wakes_total") > 2.5).then_some(())
    });
    wait_for_metric(&address, "outbox_relay_stores{state=\"dormant\"}", 3);
    let connections = "select count(*) from pg_stat_activity where datname = current_database() \
                       and application_name like 'outbox%'";
    let runtime = tokio::runtime::Handle::current();
    tokio::task::block_in_place(|| {
        wait_for("no connection", || {
            let count = sqlx::query_scalar::<_, i64>(connections).fetch_one(shop.pool());
            (runtime.block_on(count).expect("counted") == 0).then_some(())
        });
    });
    for name in names {
        rig.send(name);
        assert!(ring(&address, name).starts_with("HTTP/1.1 2"));
        rig.expect(name, 2);
    }
    assert!(ring(&address, "other").starts_with("HTTP/1.1 404"));
    relay.terminate().ended_with(0);
    assert_eq!(names.map(|name| rig.posted(name).len()), [2, 2, 2]);
}

#[tokio::test]
async fn discovery_adds_and_removes_stores_but_not_when_it_fails() {
    let discovery = "[[discovery]]\nurl = 'sqlite:control.db'\nquery = 'select name from tenant'\n\
                     store_url = 'sqlite:{store}.db'\ninterval = '100ms'";
    let rig = Rig::new(&format!("{OFTEN}{discovery}"));
    for url in ["sqlite:a.db", "sqlite:b.db"] {
        rig.run(&format!("migrate --store {url}")).ended_with(0);
        rig.send(url);
    }
    let (mut relay, address) = rig.start("relay");
    let (stores, failing) = ("outbox_relay_stores{", "outbox_relay_discovery_failing");
    wait_for_metric(&address, failing, 1);

    let create = "create table tenant (name); insert into tenant values ('a'), ('b')";
    rig.sqlite("control.db", create).await;
    rig.expect("a", 1);
    rig.expect("b", 1);
    wait_for_metric(&address, failing, 0);
    rig.sqlite("control.db", "delete from tenant where name = 'b'")
        .await;
    wait_for_metric(&address, stores, 1);
    rig.send("sqlite:b.db");

    rig.sqlite("control.db", "delete from tenant").await;
    logged_in(&rig.place, "relay", "the query finds no store");
    rig.send("sqlite:a.db");
    rig.expect("a", 2);
    rig.sqlite("control.db", "drop table tenant").await;
    assert!(
        rig.reload(&mut relay, "relay")
            .contains("configuration reloaded")
    );
    rig.send("sqlite:a.db");
    rig.expect("a", 3);

    let hostile = "create table tenant as select 'absent' as name union select '../b'";
    rig.sqlite("control.db", hostile).await;
    logged_in(&rig.place, "relay", "\"../b\" is invalid");
    wait_for_metric(&address, "outbox_relay_store_failing{store=\"absent\"}", 1);
    relay.terminate().ended_with(0);
    assert!(!rig.place.path().join("absent.db").exists());
    assert_eq!(rig.posted("b").len(), 1);
}

#[test]
fn reload_changes_stores_and_destinations() {
    let rig = Rig::new(&(files(&["kept", "gone"]) + OFTEN));
    let (mut relay, address) = rig.start("relay");
    wait_for_metric(&address, "outbox_relay_wakes_total", 2);
    rig.send("kept");
    rig.expect("kept", 1);

    let stores = files(&["kept", "added"]) + OFTEN;
    rig.configure(&stores, "{store}");
    let log = rig.reload(&mut relay, "relay");
    assert!(
        log.contains("reloaded") && !log.contains("restart"),
        "{log}"
    );
    logged_in(&rig.place, "relay", "added=1 removed=");
    rig.wait_until_declared("added", "hook");
    let more = "[[destination]]\nname = 'more'\ntopics = ['other']\nbroker = 'log:log'";
    rig.configure(&(stores + more), "new/{store}");
    rig.reload(&mut relay, "relay");
    for name in ["kept", "added"] {
        rig.wait_until_declared(name, "more");
        rig.send(name);
        rig.expect(&format!("new/{name}"), 1);
    }
    assert_eq!(rig.destination("sqlite:gone.db")["owner"], Value::Null);

    rig.configure("store.url = 'sqlite:kept.db'", "one");
    let log = rig.reload(&mut relay, "relay");
    assert!(
        log.contains("between one store and several. Hint: restart"),
        "{log}"
    );
    relay.terminate().ended_with(0);
}

#[tokio::test]
async fn unusable_stores_are_alerted_by_name_while_others_deliver() {
    let (unmigrated, newer) = tokio::join!(TestDb::new(), TestDb::new());
    let rig = Rig::new(&files(&["good"]));
    rig.run("relay --once").ended_with(0);
    let path = |file| rig.place.path().join(file);
    std::fs::copy(path("good.db"), path("copied.db")).expect("copied");
    rig.send("sqlite:copied.db");
    rig.run(&format!("migrate --store {}", newer.url()))
        .ended_with(0);
    let upgrade = "insert into outbox._migrations values (99, '', now(), true, '', 0)";
    sqlx::raw_sql(upgrade)
        .execute(newer.pool())
        .await
        .expect("upgraded");
    let stores = files(&["good", "copied"]) + OFTEN;
    let (unmigrated_url, newer_url) = (unmigrated.url(), newer.url());
    let stores =
        format!("{stores}stores.unmigrated = {unmigrated_url:?}\nstores.newer = {newer_url:?}");
    rig.configure(&stores, "{store}");

    let (relay, address) = rig.start("relay");
    for (store, cause) in [
        ("copied", "outbox adopt"),
        ("unmigrated", "outbox migrate --store unmigrated"),
        ("newer", "version 99"),
    ] {
        let alert = wait_for(store, || {
            rig.alerts().into_iter().find(|a| a["store"] == store)
        });
        assert!(alert["text"].to_string().contains(cause), "{alert}");
    }
    rig.send("good");
    rig.expect("good", 1);
    assert!(get(&address, "/readyz").starts_with("HTTP/1.1 200"));
    relay.terminate().ended_with(0);
    assert!(rig.posted("copied").is_empty());
}

#[tokio::test]
async fn stopped_server_is_one_alert() {
    let server = Server::start(ServerOptions::default())
        .await
        .expect("a server");
    let url = server.url("postgres").replacen('@', ":hunter2@", 1);
    let entry = |name| format!("stores.{name} = {{ url = {url:?}, schema = {name:?} }}\n");
    let rig = Rig::new(&(["a", "b", "c"].map(entry).concat() + &files(&["local"]) + OFTEN));
    rig.run("migrate").ended_with(0);
    rig.send("a");
    server.stop().await.expect("stopped");

    let (relay, address) = rig.start("relay");
    wait_for_metric(&address, "outbox_relay_server_outage", 1);
    rig.send("local");
    rig.expect("local", 1);
    rig.expect("alerts", 1);
    let alerts = rig.alerts();
    assert_eq!(alerts.len(), 1, "{alerts:?}");
    assert!(
        alerts[0]["text"].to_string().contains("3 stores"),
        "{alerts:?}"
    );
    server.restart().await.expect("restarted");
    rig.expect("a", 1);
    relay.terminate().ended_with(0);
    assert!(!rig.log("relay").contains("hunter2"));
}

#[test]
fn relay_takes_over_the_stores_of_a_killed_one() {
    let names = ["a", "b", "c", "d"];
    let rig = Rig::new(&(files(&names) + OFTEN + "relay.lease_ttl = '1s'"));
    rig.run("migrate").ended_with(0);
    let (first, _) = rig.start("first");
    names.iter().for_each(|name| rig.send(name));
    names.iter().for_each(|name| rig.expect(name, 1));
    let (second, _) = rig.start("second");
    first.kill();
    names.iter().for_each(|name| rig.send(name));
    for name in names {
        wait_for(name, || {
            (rig.destination(name)["pending"] == 0).then_some(())
        });
        rig.expect(name, 2);
    }
    second.terminate().ended_with(0);
}

#[test]
fn once_reports_a_backlog_and_releases_its_leases() {
    for (top, store) in [
        ("store.url = 'sqlite:a.db'".into(), Value::Null),
        (files(&["a", "b"]), json!("a")),
    ] {
        let rig = Rig::new("");
        // `--once` binds no listener, so a port that is taken does not matter.
        let top = format!("{top}\nrelay.listen = '{}'", rig.url);
        rig.configure(&top, "ok");
        rig.run("migrate").ended_with(0);
        rig.send("a");
        let summary = rig.run("relay --once --json").ended_with(0).json();
        assert_eq!(
            (&summary["sent"], &summary["stores"][0]["name"]),
            (&json!(1), &store)
        );
        assert_eq!(rig.destination("a")["owner"], Value::Null);

        rig.configure(&top, "failing");
        rig.send("a");
        let ran = rig.run("relay --once");
        assert!(ran.ended_with(0).stdout.contains("1 dead"), "{ran:?}");
        assert!(ran.stderr.contains("`outbox failures`"), "{ran:?}");
        // It has the dead message's key, so it is parked.
        rig.send("a");
        let ran = rig.run("relay --once");
        assert!(
            ran.ended_with(BACKLOG).stdout.contains("a backlog remains"),
            "{ran:?}"
        );
        assert!(ran.stderr.contains("`outbox status`"), "{ran:?}");
        assert_eq!(rig.destination("a")["owner"], Value::Null);

        rig.run("destination pause hook --store a").ended_with(0);
        let ran = rig.run("relay --once");
        assert!(
            ran.ended_with(0).stdout.contains("hook is paused"),
            "{ran:?}"
        );
    }
}

#[test]
fn once_delivers_the_other_stores_before_it_reports_a_failure() {
    let discovery = "[[discovery]]\nurl = 'sqlite:control.db'\nquery = \"select 'absent'\"\n\
                     store_url = 'sqlite:{store}.db'";
    let rig = Rig::new(&(files(&["a"]) + discovery));
    rig.run("migrate --store a").ended_with(0);
    rig.send("a");
    let summary = rig
        .run("relay --once --json")
        .ended_with(UNREACHABLE)
        .json();
    assert!(
        summary["problems"][0].to_string().contains("control.db"),
        "{summary}"
    );

    rig.place.write("control.db", "");
    rig.send("a");
    let ran = rig.run("relay --once");
    assert!(
        ran.ended_with(REFUSED).stdout.contains("absent: FAILED"),
        "{ran:?}"
    );
    assert_eq!(rig.posted("a").len(), 2);
}

#[test]
fn once_ends_at_its_deadline_or_on_a_signal() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!(
        "postgres://relay@{}/shop",
        silent.local_addr().expect("an address")
    );
    let rig = Rig::new("");
    rig.configure("", "hanging");
    let ran = rig.run(&format!("relay --once --deadline 300ms --store {url}"));
    ran.ended_with(UNREACHABLE)
        .complained("the deadline passed");

    rig.configure(&files(&["a"]), "hanging");
    rig.run("migrate").ended_with(0);
    rig.send("a");
    // The deadline shortens the wait for the message that is in flight.
    let relay = rig.place.start(&["relay", "--once", "--deadline", "20s"]);
    rig.expect("hanging", 1);
    let ran = relay.terminate();
    assert!(
        ran.ended_with(INTERRUPTED).stdout.contains("a: backlog"),
        "{ran:?}"
    );
    assert_eq!(rig.destination("a")["owner"], Value::Null);
}
