//! Named timers and "enqueue once", through the binary.

mod commands;
mod guides;
mod kills;

use outbox_tests::mysql;
use outbox_tests::mysql::Flavor;
use outbox_tests::postgres::TestDb;
use serde_json::Value;

use crate::harness::{Place, Ran};

/// A place whose configuration names a migrated store.
struct Shop {
    place: Place,
    url: String,
}

impl Shop {
    fn new(url: &str) -> Self {
        let shop = Self {
            place: Place::new(),
            url: url.to_owned(),
        };
        shop.deliver_to("log:./outbox-data/log");
        shop.run(&["migrate"]).ended_with(0);
        shop
    }

    fn sqlite() -> Self {
        Self::new("sqlite:shop.db")
    }

    async fn postgres() -> (Self, TestDb) {
        let database = TestDb::new().await;
        (Self::new(database.url()), database)
    }

    async fn mysql(flavor: Flavor) -> (Self, mysql::TestDb) {
        let database = mysql::TestDb::new(flavor).await;
        (Self::new(&database.url()), database)
    }

    fn deliver_to(&self, broker: &str) {
        let url = &self.url;
        let durability = match url.starts_with("sqlite:") {
            true => "",
            false => ", allow_non_durable = true",
        };
        let text = format!(
            "store = {{ url = {url:?}{durability} }}\nrelay.lease_ttl = '3s'\n\
             [[destination]]\nname = 'all'\ntopics = ['*']\nbroker = {broker:?}"
        );
        self.place.write("outbox.toml", text);
    }

    fn run(&self, arguments: &[&str]) -> Ran {
        self.place.run(arguments)
    }

    /// Runs a command that must succeed, and returns its JSON. No argument may contain a space.
    #[track_caller]
    fn json(&self, line: &str) -> Value {
        let arguments: Vec<&str> = line.split(' ').chain(["--json"]).collect();
        self.run(&arguments).ended_with(0).json()
    }

    /// Returns the records of `topic` in the bundled broker's log.
    fn records(&self, topic: &str) -> Vec<Value> {
        let mut tail = self.json(&format!(
            "log tail --dir outbox-data/log -n 10000 -t {topic}"
        ));
        serde_json::from_value(tail["records"].take()).expect("a list")
    }
}

fn header<'a>(record: &'a Value, name: &str) -> Option<&'a str> {
    let headers = record["headers"].as_array().expect("headers");
    headers.iter().find(|pair| pair[0] == name)?[1].as_str()
}
