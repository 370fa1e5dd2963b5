//! Host lists, `target_session_attrs`, Unix sockets and poolers.

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use outbox_postgres_connect::{ConnectError, Connector};
use outbox_tests::postgres::{PgBouncer, Server, ServerOptions, TestDb};
use tokio::net::TcpListener;

use super::{Database, ask, destination_tables, failure, value};
use crate::harness::{Place, wait_for};

#[tokio::test]
async fn long_host_list_finds_the_requested_server_and_follows_a_promotion() {
    let primary = Database::start().await;
    let standby = primary.server.standby().await.expect("a standby");
    let primary_port = primary.port.to_string();
    let standby_port = value(&standby.url("postgres"), "show port").await;
    let (p, s) = (primary_port.as_str(), standby_port.as_str());
    let url = |ports: &[&str], query: &str| {
        let hosts: Vec<_> = ports.iter().map(|n| format!("127.0.0.1:{n}")).collect();
        let hosts = hosts.join(",");
        format!("postgres://postgres@{hosts}/postgres?connect_timeout=30&{query}")
    };
    // Nothing listens on port 1.
    for (ports, query, expected) in [
        (&["1", s, p][..], "", p),
        (&[s, p], "target_session_attrs=read-write", p),
        (&[s, p], "target_session_attrs=primary", p),
        (&[s, p], "targetServerType=primary", p),
        (&[s, p], "load_balance_hosts=random", p),
        (&["1", s, p], "target_session_attrs=any", s),
        (&[p, s], "target_session_attrs=read-only", s),
        (&[p, s], "target_session_attrs=standby", s),
        (&[p, s], "target_session_attrs=prefer-standby", s),
        (&[p, "1"], "target_session_attrs=prefer-standby", p),
    ] {
        let port = value(&url(ports, query), "show port").await;
        assert_eq!(port, expected, "{query}");
    }
    let error = failure(&url(&["1", s], "")).await;
    assert!(error.starts_with("127.0.0.1:1: "), "{error}");
    assert!(error.ends_with("the server is a standby"), "{error}");

    let connector = Connector::new(&url(&[p, s], "")).expect("valid");
    assert_eq!(ask(&connector, "show port").await.as_deref(), Ok(p));
    primary.server.stop().await.expect("stopped");
    let between = ask(&connector, "show port").await;
    assert!(matches!(between, Err(ConnectError::Unavailable(_))));
    standby.promote().await.expect("promoted");
    assert_eq!(ask(&connector, "show port").await.as_deref(), Ok(s));
}

#[tokio::test]
async fn silent_host_is_skipped_after_a_timeout_or_a_cancelled_attempt() {
    let server = Server::shared().await.expect("a server");
    let silent = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = silent.local_addr().expect("an address");
    let error = failure(&format!("postgres://{address}/shop?connect_timeout=1")).await;
    assert_eq!(error, format!("{address}: no response within 1s"));

    let url = server.url("postgres").replace('@', &format!("@{address},"));
    let sign = if url.contains('?') { '&' } else { '?' };
    let connector = Connector::new(&format!("{url}{sign}connect_timeout=3600")).expect("valid");
    let first = tokio::time::timeout(Duration::from_secs(1), connector.connect()).await;
    assert!(first.is_err(), "the silent host is tried first");
    let second = tokio::time::timeout(crate::harness::PATIENCE, connector.connect()).await;
    second
        .expect("the silent host is tried last")
        .expect("connected");
}

/// The Cloud SQL Auth Proxy listens in a directory with colons in its name.
#[tokio::test]
async fn unix_socket_is_reached_in_every_form() {
    let directory = tempfile::Builder::new().prefix("p:r:").tempdir_in("/tmp");
    let directory = directory.expect("a directory");
    std::fs::set_permissions(&directory, PermissionsExt::from_mode(0o777)).expect("chmod");
    let path = directory.path().display().to_string();
    let settings = vec![format!("unix_socket_directories={path}")];
    let server = Server::start(ServerOptions { settings }).await;
    let server = server.expect("a server");
    let port = value(&server.url("postgres"), "show port").await;
    let encoded = path.replace('/', "%2F").replace(':', "%3A");
    for url in [
        format!("postgres://postgres:x@/postgres?host={path}&port={port}"),
        format!("postgresql+psycopg://postgres@/postgres?host={path}&port={port}"),
        format!("postgres://postgres@localhost:{port}/postgres?host={path}&sslmode=require"),
        format!("postgres://postgres@{encoded}:{port}/postgres"),
        format!("host={path} port={port} user=postgres require_auth=none"),
    ] {
        let is_socket = value(&url, "select (inet_client_addr() is null)::text").await;
        assert_eq!(is_socket, "true", "{url}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn table_destination_leaves_no_session_state_behind_a_pooler() {
    let (database, place) = (TestDb::new().await, Place::new());
    let created = sqlx::raw_sql(destination_tables()).execute(database.pool());
    created.await.expect("the tables");
    let program = PgBouncer::program().expect("PgBouncer is installed");
    // The destination and the test share the only backend.
    let pooler = PgBouncer::start(&program, database.url(), 1).await;
    let pooler = pooler.expect("a pooler");
    let url = pooler.url(database.name());
    let broker = url.replace("postgres://", "postgresql+psycopg://");
    let destination = format!("[[destination]]\nname = 't'\ntopics = ['*']\nbroker = '{broker}'");
    place.write("outbox.toml", destination);
    let file = place.write("events.ndjson", "{\"n\":1}\n{\"n\":2}\n");
    let send = ["send", "--file", &file, "--topic", "orders"];
    place.run(&send).ended_with(0);
    let _relay = place.start_logging(&["relay"], "relay.log");

    let runtime = tokio::runtime::Handle::current();
    let count = || value(database.url(), "select count(*)::text from outbox_events");
    let is_delivered = || (runtime.block_on(count()) == "2").then_some(());
    tokio::task::block_in_place(|| wait_for("the delivery", is_delivered));
    let state = "select coalesce(string_agg(name, ' '), '') from ( \
         select name from pg_prepared_statements union all \
         select name from pg_settings where source = 'session' \
            and name not in ('application_name', 'client_encoding', 'DateStyle', 'TimeZone')) left_";
    assert_eq!(value(&url, state).await, "");
}
