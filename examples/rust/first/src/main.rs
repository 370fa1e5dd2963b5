use commitsend::{Consumer, DatabaseInbox, HandlerError, HandlerTx, Handlers, Message, Outbox};
use commitsend::{RunGroup, relay::Embedded, shutdown_signal};
use sqlx::{PgPool, PgTransaction, query, query_scalar};

#[derive(serde::Serialize, serde::Deserialize)]
struct Order {
    id: i64,
}

// Runs after the order's commit. What it writes through `tx` commits exactly once.
async fn bill(order: Order, mut tx: HandlerTx<PgTransaction<'_>>) -> Result<(), HandlerError> {
    let insert = query("insert into invoices values ($1)").bind(order.id);
    insert.execute(&mut **tx).await?;
    println!("billed order {}", order.id);
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt::init();
    let url = std::env::var("DATABASE_URL")?;
    let pool = PgPool::connect(&url).await?;
    commitsend::migrate(pool.acquire().await?).await?;
    let tables = "create table if not exists orders (id bigserial);
                  create table if not exists invoices (id bigint)";
    sqlx::raw_sql(tables).execute(&pool).await?;

    // 1. The order and its message commit together, or not at all.
    let mut tx = pool.begin().await?;
    let insert = query_scalar("insert into orders default values returning id");
    let id = insert.fetch_one(&mut *tx).await?;
    let event = Message::event("orders", "order.placed", &Order { id })?;
    Outbox::default().enqueue(&mut tx, event.key(id)).await?;
    tx.commit().await?;

    // 2. The relay delivers it: here to a queue in the database, or to kafka://… or amqp://….
    let relay = Embedded::new(url).destination("billing", &["orders"], "inbox:billing");

    // 3. The consumer applies it once. Ctrl-C stops both.
    let billing = Consumer::without_broker(DatabaseInbox::new(pool))
        .name("billing")
        .handlers("orders", Handlers::new().on("order.placed", bill));
    let service = RunGroup::new().with(relay.connect().await?).with(billing);
    Ok(service.run(shutdown_signal()?).await?)
}
