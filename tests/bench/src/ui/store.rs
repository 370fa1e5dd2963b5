//! A store with sent and dead messages, and a full history.

use anyhow::{Result, ensure};
use chrono::{DateTime, Utc};
use outbox_core::Start;
use uuid::Uuid;

use crate::rig::Rig;

/// One message in this many is dead.
pub const DEAD_EVERY: i64 = 100;
const PARTITION: i64 = 1_000_000;

/// Writes the messages `$1` to `$2`, 50 a second from the millisecond `$3` on. Each has a UUIDv7
/// of its time.
const MESSAGES: &str = "insert into outbox.message (id, topic, key, payload, created_at) \
     select (lpad(to_hex($3 + n * 20), 12, '0') || '70008' || lpad(to_hex(n), 15, '0'))::uuid, \
            'orders.t' || n % 7, 'key-' || n % 4000, \
            convert_to('{\"order\":' || n || ',\"note\":\"' || repeat('x', 60) || '\"}', 'UTF8'), \
            to_timestamp(($3 + n * 20) / 1000.0::float8) \
       from generate_series($1::int8, $2::int8) n";

/// Dead messages with three causes, and an error of its own for each.
const DEAD: &str = "insert into outbox.delivery (destination, seq, topic, key, state, attempts, last_error) \
     select 'orders', n, 'orders.t' || n % 7, 'key-' || n % 4000, 'dead', 1, \
            'HTTP ' || 400 + n % 3 || ': order ' || n || ' was rejected' \
       from generate_series($1::int8, $2::int8, $1::int8) n";

const REST: &str = "insert into outbox.attempt (destination, seq, redelivery, number, error) \
         select destination, seq, 0, 1, last_error from outbox.delivery; \
     insert into outbox.sample \
         select minute, '{\"version\": 1, \"enqueued\": 50, \"destinations\": {\"orders\": {\"rate\": 50}}}' \
           from generate_series(date_trunc('minute', now()) - interval '72 hours', now(), '1 minute') minute";

pub struct Filled {
    pub rig: Rig,
    pub count: i64,
}

impl Filled {
    /// Starts a server, and fills it with `count` messages that the destination `orders` has passed.
    pub async fn new(count: i64) -> Result<Self> {
        let rig = Rig::start().await?;
        let start = Utc::now().timestamp_millis() - count * 20 - 60_000;
        for from in (1..=count).step_by(PARTITION as usize) {
            // No relay runs yet, so nothing else creates partitions.
            rig.number("select count(outbox.maintain_attach())").await?;
            let insert = sqlx::query(MESSAGES).bind(from);
            let insert = insert.bind(count.min(from + PARTITION - 1)).bind(start);
            insert.execute(&rig.pool).await?;
        }
        let misplaced = rig.number("select outbox.default_rows()").await?;
        ensure!(misplaced == 0, "the default partition has messages");
        rig.declare("orders", Start::End).await?;
        let covered = sqlx::query("update outbox.route set from_seq = 1");
        covered.execute(&rig.pool).await?;
        let dead = sqlx::query(DEAD).bind(DEAD_EVERY).bind(count);
        dead.execute(&rig.pool).await?;
        sqlx::raw_sql(REST).execute(&rig.pool).await?;
        for sql in ["vacuum (analyze)", "checkpoint"] {
            sqlx::query(sql).execute(&rig.pool).await?;
        }
        Ok(Self { rig, count })
    }

    /// Returns the id and the time of the message `seq`.
    pub async fn message(&self, seq: i64) -> Result<(Uuid, DateTime<Utc>)> {
        let query = sqlx::query_as("select id, created_at from outbox.message where seq = $1");
        Ok(query.bind(seq).fetch_one(&self.rig.pool).await?)
    }
}
