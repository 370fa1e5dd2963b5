//! Opens a release's fixtures with the current binary and compares them with the ledger.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use serde_json::json;
use uuid::Uuid;

use super::ledger::{Contents, Fate, Ledger, Record};
use super::rig::{Daemon, Rig, Store, rows};
use super::{attempts, capture, features, queue};
use crate::harness::Place;

pub fn check(directory: &Path) {
    let ledger = std::fs::read(directory.join("ledger.json")).expect("the ledger");
    let ledger: Ledger = serde_json::from_slice(&ledger).expect("a valid ledger");
    let rig = Rig::new(Place::new());
    let unpack = |name: &str| rig.tool(Command::new("xz").arg("-dc").arg(directory.join(name)));
    rig.psql(&unpack("postgres.sql.xz"));
    rig.place.write("outbox.db", unpack("sqlite.db.xz"));
    rig.place.write("log.tar", unpack("log.tar.xz"));
    rig.tool(Command::new("tar").args(["-xf", "log.tar", "--no-same-owner"]));
    if ledger.stores.contains_key(Store::MySql.name()) {
        let file = rig.place.write("mysql.sql", unpack("mysql.sql.xz"));
        let dump = std::fs::File::open(rig.place.path().join(file)).expect("the dump");
        rig.tool(rig.mysql_tool("mysql").stdin(dump));
    }

    let mut broker = rig.start_broker("");
    check_log(&rig, &ledger, &mut broker);
    for store in [Store::Sqlite, Store::MySql, Store::Postgres] {
        let Some(contents) = ledger.stores.get(store.name()) else {
            continue;
        };
        eprintln!("checking the store {}", store.name());
        let opened = Opened {
            rig: &rig,
            store,
            contents,
            delivered: &ledger.topics[&format!("{}.orders", store.name())],
            owner: &ledger.owner,
        };
        opened.upgrade();
        opened.check_contents();
        opened.check_inbox();
        opened.check_backlog();
        opened.check_resend();
        opened.check_send_position();
        if let Some(recorded) = &contents.features {
            features::check_delivery(&rig, store, recorded);
        }
        if let Some(recorded) = &contents.attempts {
            attempts::check(&rig, store, recorded);
        }
        if let Some(ids) = &contents.queued {
            queue::check(&rig, store, ids);
        }
    }
    if let Some(command) = &ledger.capture {
        capture::check(&rig, Store::Postgres, &ledger.owner, command);
    }
    if let Some(command) = &ledger.mysql_capture {
        capture::check(&rig, Store::MySql, &ledger.owner, command);
    }
    broker.stop();
    let verified = rig.place.run(&["log", "verify", "--dir", "log"]);
    verified.ended_with(0);
}

fn check_log(rig: &Rig, ledger: &Ledger, broker: &mut Daemon) {
    for topic in ledger.stores.keys().map(|name| format!("{name}.orders")) {
        assert_eq!(rig.kafka.records(&topic), ledger.topics[&topic], "{topic}");
    }
    // Compaction may continue, but it must keep the newest record of each key.
    let newest = |records: &[Record]| -> BTreeMap<_, _> {
        records.iter().map(|r| (r.key.clone(), r.clone())).collect()
    };
    let (prices, recorded) = (rig.kafka.records("prices"), &ledger.topics["prices"]);
    assert_eq!(newest(&prices), newest(recorded));
    for record in &prices {
        assert!(recorded.contains(record), "reappeared: {record:?}");
    }
    for (group, offsets) in &ledger.groups {
        assert_eq!(&rig.offsets(group), offsets, "offsets of {group}");
    }
    for (topic, settings) in &ledger.settings {
        assert_eq!(&rig.topic_settings(topic), settings, "settings of {topic}");
    }
    // A new record becomes readable only after the transaction that was left open is aborted.
    rig.kafka
        .produce("payments", &[("new".into(), "new".into())]);
    let mut payments = Vec::new();
    broker.wait_until("the open transaction is aborted", || {
        payments = rig.kafka.records("payments");
        payments
            .pop()
            .is_some_and(|r| r.key.as_deref() == Some("new"))
    });
    assert_eq!(payments, ledger.topics["payments"]);
}

/// One store of the fixtures.
struct Opened<'a> {
    rig: &'a Rig,
    store: Store,
    contents: &'a Contents,
    /// The records that the release delivered from this store.
    delivered: &'a [Record],
    owner: &'a str,
}

impl Opened<'_> {
    /// File to which [`Contents::sent`] is written.
    const EVENTS: &'static str = "events.jsonl";

    #[track_caller]
    fn as_owner(&self, line: &str) -> serde_json::Value {
        let url = self.rig.url(self.store, self.owner);
        self.rig.json(self.store, &format!("{line} --store {url}"))
    }

    fn upgrade(&self) {
        if let Some(sent) = &self.contents.sent {
            // A position is keyed by the file's absolute path, which differs in every run.
            let file = self.rig.place.write(Self::EVENTS, &sent.text);
            let path = self.rig.place.path().join(file).canonicalize();
            let end = match self.store {
                Store::MySql => {
                    ", source_hash = unhex(sha2(source, 256)); select source from outbox_import"
                }
                _ => " returning source",
            };
            let moved = format!(
                "update {} set source = replace(source, '{}', '{}'){end}",
                self.store.table("import"),
                sent.path,
                path.expect("a path").display()
            );
            assert!(!self.rig.sql(self.store, "postgres", &moved).is_empty());
        }
        self.as_owner("migrate");
    }

    fn check_contents(&self) {
        assert_eq!(self.rig.deliveries(self.store), self.contents.exceptions);
        let status = self.rig.json(self.store, "status");
        let unrouted = rows(&status["unrouted"]).iter();
        let unrouted: Vec<_> = unrouted.map(|row| [&row["topic"], &row["count"]]).collect();
        assert_eq!(json!(unrouted), json!([["mistyped", 1]]));
        if let Some(recorded) = &self.contents.features {
            features::check_shown(self.rig, self.store, recorded);
        }
    }

    fn check_inbox(&self) {
        let (rig, store) = (self.rig, self.store);
        let letters = self.as_owner("dead letters").to_string();
        let is_listed = letters.contains(&self.contents.letter) && letters.contains("no account");
        assert!(is_listed, "{letters}");

        let applied = &self.contents.applied;
        if store != Store::Postgres {
            let sql = "select hex(message_id) from outbox_inbox where consumer = 'billing'";
            let ids = rig.sql(store, "", sql).into_iter();
            let ids = ids.map(|id| id.parse::<Uuid>().expect("an ID").to_string());
            assert_eq!(sorted(ids), sorted(applied.iter().cloned()));
            return;
        }
        let accept = |id: &str| {
            rig.sql(
                store,
                "shop",
                &format!("select outbox.accept('billing', '{id}')"),
            )
        };
        for id in applied {
            assert_eq!(accept(id), ["f"], "{id} would be applied twice");
        }
        assert_eq!(accept(&Uuid::now_v7().to_string()), ["t"]);
        let enqueue = "begin; select outbox.enqueue('pg.orders', '{}', key => 'k0'); rollback";
        assert_eq!(rig.sql(store, "shop", enqueue).len(), 1);
    }

    /// The backlog is delivered once, and what was held back still is.
    fn check_backlog(&self) {
        // The fixtures of 3d6b46d lack this topic: its dead messages failed to create it.
        let large = format!("{}.large", self.store.name());
        if !self.rig.admin("topic list").to_string().contains(&large) {
            self.rig
                .admin(&format!("topic create {large} --partitions 1"));
        }
        self.rig.json(self.store, "adopt --yes");
        self.relay(&[]);
        let deliveries = self.rig.deliveries(self.store);
        for id in self
            .contents
            .ids(&[Fate::Dead, Fate::Parked, Fate::Scheduled])
        {
            assert_eq!(
                deliveries.get(&id),
                self.contents.exceptions.get(&id),
                "{id}"
            );
        }
    }

    /// The dead message and those parked after it are delivered on request, in order.
    fn check_resend(&self) {
        let name = self.store.name();
        let alter = format!("topic alter {name}.large --set max.message.bytes=1000000");
        self.rig.admin(&alter);
        self.rig.json(self.store, "dead resend -d main --all");
        let blocked = self.contents.ids(&[Fate::Dead, Fate::Parked]);
        let new = self.relay(&blocked);
        let in_order = new.iter().filter_map(|record| record.id.clone());
        let in_order: Vec<_> = in_order.filter(|id| blocked.contains(id)).collect();
        assert_eq!(in_order, blocked);
        for record in &new {
            let mut messages = self.contents.messages.iter();
            let message = messages.find(|message| Some(&message.id) == record.id.as_ref());
            let message = message.expect("a message of the ledger");
            assert_eq!(record.value, message.value, "{message:?}");
            assert_eq!(record.key.as_ref(), Some(&message.key), "{message:?}");
            for earlier in self.delivered.iter().filter(|r| r.key == record.key) {
                assert_eq!(record.partition, earlier.partition, "{message:?}");
            }
        }
    }

    /// Runs a relay until it is idle, and returns the records that the release had not delivered.
    /// They must be the backlog and `resent`, each once.
    fn relay(&self, resent: &[String]) -> Vec<Record> {
        let mut expected = self.contents.ids(&[Fate::Pending, Fate::Late]);
        expected.push(self.contents.again.clone());
        expected.extend_from_slice(resent);
        let new_records = || {
            let topics = ["orders", "large"].map(|end| format!("{}.{end}", self.store.name()));
            let records = topics
                .iter()
                .flat_map(|topic| self.rig.kafka.records(topic));
            let new = records.filter(|record| !self.delivered.contains(record));
            new.collect::<Vec<_>>()
        };
        let mut relay = self.rig.start_relay(self.store, "");
        relay.wait_until("the backlog is delivered", || {
            self.rig.is_caught_up(self.store, 0) && new_records().len() >= expected.len()
        });
        relay.stop();
        let new = new_records();
        let ids = new.iter().map(|r| r.id.clone().unwrap_or_default());
        assert_eq!(sorted(ids), sorted(expected.into_iter()));
        new
    }

    /// `outbox send` enqueues only what was appended to the file.
    fn check_send_position(&self) {
        // The ledgers of 3d6b46d and 974c535 have no file. `tests/cli/send.rs` covers those.
        let Some(sent) = &self.contents.sent else {
            return;
        };
        let text = format!("{}{{\"appended\":true}}\n", sent.text);
        let file = self.rig.place.write(Self::EVENTS, text);
        let report = self.as_owner(&format!("send --file {file} --topic {}", sent.topic));
        assert_eq!(report["enqueued"], 1, "{report}");
        assert_eq!(report["resumed_at_byte"], sent.text.len(), "{report}");
    }
}

fn sorted(ids: impl Iterator<Item = String>) -> Vec<String> {
    let mut ids: Vec<_> = ids.collect();
    ids.sort();
    ids
}
