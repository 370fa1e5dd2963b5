//! A service and its consumer on RabbitMQ. `outbox relay` runs beside them, with `outbox.toml`.

use commitsend::{Consumer, DatabaseInbox, HandlerError, HandlerTx, Handlers, Message, Outbox};
use sqlx::{PgPool, PgTransaction, query, query_scalar};

#[derive(serde::Serialize, serde::Deserialize)]
struct Order {
    id: i64,
}

/// The service. It never connects to RabbitMQ, so it keeps taking orders while that is down.
async fn place_order(pool: PgPool) -> anyhow::Result<()> {
    let mut tx = pool.begin().await?;
    let insert = query_scalar("insert into orders default values returning id");
    let id = insert.fetch_one(&mut *tx).await?;
    let event = Message::event("orders", "order.placed", &Order { id })?;
    Outbox::default().enqueue(&mut tx, event.key(id)).await?;
    tx.commit().await?;
    println!("placed order {id}");
    Ok(())
}

/// The consumer. RabbitMQ may deliver a message twice, and the inbox drops the copy.
async fn consume(pool: PgPool) -> anyhow::Result<()> {
    let url = format!("{}?queue=orders", std::env::var("BROKER_URL")?);
    let source = commitsend::source(&url, "billing").await?;
    let billing = Consumer::new(source, DatabaseInbox::new(pool))
        .name("billing")
        .handlers("orders", Handlers::new().on("order.placed", bill));
    Ok(billing.run(commitsend::shutdown_signal()?).await?)
}

async fn bill(order: Order, mut tx: HandlerTx<PgTransaction<'_>>) -> Result<(), HandlerError> {
    let insert = query("insert into invoices values ($1)").bind(order.id);
    insert.execute(&mut **tx).await?;
    println!("billed order {}", order.id);
    Ok(())
}

async fn migrate(pool: PgPool) -> anyhow::Result<()> {
    let tables = "create table if not exists orders (id bigserial);
                  create table if not exists invoices (id bigint)";
    sqlx::raw_sql(tables).execute(&pool).await?;
    Ok(commitsend::migrate(pool.acquire().await?).await?)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt::init();
    let pool = PgPool::connect(&std::env::var("DATABASE_URL")?).await?;
    match std::env::args().nth(1).as_deref() {
        Some("migrate") => migrate(pool).await,
        Some("order") => place_order(pool).await,
        Some("consume") => consume(pool).await,
        _ => anyhow::bail!("pass migrate, order or consume"),
    }
}
