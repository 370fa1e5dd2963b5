//! Services whose data is in another database: killed between their own commit and the call that
//! reports it.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use outbox_core::{Admin, RetryPolicy};
use outbox_postgres::{PostgresOptions, PostgresStore};
use outbox_relay::{HttpOptions, PreparedClient, PreparedOptions, Relay, RelayOptions};
use outbox_tests::condition::until;
use outbox_tests::postgres::TestDb;
use outbox_tests::servers::free_port;
use serde_json::{Value, json};
use sqlx::Row;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::http::request;
use crate::languages::python;

const PATIENCE: Duration = Duration::from_secs(60);
const TOKEN: &str = "the-token-of-the-shop";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_python_service_with_its_own_data_sends_what_it_has_committed() {
    let mut command = python("prepare.py").await;
    let (db, folder) = (TestDb::new().await, tempfile::tempdir().expect("a folder"));
    let [service, relay] = [(); 2].map(|()| local(free_port().expect("a port")));
    let stop = CancellationToken::new();
    let running = tokio::spawn(relay_for(&db, relay, service).await.run(stop.clone()));
    listening(relay).await;
    let proxy = Arc::new(Proxy::default());
    let between = proxy.clone().serve(relay).await;
    command
        .env("SHOP_TOKEN", TOKEN)
        .env("RELAY", format!("http://{between}"))
        .env("LISTEN", service.to_string())
        .env("DATA", folder.path().join("orders"))
        .stdin(Stdio::null())
        .kill_on_drop(true);

    let mut first = command.spawn().expect("it starts");
    listening(service).await;
    let address = service.to_string();
    let order = |cents: i64| json!({ "customer": "ann", "amount_cents": cents });
    let (status, told) = request(&address, "POST", "/orders", Some(&order(1))).await;
    assert_eq!(status, 201, "{told}");
    let (status, _) = request(&address, "POST", "/orders", Some(&order(0))).await;
    assert_eq!(status, 422, "its own data refuses that");
    assert_eq!(amounts(&db).await, [1]);

    proxy.is_cut.store(true, Ordering::Relaxed);
    let mut customer = TcpStream::connect(service).await.expect("it listens");
    let body = order(2).to_string();
    let head = format!(
        "POST /orders HTTP/1.1\r\nhost: x\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    let sent = customer.write_all((head + &body).as_bytes()).await;
    sent.expect("sent");
    proxy.reached.notified().await;
    first.kill().await.expect("killed");
    assert_eq!(amounts(&db).await, [1], "the relay was not told");

    let _second = command.spawn().expect("it starts again");
    listening(service).await;
    // Makes the check due now instead of in a minute.
    let now = sqlx::query("update outbox.prepared set next_check = now()");
    now.execute(db.pool()).await.expect("written");
    let both = async || Ok(amounts(&db).await == [1, 2]);
    until("the order is sent", PATIENCE, both)
        .await
        .expect("in time");
    stop.cancel();
    running.await.expect("no panic").expect("it stops");
}

fn local(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Returns the order amount of each message, by seq.
async fn amounts(db: &TestDb) -> Vec<i64> {
    let rows =
        sqlx::query("select convert_from(payload, 'UTF8')::jsonb from outbox.message order by seq");
    let rows = rows.fetch_all(db.pool()).await.expect("read");
    let amount = |row| Row::get::<Value, _>(row, 0)["amount_cents"].as_i64();
    rows.iter()
        .map(|row| amount(row).expect("an amount"))
        .collect()
}

async fn listening(address: SocketAddr) {
    let listens = async || Ok(TcpStream::connect(address).await.is_ok());
    until("the service listens", PATIENCE, listens)
        .await
        .expect("in time");
}

/// Returns a relay that delivers nothing, so committed messages stay in the message table.
async fn relay_for(db: &TestDb, listen: SocketAddr, service: SocketAddr) -> Relay {
    let options = PostgresOptions {
        url: db.url().to_owned(),
        ..PostgresOptions::default()
    };
    let store = Arc::new(PostgresStore::connect(options).await.expect("connected"));
    store.migrate().await.expect("migrated");
    let topics = vec!["orders".parse().expect("a pattern")];
    let client = PreparedClient::new(
        "shop",
        TOKEN,
        topics,
        format!("http://{service}/outbox/{{id}}"),
    );
    let options = RelayOptions {
        prepared: Some(PreparedOptions {
            store: store.clone(),
            http: HttpOptions {
                addr: listen,
                allow_remote: false,
            },
            clients: vec![client.expect("valid")],
            undecided_max: 100,
            retry: RetryPolicy::default(),
        }),
        ..RelayOptions::default()
    };
    Relay::new(store, BTreeMap::new(), options)
}

/// A proxy between the service and the relay, which can block commit and rollback calls.
#[derive(Default)]
struct Proxy {
    is_cut: AtomicBool,
    /// Signals that the proxy has blocked such a call.
    reached: Notify,
}

impl Proxy {
    async fn serve(self: Arc<Self>, relay: SocketAddr) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(self.clone().pass(stream, relay));
            }
        });
        address
    }

    /// Forwards one request and its response.
    async fn pass(self: Arc<Self>, stream: TcpStream, relay: SocketAddr) {
        let mut stream = BufReader::new(stream);
        let (mut head, mut length) = (String::new(), 0);
        while !head.ends_with("\r\n\r\n") {
            let begin = head.len();
            if stream.read_line(&mut head).await.unwrap_or(0) == 0 {
                return;
            }
            let line = head[begin..].to_ascii_lowercase();
            if let Some(value) = line.strip_prefix("content-length:") {
                length = value.trim().parse().expect("a length");
            }
        }
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await.expect("a body");
        let path = head.split(' ').nth(1).unwrap_or_default();
        if self.is_cut.load(Ordering::Relaxed) && path.ends_with("/commit") {
            self.reached.notify_one();
            return std::future::pending().await;
        }
        head.insert_str(head.len() - 2, "connection: close\r\n");
        let mut onward = TcpStream::connect(relay).await.expect("the relay listens");
        onward
            .write_all(&[head.as_bytes(), &body].concat())
            .await
            .expect("sent");
        let mut answer = Vec::new();
        onward.read_to_end(&mut answer).await.expect("answered");
        stream.write_all(&answer).await.expect("passed back");
    }
}
