//! Makes a binary write every store and a broker log, and records their contents in a ledger.

use std::path::{Path, PathBuf};
use std::process::Command;

use rdkafka::producer::Producer;
use serde_json::json;
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use uuid::Uuid;

use super::ledger::{Contents, Fate, Ledger, Message, SentFile, digest, hex};
use super::rig::{Daemon, Rig, Store};
use super::{attempts, capture, features, queue};
use crate::harness::{PATIENCE, Place};

/// 2100-01-01 and 2000-01-01 as Unix times.
const FUTURE: i64 = 4_102_444_800;
const PAST: i64 = 946_684_800;
/// Records written to the compacted topic. They fill more than one segment.
const PRICES: usize = 22;

/// Writes `ledger.json` and the archives into `directory`.
pub fn fixtures(binary: PathBuf, directory: &Path) {
    let rig = Rig::new(Place::with_binary(binary));
    let mut broker = rig.start_broker("");
    create_topics(&rig);
    rig.psql(
        b"create role owner login createrole; create role shop login; create role relay login;
          create database shop owner owner;",
    );
    let mut stores = Store::ALL.map(|store| Writer::new(&rig, store));
    let mut relays = Store::ALL.map(|store| rig.start_relay(store, ""));
    for (writer, relay) in stores.iter_mut().zip(&mut relays) {
        writer.leave_every_state(relay);
    }
    let open = stores[0].leave_gaps(&mut relays[0]);
    rig.kafka.commit("billing", "pg.orders", 0, 1);
    rig.kafka.commit("billing", "pg.orders", 1, 2);
    commit_and_abort(&rig, 1);
    let is_compacted = || rig.kafka.records("prices").len() < PRICES;
    broker.wait_until("prices is compacted", is_compacted);

    // A clean stop writes a checkpoint. What follows is only in the WAL when the broker is killed.
    broker.stop();
    let broker = rig.start_broker("");
    for (writer, mut relay) in stores.iter_mut().zip(relays) {
        writer.deliver(4, &mut relay);
        relay.stop();
    }
    rig.kafka.commit("billing", "lite.orders", 1, 3);
    rig.kafka.commit("audit", "prices", 0, 20);
    commit_and_abort(&rig, 2);
    let mut ledger = describe_log(&rig);
    let transaction = rig.kafka.begin("payments", "left-open", "4000");
    broker.kill();
    drop(transaction);

    for (mut connection, end) in open.into_iter().zip(["commit", "rollback"]) {
        let ended = rig.runtime.block_on(async {
            sqlx::raw_sql(end).execute(&mut connection).await?;
            connection.close().await
        });
        ended.expect(end);
    }
    for writer in stores {
        let name = writer.store.name().to_owned();
        ledger.stores.insert(name, writer.finish());
    }
    ledger.capture = Some(capture::install(&rig, Store::Postgres, "owner"));
    ledger.mysql_capture = Some(capture::install(&rig, Store::MySql, "owner"));
    for store in Store::ALL {
        rig.json(
            store,
            &format!("protect --store {}", rig.url(store, "owner")),
        );
    }
    archive(&rig, ledger, directory);
}

fn create_topics(rig: &Rig) {
    for topic in [
        "pg.orders --partitions 2",
        "lite.orders --partitions 2 --set max.message.bytes=500000",
        "pg.large --partitions 1 --set max.message.bytes=16384",
        "lite.large --partitions 1 --set max.message.bytes=16384",
        "my.orders --partitions 2",
        "my.large --partitions 1 --set max.message.bytes=16384",
        "my.files --partitions 1",
        "pg.files --partitions 1",
        "lite.files --partitions 1",
        "payments --partitions 1",
        "prices --partitions 1 --set cleanup.policy=compact --set segment.bytes=1048576",
    ] {
        rig.admin(&format!("topic create {topic}"));
    }
    for topic in Store::ALL.map(features::topic) {
        rig.admin(&format!(
            "topic create {topic} --partitions 1 --set max.message.bytes=4000000"
        ));
    }
    let price = |n| (format!("p{}", n % 3), format!("{n:07},").repeat(8000));
    let prices: Vec<_> = (0..PRICES).map(price).collect();
    rig.kafka.produce("prices", &prices);
}

fn commit_and_abort(rig: &Rig, round: u32) {
    let begin = |name| {
        rig.kafka
            .begin("payments", &format!("{name}-{round}"), "60000")
    };
    begin("committed")
        .commit_transaction(PATIENCE)
        .expect("committed");
    begin("aborted")
        .abort_transaction(PATIENCE)
        .expect("aborted");
}

fn describe_log(rig: &Rig) -> Ledger {
    let mut ledger = Ledger::default();
    for topic in [
        "pg.orders",
        "lite.orders",
        "my.orders",
        "prices",
        "payments",
    ] {
        ledger.topics.insert(topic.into(), rig.kafka.records(topic));
        ledger
            .settings
            .insert(topic.into(), rig.topic_settings(topic));
    }
    let payments = ledger.topics["payments"].iter();
    let keys: Vec<_> = payments
        .filter_map(|record| record.key.as_deref())
        .collect();
    assert_eq!(keys, ["committed-1", "committed-2"]);
    let last_price = ledger.topics["prices"].last().expect("a record");
    assert_eq!(usize::try_from(last_price.offset + 1), Ok(PRICES));
    for group in ["billing", "audit"] {
        ledger.groups.insert(group.into(), rig.offsets(group));
    }
    ledger
}

/// Fills one store.
struct Writer<'a> {
    rig: &'a Rig,
    store: Store,
    contents: Contents,
}

impl<'a> Writer<'a> {
    fn new(rig: &'a Rig, store: Store) -> Self {
        rig.json(
            store,
            &format!("migrate --store {}", rig.url(store, "owner")),
        );
        if store == Store::Postgres {
            let grants =
                "grant outbox_writer to shop; grant outbox_relay, outbox_operator to relay";
            rig.sql(store, "postgres", grants);
        }
        Self {
            rig,
            store,
            contents: Contents::default(),
        }
    }

    /// Adds a message to the ledger and returns the SQL that enqueues it.
    fn statement(&mut self, fate: Fate, key: &str) -> String {
        let (id, name) = (Uuid::now_v7(), self.store.name());
        let (topic, padding) = match fate {
            Fate::Dead | Fate::Discarded => (format!("{name}.large"), 40_000),
            Fate::Parked => (format!("{name}.large"), 0),
            Fate::Unrouted => ("mistyped".to_owned(), 0),
            _ => (format!("{name}.orders"), 0),
        };
        let text = format!("grüße{}", "x".repeat(padding));
        let payload = json!({"n": self.contents.messages.len(), "text": text}).to_string();
        let time = |when: Fate, seconds: i64| match self.store {
            _ if fate != when => "null".to_owned(),
            Store::Postgres => format!("to_timestamp({seconds})"),
            Store::Sqlite => format!("{seconds}000000"),
            Store::MySql => format!("timestamp '1970-01-01 00:00:00' + interval {seconds} second"),
        };
        let (after, expires) = (time(Fate::Scheduled, FUTURE), time(Fate::Expired, PAST));
        let (bytes, headers) = (hex(payload.as_bytes()), r#"'{"tenant":"a"}'"#);
        let sql = match self.store {
            Store::Postgres => format!(
                "select outbox.enqueue_bytes('{topic}', '\\x{bytes}', null, key => '{key}',
                    id => '{id}', headers => {headers}, deliver_after => {after},
                    expires_at => {expires});"
            ),
            Store::Sqlite => format!(
                "insert into outbox_message
                    (id, topic, key, headers, created_at, deliver_after, expires_at, payload)
                 values (x'{}', '{topic}', '{key}', {headers}, unixepoch() * 1000000, {after},
                    {expires}, x'{bytes}');",
                id.simple()
            ),
            Store::MySql => format!(
                "call outbox_enqueue_bytes('{topic}', x'{bytes}', null, '{key}', {headers},
                    {after}, {expires}, '{id}');"
            ),
        };
        self.contents.messages.push(Message {
            id: id.to_string(),
            fate,
            key: key.to_owned(),
            topic,
            value: digest(payload.as_bytes()),
        });
        sql
    }

    fn enqueue_on_four_keys(&mut self, fate: Fate, count: usize) {
        let keys = (0..count).map(|n| format!("k{}", n % 4));
        let sql: String = keys.map(|key| self.statement(fate, &key)).collect();
        self.rig.sql(self.store, "shop", &sql);
    }

    /// Enqueues messages and waits until the relay has stored that they are delivered.
    fn deliver(&mut self, count: usize, relay: &mut Daemon) {
        self.enqueue_on_four_keys(Fate::Delivered, count);
        let gaps = self.contents.ids(&[Fate::Late, Fate::RolledBack]).len();
        let gaps = u32::try_from(gaps).expect("a small number");
        let topic = format!("{}.orders", self.store.name());
        let delivered = self.contents.ids(&[Fate::Delivered]).len();
        relay.wait_until("all is delivered", || {
            // On MySQL a message has no seq until a relay has seen it.
            (self.store != Store::MySql || self.rig.kafka.records(&topic).len() >= delivered)
                && self.rig.is_caught_up(self.store, gaps)
        });
    }

    fn leave_every_state(&mut self, relay: &mut Daemon) {
        let (rig, store) = (self.rig, self.store);
        self.deliver(12, relay);
        self.send_file();
        let messages = [
            (Fate::Dead, "stuck"),
            (Fate::Parked, "stuck"),
            (Fate::Parked, "stuck"),
            (Fate::Parked, "stuck"),
            (Fate::Discarded, "discarded"),
            (Fate::Scheduled, "later"),
            (Fate::Expired, "stale"),
            (Fate::Unrouted, "k0"),
        ];
        let sql = messages.map(|(fate, key)| self.statement(fate, key));
        rig.sql(store, "shop", &sql.concat());
        let has = |states: &str| {
            let mut found: Vec<_> = rig.deliveries(store).into_values().map(|d| d.0).collect();
            found.sort();
            found.join(" ") == states
        };
        let before = "dead dead expired parked parked parked scheduled";
        relay.wait_until(before, || has(before));
        let discarded = &self.contents.ids(&[Fate::Discarded])[0];
        rig.json(store, &format!("dead discard -d main {discarded}"));
        let after = "dead discarded expired parked parked parked scheduled";
        relay.wait_until(after, || has(after));
    }

    fn send_file(&mut self) {
        let (text, topic) = (
            "{\"n\":1}\n{\"n\":2}\n",
            format!("{}.files", self.store.name()),
        );
        let file = self.rig.place.write("events.jsonl", text);
        let url = self.rig.url(self.store, "owner");
        let line = format!("send --file {file} --topic {topic} --store {url}");
        assert_eq!(self.rig.json(self.store, &line)["enqueued"], 2);
        let path = self.rig.place.path().join(file).canonicalize();
        self.contents.sent = Some(SentFile {
            path: path.expect("a path").display().to_string(),
            text: text.to_owned(),
            topic,
        });
    }

    /// Returns two open PostgreSQL transactions whose messages the relay has stored as gaps.
    fn leave_gaps(&mut self, relay: &mut Daemon) -> [PgConnection; 2] {
        [(Fate::Late, "late"), (Fate::RolledBack, "never")].map(|(fate, key)| {
            let sql = format!("begin; {}", self.statement(fate, key));
            let open = self.rig.runtime.block_on(async {
                let mut open = PgConnection::connect(&self.rig.url(self.store, "shop")).await?;
                sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut open).await?;
                Ok::<_, sqlx::Error>(open)
            });
            self.deliver(2, relay);
            open.expect("an open transaction")
        })
    }

    /// Adds what no relay has seen: pending messages, a resend request, and a consumer's rows.
    fn finish(mut self) -> Contents {
        let (rig, store) = (self.rig, self.store);
        self.enqueue_on_four_keys(Fate::Pending, 5);
        let mut contents = self.contents;
        let delivered = contents.ids(&[Fate::Delivered]);
        contents.features = Some(features::write(rig, store));
        contents.attempts = (store != Store::Sqlite).then(|| attempts::write(rig, store));
        contents.queued = (store != Store::Sqlite).then(|| queue::write(rig, store));
        contents.exceptions = rig.deliveries(store);
        contents.applied = delivered[..6].to_vec();
        contents.letter = delivered[6].clone();
        contents.again = delivered[delivered.len() - 1].clone();
        rig.json(store, &format!("resend -d main {}", contents.again));

        let blob = |id: &str| format!("x'{}'", id.replace('-', ""));
        let accept = |id: &String| match store {
            Store::Postgres => format!("select outbox.accept('billing', '{id}');"),
            Store::MySql => format!("call outbox_accept('billing', '{id}');"),
            Store::Sqlite => format!(
                "insert into outbox_inbox (consumer, message_id, accepted_at)
                 values ('billing', {}, unixepoch() * 1000);",
                blob(id)
            ),
        };
        let accepts: String = contents.applied.iter().map(accept).collect();
        rig.sql(store, "shop", &accepts);
        let columns =
            r#"consumer, message_id, topic, "partition", "offset", payload, attempts, error"#;
        let letter = match store {
            Store::Postgres => format!(
                "insert into outbox.inbox_dead ({columns})
                 values ('billing', '{}', 'pg.orders', 0, 0, '{{}}', 3, 'no account')",
                contents.letter
            ),
            Store::Sqlite => format!(
                "insert into outbox_inbox_dead ({columns}, dead_at) values
                 ('billing', {}, 'lite.orders', 0, 0, x'7b7d', 3, 'no account', unixepoch() * 1000)",
                blob(&contents.letter)
            ),
            Store::MySql => format!(
                "call outbox_dead_letter('billing', '{}', 'my.orders', 0, 0, null, '{{}}', null,
                    null, 3, 'no account')",
                contents.letter
            ),
        };
        rig.sql(store, "postgres", &letter);
        contents
    }
}

fn archive(rig: &Rig, mut ledger: Ledger, directory: &Path) {
    let version = |store: Store, table: &str| {
        let found = rig.sql(
            store,
            "postgres",
            &format!("select max(version) from {table}"),
        );
        found[0].parse::<u32>().expect("a version")
    };
    let state = std::fs::read(rig.place.path().join("log/state")).expect("the checkpoint");
    let state = String::from_utf8_lossy(&state);
    ledger.formats = json!({
        "postgres": version(Store::Postgres, "outbox._migrations"),
        "sqlite": version(Store::Sqlite, "outbox_migrations"),
        "mysql": version(Store::MySql, "outbox_migrations"),
        "log": state.split_whitespace().take(2).collect::<Vec<_>>().join(" "),
    });
    ledger.program = rig.place.run(&["--version"]).stdout.trim().to_owned();
    ledger.owner = "owner".to_owned();

    let url = rig.url(Store::Postgres, "postgres");
    let dumps = [("pg_dumpall", "--roles-only"), ("pg_dump", "--create")].map(|(name, flag)| {
        rig.tool(Command::new(rig.programs.program(name)).args([flag, "--dbname", &url]))
    });
    let dump = String::from_utf8(dumps.concat()).expect("UTF-8");
    // The superuser exists in every cluster. Older servers and clients reject the other lines.
    let left_out = [
        "CREATE ROLE postgres;",
        "ALTER ROLE postgres ",
        "SET transaction_timeout ",
        "\\restrict ",
        "\\unrestrict ",
    ];
    let lines = dump.split_inclusive('\n');
    let kept = lines.filter(|line| !left_out.iter().any(|start| line.starts_with(start)));
    rig.place.write("postgres.sql", kept.collect::<String>());
    let flags = [
        "--routines",
        "--hex-blob",
        "--skip-comments",
        "--set-gtid-purged=OFF",
    ];
    let dump = rig.tool(rig.mysql_tool("mysqldump").args(flags));
    rig.place.write("mysql.sql", dump);
    rig.sql(Store::Sqlite, "", "pragma wal_checkpoint(truncate)");
    rig.tool(Command::new("tar").args(["-cf", "log.tar", "log"]));
    for (file, name) in [
        ("postgres.sql", "postgres.sql.xz"),
        ("mysql.sql", "mysql.sql.xz"),
        ("outbox.db", "sqlite.db.xz"),
        ("log.tar", "log.tar.xz"),
    ] {
        let compressed = rig.tool(Command::new("xz").args(["-1", "--stdout", file]));
        std::fs::write(directory.join(name), compressed).expect("written");
    }
    let text = serde_json::to_string_pretty(&ledger).expect("JSON");
    std::fs::write(directory.join("ledger.json"), text + "\n").expect("written");
}
