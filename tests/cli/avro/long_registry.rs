//! Apache Kafka, Apicurio Registry and Confluent's deserializer.

use outbox_test_servers::{Server, apicurio, kafka};
use outbox_tests::postgres::TestDb;
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use serde_json::{Value, json};

use super::{deserialized, record, register, wait_for_output, wait_until_reconciled};
use crate::harness::{Place, Running, wait_for};

struct World {
    _relay: Running,
    place: Place,
    db: TestDb,
    kafka: Server,
    registry: Server,
}

impl World {
    async fn start(settings: &str) -> Self {
        let (db, place) = (TestDb::new().await, Place::new());
        let kafka = kafka::start_with(&[]).expect("Kafka");
        let registry = apicurio::start().expect("a registry");
        let mut client = ClientConfig::new();
        let client = client.set("bootstrap.servers", kafka.address());
        let admin: AdminClient<_> = client.create().expect("a client");
        let topics = ["orders", "refunds"].map(|t| NewTopic::new(t, 2, TopicReplication::Fixed(1)));
        let created = admin.create_topics(&topics, &AdminOptions::new()).await;
        assert!(created.expect("a broker").iter().all(Result::is_ok));
        let config = format!(
            "[store]\nurl = {:?}\n[[destination]]\nname = \"d\"\ntopics = [\"orders\", \"refunds\"]\n\
             broker = {:?}\noptions.schema_registry = {:?}\nstart = \"beginning\"\n{settings}\n",
            db.url(),
            kafka.url(),
            registry.url()
        );
        place.write("outbox.toml", config);
        place.run(&["migrate"]).ended_with(0);
        Self {
            _relay: place.start_logging(&["relay"], "relay.log"),
            place,
            db,
            kafka,
            registry,
        }
    }

    async fn enqueue(&self, topic: &str, key: &str, json: &str) {
        let query = sqlx::query("select outbox.enqueue($1, $2::jsonb, key => $3)");
        let query = query.bind(topic).bind(json).bind(key);
        query.execute(self.db.pool()).await.expect("enqueued");
    }

    fn values(&self, topic: &str, count: usize) -> Value {
        let records = deserialized(&self.kafka.address(), &self.registry, topic, count);
        let records = records.as_array().expect("records").iter();
        records.map(|record| record["value"].clone()).collect()
    }
}

impl Drop for World {
    fn drop(&mut self) {
        // The test's output is shown if it fails.
        let log = std::fs::read_to_string(self.place.path().join("relay.log"));
        eprintln!("{}", log.unwrap_or_default());
    }
}

#[tokio::test]
async fn every_type_arrives_exactly_once_and_an_edit_keeps_all_digits() {
    let world = World::start("exactly_once = true").await;
    let logical = |kind, name| json!({ "type": kind, "logicalType": name });
    let money = json!({ "type": "record", "name": "Money", "namespace": "shop", "fields": [
        { "name": "amount",
          "type": { "type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 4 } },
        { "name": "currency", "default": "EUR",
          "type": { "type": "enum", "name": "Currency", "symbols": ["USD", "EUR"] } },
    ]});
    register(&world.registry, "money", &money, &[]);
    let order = record(json!([
        { "name": "id", "type": "long" },
        { "name": "total", "type": ["null", "shop.Money"] },
        { "name": "at", "type": ["null", logical("long", "timestamp-micros")] },
        { "name": "opens", "type": ["null", logical("int", "time-millis")] },
        { "name": "buyer", "type": ["null", logical("string", "uuid")] },
        { "name": "seal", "type": "bytes", "default": "\u{ff}" },
        { "name": "tags", "type": { "type": "map", "values": ["double", "string"] }, "default": {} },
        { "name": "parts", "type": { "type": "array", "items": "Order" }, "default": [] },
    ]));
    let reference = json!({ "name": "shop.Money", "subject": "money", "version": 1 });
    register(&world.registry, "orders-value", &order, &[reference]);

    let payload = r#"{"id": 9007199254740993, "total": {"amount": -12345678901234567890.1234},
        "at": "2030-01-31T10:30:00.000001+01:00", "opens": "09:30:00", "seal": "AAE=",
        "buyer": "0193a5f0-0000-7000-8000-000000000001", "tags": {"a": 0.1, "b": "x"},
        "parts": [{"id": "2", "colour": "red"}]}"#;
    world.enqueue("orders", "a", payload).await;
    world.enqueue("orders", "b", r#"{"id": 2}"#).await;
    wait_for_output(&world.place, &["dead", "list"], "$.parts[0].colour");
    let patch = r#"[{"op": "remove", "path": "/payload/parts/0/colour"}]"#;
    let edit = [
        "dead", "edit", "-d", "d", "--all", "--yes", "--patch", patch,
    ];
    world.place.run(&edit).ended_with(0);

    let bare = json!({ "id": 2, "total": null, "at": null, "opens": null, "buyer": null,
                       "seal": r"bytes b'\xff'", "tags": {}, "parts": [] });
    let full = json!({
        "id": 9_007_199_254_740_993_i64,
        "total": { "amount": "Decimal -12345678901234567890.1234", "currency": "EUR" },
        "at": "datetime 2030-01-31 09:30:00.000001+00:00",
        "opens": "time 09:30:00",
        "buyer": "UUID 0193a5f0-0000-7000-8000-000000000001",
        "seal": r"bytes b'\x00\x01'",
        "tags": { "a": 0.1, "b": "x" },
        "parts": [bare],
    });
    assert_eq!(world.values("orders", 2), json!([full, bare]));
    wait_until_reconciled(&world.place, 2);
}

#[tokio::test]
async fn schema_evolves_and_an_outage_delays_only_what_needs_the_registry() {
    // A single used attempt would make a message dead.
    let world = World::start("retry.max_attempts = 1").await;
    let (place, registry) = (&world.place, &world.registry);
    let mut fields = vec![json!({ "name": "id", "type": "int" })];
    let mut evolve = |name: &str| {
        fields.push(json!({ "name": name, "type": "int", "default": 0 }));
        register(registry, "orders-value", &record(json!(fields)), &[]);
    };
    let refund = record(json!([{ "name": "id", "type": "int" }]));
    register(registry, "refunds-value", &refund, &[]);
    evolve("a");
    world.enqueue("orders", "k", r#"{"id": 1}"#).await;
    assert_eq!(world.values("orders", 1), json!([{ "id": 1, "a": 0 }]));
    evolve("b");
    world.enqueue("orders", "k", r#"{"id": 2, "b": 7}"#).await;
    assert_eq!(world.values("orders", 2)[1]["b"], 7);

    evolve("c");
    registry.pause().expect("paused");
    world.enqueue("orders", "k", r#"{"id": 3, "c": 8}"#).await;
    world.enqueue("orders", "k", r#"{"id": 4}"#).await;
    world.enqueue("refunds", "k", r#"{"id": 5}"#).await;
    world.enqueue("orders", "other", r#"{"id": 6}"#).await;
    let silence = format!("schema registry {}: no response", registry.url());
    for command in [
        &["status"][..],
        &["doctor"],
        &["config", "check", "--connect"],
    ] {
        wait_for_output(place, command, &silence);
    }
    wait_for("the message whose schema is cached", || {
        let report = place.run(&["reconcile", "--broker", "--json"]).json();
        (report["ledgers"][0]["arrived"] == 3).then_some(())
    });
    registry.resume().expect("resumed");

    let expected = json!([
        { "id": 1, "a": 0 },
        { "id": 2, "a": 0, "b": 7 },
        { "id": 3, "a": 0, "b": 0, "c": 8 },
        { "id": 4, "a": 0, "b": 0, "c": 0 },
        { "id": 6, "a": 0, "b": 0 },
    ]);
    assert_eq!(world.values("orders", 5), expected);
    assert_eq!(world.values("refunds", 1), json!([{ "id": 5 }]));
    wait_until_reconciled(place, 6);
}
