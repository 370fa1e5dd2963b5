use commitsend::{CancellationToken, Consumer, sqlx_postgres::PostgresInbox};
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let pool = sqlx::PgPool::connect(&std::env::var("DATABASE_URL")?).await?;
    let source = commitsend::source(&std::env::var("BROKER_URL")?, "billing").await?;
    let consumer = Consumer::new(source, PostgresInbox::new(pool))
        .name("billing")
        .on("orders.placed", |record, _tx| async move {
            let order: serde_json::Value = record.json()?;
            eprintln!("order {}", order["id"]);
            Ok(())
        });
    let shutdown = CancellationToken::new();
    for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
        let (mut signals, shutdown) = (signal(kind)?, shutdown.clone());
        tokio::spawn(async move {
            signals.recv().await;
            shutdown.cancel();
        });
    }
    Ok(consumer.run(shutdown).await?)
}
