//! The adapter against a real PostgreSQL server.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use outbox_broker_kit::conformance::{PASSWORD, Proxy, Relay, Server, Stand, judge};
use outbox_broker_kit::testing::pending;
use outbox_broker_kit::{Adapter, Address, Opened};
use outbox_core::{Class, Pending};
use outbox_postgres_table::ADAPTER;
use outbox_tests::postgres::{Server as Postgres, ServerOptions};
use rustix::process::{Pid, Signal, kill_process};
use sqlx::postgres::{PgConnectOptions, PgConnection};
use sqlx::{AssertSqlSafe, ConnectOptions, Connection};
use tokio::runtime::Handle;
use tokio::task::block_in_place;

/// The tables as the manual makes them.
const PAGE: &str = include_str!("../../../docs/brokers/postgres.md");

struct PostgresStand {
    postgres: Postgres,
    proxy: Proxy,
    port: u16,
    data: PathBuf,
}

impl PostgresStand {
    async fn sql(&self, sql: &str) {
        // It would log the password that it gives to the user.
        let options: PgConnectOptions = self.postgres.url("postgres").parse().expect("an address");
        let connected = PgConnection::connect_with(&options.disable_statement_logging()).await;
        let mut connection = connected.expect("a connection");
        let done = sqlx::raw_sql(AssertSqlSafe(sql.to_owned()))
            .execute(&mut connection)
            .await;
        done.unwrap_or_else(|error| panic!("{sql}: {error}"));
    }

    fn signal(&self, signal: Signal) {
        let file = std::fs::read_to_string(self.data.join("postmaster.pid")).expect("it runs");
        let postmaster = file.lines().next().expect("a pid").to_owned();
        let children = format!("/proc/{postmaster}/task/{postmaster}/children");
        let children = std::fs::read_to_string(children).expect("a process");
        for pid in children.split_whitespace().chain([&*postmaster]) {
            let pid = pid.parse().ok().and_then(Pid::from_raw).expect("a pid");
            // A session may have ended meanwhile.
            let _ = kill_process(pid, signal);
        }
    }
}

impl Server for PostgresStand {
    fn kill(&self) {
        block_in_place(|| Handle::current().block_on(self.postgres.kill9())).expect("killed");
    }

    fn restart(&self) {
        let runs = std::net::TcpStream::connect(("127.0.0.1", self.port)).is_ok();
        if !runs {
            block_in_place(|| Handle::current().block_on(self.postgres.restart()))
                .expect("started");
        }
    }

    fn pause(&self) {
        self.signal(Signal::STOP);
    }

    fn resume(&self) {
        if self.data.join("postmaster.pid").exists() {
            self.signal(Signal::CONT);
        }
    }
}

/// A certificate for `localhost`, which the server can read as any OS user.
fn write_certificate(data: &Path) {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let owner = std::os::unix::fs::MetadataExt::uid(&data.metadata().expect("the data folder"));
    for (name, text) in [
        ("server.crt", made.cert.pem()),
        ("server.key", made.signing_key.serialize_pem()),
    ] {
        let path = data.join(name);
        std::fs::write(&path, text).expect("written");
        std::os::unix::fs::chown(&path, Some(owner), None).expect("given");
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        std::fs::set_permissions(&path, mode).expect("closed");
    }
}

#[async_trait]
impl Stand for PostgresStand {
    // A row takes a gigabyte.
    const TOO_LARGE: usize = usize::MAX;

    async fn start() -> Self {
        let postgres = Postgres::start(ServerOptions::default())
            .await
            .expect("a server");
        let mut connection = postgres.connect("postgres").await.expect("a connection");
        let asked = "select current_setting('data_directory'), current_setting('port')::int";
        let asked = sqlx::query_as::<_, (String, i32)>(asked)
            .fetch_one(&mut connection)
            .await;
        let (data, port) = asked.expect("an answer");
        let (data, port) = (PathBuf::from(data), u16::try_from(port).expect("a port"));
        write_certificate(&data);
        let access = data.join("pg_hba.conf");
        let trusting = std::fs::read_to_string(&access).expect("readable");
        let asking = format!("host all app 127.0.0.1/32 scram-sha-256\n{trusting}");
        std::fs::write(&access, asking).expect("written");
        let proxy = Proxy::start().await;
        proxy.lead_to(SocketAddr::from(([127, 0, 0, 1], port)));
        let stand = Self {
            postgres,
            proxy,
            port,
            data,
        };
        stand
            .sql(&format!("create role app login password '{PASSWORD}'"))
            .await;
        stand.sql("alter system set ssl = on").await;
        stand.sql("select pg_reload_conf()").await;
        let tables = PAGE
            .split("```sql\n")
            .nth(1)
            .and_then(|rest| rest.split("```").next());
        stand.sql(tables.expect("the page makes its tables")).await;
        stand
            .sql(
                "grant select, insert on outbox_events to app; \
                 grant select, insert, update on outbox_events_publishers to app",
            )
            .await;
        stand
    }

    fn adapter(&self) -> &'static Adapter {
        &ADAPTER
    }

    fn proxy(&self) -> &Proxy {
        &self.proxy
    }

    fn server(&self) -> &dyn Server {
        self
    }

    fn address(&self, password: &str) -> Address {
        let address = format!(
            "postgres://app:{password}@{}/postgres",
            self.proxy.address()
        );
        address.parse().expect("an address")
    }

    async fn tls_address(&self, host: &str) -> Address {
        let (port, ca) = (self.port, self.data.join("server.crt"));
        let address = format!(
            "postgres://app:{PASSWORD}@{host}:{port}/postgres?ca={}",
            ca.display()
        );
        address.parse().expect("an address")
    }

    /// All topics share the one table.
    async fn create(&self, _topic: &str) {}

    async fn read(&self, topic: &str, _count: usize) -> Vec<Opened> {
        type Row = (
            sqlx::types::Uuid,
            Option<String>,
            String,
            sqlx::types::Json<outbox_core::Headers>,
            sqlx::types::chrono::DateTime<sqlx::types::chrono::Utc>,
            Vec<u8>,
        );
        let mut connection: PgConnection = self
            .postgres
            .connect("postgres")
            .await
            .expect("a connection");
        let rows = "select id, key, content_type, headers, created_at, payload \
                    from outbox_events where topic = $1 order by position";
        let rows = sqlx::query_as::<_, Row>(rows)
            .bind(topic)
            .fetch_all(&mut connection)
            .await;
        connection.close().await.expect("closed");
        let opened = |(id, key, content_type, headers, time, payload): Row| {
            let opened = Opened::of([], Some(content_type), payload.into(), "");
            // A document says all this itself.
            Opened {
                id: Some(id),
                topic: Some(topic.to_owned()),
                key,
                headers: headers.0,
                time: Some(time),
                ..opened
            }
        };
        rows.expect("rows").into_iter().map(opened).collect()
    }
}

outbox_broker_kit::conformance! {
    PostgresStand {
        bytes_headers_and_id_arrive_unchanged,
        what_a_writer_chooses_changes_no_delivery,
        a_structured_event_reads_back,
        a_wrong_password_is_told_and_not_shown,
        a_certificate_of_another_name_is_refused,
        a_repeated_message_is_stored_once,
        an_older_epoch_is_shut_out,
        a_relay_that_dies_loses_nothing,
        a_killed_server_loses_nothing,
        a_frozen_server_is_recognised,
        a_cut_in_a_batch_loses_nothing,
        a_network_that_is_silent_or_resets_loses_nothing,
        a_slow_network_only_takes_longer,
        security_option_is_obeyed_or_rejected,
        long_rotated_password_needs_no_restart,
        long_moved_name_is_followed,
    }
    with_relay {
        long_slow_link_causes_no_duplicates,
        long_outage_uses_no_retry_attempts,
        long_message_that_ends_connections_fails_alone,
    }
    except {
        consumers_apply_each_message_once_and_in_order: "the adapter publishes only",
        a_failing_message_stops_no_other_worker: "the adapter publishes only",
        messages_of_a_key_keep_their_order: "it wants messages that are too large, which no message is; the test below does the same with a check",
        a_message_too_large_fails_alone: "a row takes a gigabyte, which no message has",
        a_missing_place_holds_up_its_own_messages_only: "all messages share one table",
        a_forbidden_place_holds_up_its_own_messages_only: "all messages share one table",
        a_full_place_holds_up_its_own_messages_only: "all messages share one table",
    }
}

#[test]
fn a_message_that_a_check_refuses_holds_up_its_key_and_nothing_else() {
    GROUND.run("refused", async |stand: &PostgresStand| {
        let poison =
            "alter table outbox_events add constraint no_poison check (payload <> 'poison')";
        stand.sql(poison).await;
        let message = |n: i64| Pending {
            payload: if n % 700 == 350 { "poison" } else { "{}" }.into(),
            ..pending(n, "refused", Some(&format!("k{}", n % 20)))
        };
        let mut sent: Vec<_> = (1..=3_000).map(message).collect();
        let relay = Relay::to(stand).await;
        let failed = relay.send(sent.clone()).await;
        assert_eq!(failed.len(), 4);
        for (message, failure) in &failed {
            assert_eq!((message.seq % 700, failure.class), (350, Class::Transient));
            assert!(failure.text.contains("no_poison"), "{failure}");
        }
        sent.retain(|message| message.payload != "poison");
        judge(&sent, &stand.read("refused", sent.len()).await, true);
    });
}
