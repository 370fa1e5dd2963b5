//! The running shop: a checkout that enqueues orders and payments, and three consumers.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use outbox_consumer::Consumer;
use outbox_core::{InvalidMessage, Message, Source, TYPE_HEADER};
use outbox_sqlite::{Outbox, SqliteInbox};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use serde_json::json;
use sqlx::SqlitePool;
use tokio_util::sync::CancellationToken;

use super::shipping;
use crate::demo::shop::{consumer_problem, database_problem, inbox_problem, message_problem};
use crate::exit::Problem;

/// Orders of the faulty release, which spells the currency in a way that the broker rejects.
pub const REJECTED: u64 = 2_000;
/// Orders that the shipping consumer dead-letters during the carrier's outage.
pub const UNSHIPPED: u64 = 12;

const FIRST_ORDER: u64 = 100_001;
/// Valid orders before the faulty release.
const EARLIER: u64 = 40;
/// The pause between two transactions of the checkout.
const TICK: Duration = Duration::from_millis(250);

const PRODUCTS: [(&str, u32); 4] = [
    ("COFFEE-1KG", 2_490),
    ("FILTER-100", 590),
    ("GRINDER", 8_900),
    ("MUG-BLUE", 1_400),
];

#[derive(Serialize, Deserialize)]
struct Order {
    order_id: u64,
    #[serde(default)]
    currency: String,
    total_cents: u32,
    #[serde(flatten)]
    details: serde_json::Map<String, serde_json::Value>,
}

pub struct Shop {
    checkout: SqlitePool,
    consumers: BTreeMap<&'static str, SqlitePool>,
    carrier_is_down: AtomicBool,
    seed: u64,
}

impl Shop {
    /// Opens the store, which must exist, and creates a database for each consumer.
    pub async fn open(folder: &Path, seed: u64) -> Result<Self, Problem> {
        let mut consumers = BTreeMap::new();
        for name in ["billing", "shipping", "accounting"] {
            let pool = outbox_sqlite::pool(folder.join(format!("{name}.db"))).await?;
            let inbox = SqliteInbox::new(pool.clone());
            inbox.migrate().await.map_err(inbox_problem)?;
            let create = sqlx::query("create table handled (order_id integer, cents integer)");
            let created = create.execute(&pool).await;
            created.map_err(database_problem("prepare a consumer"))?;
            consumers.insert(name, pool);
        }
        Ok(Self {
            checkout: outbox_sqlite::pool(folder.join("shop.db")).await?,
            consumers,
            carrier_is_down: AtomicBool::new(true),
            seed,
        })
    }

    /// Enqueues what happened before the dashboard was opened.
    pub async fn enqueue_incident(&self) -> Result<(), Problem> {
        let faulty = FIRST_ORDER + EARLIER;
        self.place(FIRST_ORDER..faulty, false).await?;
        self.place(faulty..faulty + REJECTED, true).await
    }

    pub fn end_carrier_outage(&self) {
        self.carrier_is_down.store(false, Ordering::Relaxed);
    }

    /// Returns the number of the shipping consumer's dead letters.
    pub async fn unshipped(&self) -> Result<u64, Problem> {
        let count = sqlx::query_scalar("select count(*) from outbox_inbox_dead");
        let count = count.fetch_one(&self.consumers["shipping"]).await;
        count.map_err(database_problem("count the dead letters"))
    }

    /// Places orders at a rate that rises and falls, until it fails.
    pub async fn sell(&self) -> Result<(), Problem> {
        let (mut next, mut rng) = (
            FIRST_ORDER + EARLIER + REJECTED,
            StdRng::seed_from_u64(self.seed),
        );
        for tick in 0_u32.. {
            let demand = 3.5 + 1.5 * (f64::from(tick) / 40.0).sin() + rng.random_range(-1.0..1.0);
            let count = demand.round() as u64;
            self.place(next..next + count, false).await?;
            next += count;
            tokio::time::sleep(TICK).await;
        }
        Ok(())
    }

    async fn place(&self, ids: std::ops::Range<u64>, is_faulty: bool) -> Result<(), Problem> {
        let failed = database_problem("place an order");
        let mut messages = Vec::new();
        for id in ids {
            messages.extend(self.messages(id, is_faulty).map_err(message_problem)?);
        }
        let begun = self.checkout.begin_with("BEGIN IMMEDIATE").await;
        let mut tx = begun.map_err(&failed)?;
        Outbox::default().enqueue_all(&mut tx, messages).await?;
        tx.commit().await.map_err(&failed)
    }

    /// Returns an order, and for every second valid one its card payment.
    fn messages(&self, order_id: u64, is_faulty: bool) -> Result<Vec<Message>, InvalidMessage> {
        let mut rng = StdRng::seed_from_u64(self.seed ^ order_id);
        let (sku, cents) = PRODUCTS[rng.random_range(0..PRODUCTS.len())];
        let (quantity, customer) = (rng.random_range(1..4_u32), rng.random_range(1..900));
        let (currency, release) = if is_faulty {
            ("EURO", "2.4.0")
        } else {
            ("EUR", "2.4.1")
        };
        let details = [
            ("customer", json!({ "id": customer, "country": "DE" })),
            (
                "items",
                json!([{ "sku": sku, "quantity": quantity, "cents": cents }]),
            ),
        ];
        let order = Order {
            order_id,
            currency: currency.to_owned(),
            total_cents: cents * quantity,
            details: details
                .into_iter()
                .map(|(k, v)| (k.to_owned(), v))
                .collect(),
        };
        let mut messages =
            vec![Message::json("orders", &order)?.header(TYPE_HEADER, "order.placed")];
        if !is_faulty && order_id.is_multiple_of(2) {
            let card = json!({ "brand": "visa", "number": "4242424242424242" });
            let payment =
                json!({ "order_id": order_id, "total_cents": order.total_cents, "card": card });
            messages
                .push(Message::json("payments", &payment)?.header(TYPE_HEADER, "payment.captured"));
        }
        let complete = |message: Message| {
            let message = message.key(format!("order-{order_id}"));
            message.header("producer", format!("checkout/{release}"))
        };
        Ok(messages.into_iter().map(complete).collect())
    }

    /// Runs the consumer `name` on every topic of `source`.
    pub async fn consume(
        self: Arc<Self>,
        name: &'static str,
        source: Arc<dyn Source>,
    ) -> Result<(), Problem> {
        let inbox = SqliteInbox::new(self.consumers[name].clone());
        let consumer = Consumer::new(source, inbox)
            .name(name)
            .workers(1)
            .batch(256);
        let consumer = consumer.on("*", move |record, mut tx| {
            let is_down = self.carrier_is_down.load(Ordering::Relaxed);
            async move {
                let order: Order = record.json()?;
                let id = order.order_id;
                if name == "shipping" {
                    shipping::handle(id, is_down && id < FIRST_ORDER + UNSHIPPED)?;
                }
                let insert = sqlx::query("insert into handled values (?, ?)");
                let insert = insert.bind(id.cast_signed()).bind(order.total_cents);
                insert.execute(&mut **tx).await?;
                Ok(())
            }
        });
        let ended = consumer.run(CancellationToken::new()).await;
        ended.map_err(consumer_problem)
    }
}
