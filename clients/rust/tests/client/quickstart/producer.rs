use commitsend::{Message, Outbox};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let pool = sqlx::PgPool::connect(&std::env::var("DATABASE_URL")?).await?;
    let mut tx = pool.begin().await?; // Your own writes go into this transaction.
    let event = Message::event("orders", "order.placed", &serde_json::json!({"id": 42}))?;
    Outbox::default().enqueue(&mut tx, event.key(42)).await?;
    Ok(tx.commit().await?)
}
