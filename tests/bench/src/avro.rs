//! A drain from PostgreSQL into Kafka with Avro, against the same JSON messages without.
//!
//! `cargo xtask bench avro [loopback] [delayed] [--messages N]`

use anyhow::{Context, Result, ensure};
use outbox_tests::servers::{Server, apicurio};
use serde_json::{Value, json};

use crate::Run;
use crate::debezium::figures::Runs;
use crate::debezium::network::{Layout, Network};
use crate::debezium::topic::Topic;
use crate::delivery::drain;
use crate::link::{TO_BROKER, delayed};
use crate::rig::{Rig, outbox};

const ROWS: [(&str, Layout, u64); 2] = [
    ("loopback", Layout::LOOPBACK, 1_000_000),
    ("delayed", Layout::DELAYED, 200_000),
];
/// Measured runs of each side.
const RUNS: u64 = 5;
const SUBJECT: &str = "orders-value";

/// Writes `$1` orders of about 300 bytes, with 4,000 keys in turn.
const FILL: &str = r#"insert into outbox.message (id, topic, key, payload)
    select lpad(to_hex(n), 32, '0')::uuid, 'orders', 'key-' || n % 4000, convert_to(jsonb_build_object(
             'id', n, 'customer', md5(n::text)::uuid, 'state', 'PLACED', 'placed_at', now(),
             'total', round(n % 100000 / 100.0, 2), 'coupon', null, 'note', repeat('x', 40),
             'lines', '[{"sku": "A-100", "quantity": 2}, {"sku": "B-200", "quantity": 1}]'::jsonb
           )::text, 'UTF8')
      from generate_series(1, $1::int8) n"#;

fn schema() -> Value {
    let line = json!({ "type": "record", "name": "Line", "fields": [
        { "name": "sku", "type": "string" },
        { "name": "quantity", "type": "int" },
    ]});
    json!({ "type": "record", "name": "Order", "fields": [
        { "name": "id", "type": "long" },
        { "name": "customer", "type": { "type": "string", "logicalType": "uuid" } },
        { "name": "state", "type": { "type": "enum", "name": "State", "symbols": ["PLACED", "PAID"] } },
        { "name": "placed_at", "type": { "type": "long", "logicalType": "timestamp-micros" } },
        { "name": "total",
          "type": { "type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 2 } },
        { "name": "coupon", "type": ["null", "string"], "default": null },
        { "name": "note", "type": ["null", "string"], "default": null },
        { "name": "lines", "type": { "type": "array", "items": line } },
    ]})
}

/// Runs the `rows`, or all.
pub async fn run(run: Run, rows: &[String]) -> Result<Value> {
    let known = ROWS.map(|(name, ..)| name);
    for row in rows {
        let (is_known, known) = (known.contains(&row.as_str()), known.join(", "));
        ensure!(is_known, "no row {row:?}. The rows are {known}");
    }
    let is_chosen = |name: &str| rows.is_empty() || rows.iter().any(|row| row == name);
    let registry = apicurio::start()?;
    let request = json!({ "schema": schema().to_string() });
    apicurio::register(&registry, SUBJECT, &request.to_string())?;
    let mut result = json!({ "bench": "avro" });
    for (row, layout, count) in ROWS.into_iter().filter(|(name, ..)| is_chosen(name)) {
        let measured = measure(run, row, layout, run.messages(count), &registry).await;
        result[row] = measured.context(row)?;
    }
    Ok(result)
}

async fn measure(
    run: Run,
    row: &str,
    layout: Layout,
    count: u64,
    registry: &Server,
) -> Result<Value> {
    let (binary, rig) = (outbox()?, Rig::start().await?);
    rig.number("select count(outbox.maintain_attach())").await?;
    let fill = sqlx::query(FILL).bind(count.cast_signed());
    fill.execute(&rig.pool).await?;
    rig.settle_down().await?;
    let kafka = Network::start(run, layout).await?;
    let registry = delayed(registry.url(), layout.is_delayed.then_some(TO_BROKER))?;
    let avro = format!("&schema_registry={registry}&schema_subject={SUBJECT}");
    let (mut sides, mut runs) = ([("json", ""), ("avro", avro.as_str())], Runs::default());
    for turn in 0..run.size(RUNS) {
        for (side, options) in sides {
            let name = format!("{side}-{turn}");
            let topic = Topic::create(&kafka.address(), &name, layout).await?;
            let broker = format!("kafka://{}?topic={name}{options}", kafka.remote);
            let figures = drain(&binary, &rig, &name, &broker, count).await?;
            let stored = topic.records()?;
            ensure!(stored >= count, "Kafka has {stored} of {count} messages");
            topic.remove().await?;
            runs.report(run, row, side, figures);
        }
        // The order alternates, so that a drift of the machine's speed affects both sides.
        sides.reverse();
    }
    Ok(runs.summary(&[("ratio", "avro", "json")]))
}
