//! Takes orders, bills them and sends receipts. `shop migrate` creates its tables.

mod billing;
mod orders;
mod receipts;

use std::env;
use std::path::Path;

use anyhow::{Context, Result};
use commitsend::{CancellationToken, Consumer, DatabaseInbox, source};
use sqlx::PgPool;
use sqlx::migrate::Migrator;
use sqlx::postgres::PgPoolOptions;
use tokio::net::TcpListener;

type Tx = sqlx::Transaction<'static, sqlx::Postgres>;

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().init();
    #[allow(deprecated, reason = "sqlx uses ring too")]
    rustls::crypto::ring::default_provider()
        .install_default()
        .ok();
    let url = env::var("DATABASE_URL").context("DATABASE_URL is not set")?;
    // Each consumer takes up to 5 connections.
    let pool = PgPoolOptions::new()
        .max_connections(16)
        .connect(&url)
        .await?;
    if env::args().nth(1).as_deref() == Some("migrate") {
        return migrate(&pool).await;
    }
    let stop = commitsend::shutdown_signal()?;
    tokio::try_join!(serve(&pool, stop.clone()), consume(&pool, stop))?;
    Ok(())
}

async fn migrate(pool: &PgPool) -> Result<()> {
    let migrator = Migrator::new(Path::new("migrations")).await?;
    migrator.run(pool).await?;
    commitsend::migrate(pool.acquire().await?).await?;
    Ok(())
}

async fn serve(pool: &PgPool, stop: CancellationToken) -> Result<()> {
    let port = env::var("PORT").unwrap_or("3000".into());
    let listener = TcpListener::bind(format!("127.0.0.1:{port}")).await?;
    axum::serve(listener, orders::routes(pool.clone()))
        .with_graceful_shutdown(stop.cancelled_owned())
        .await?;
    Ok(())
}

async fn consume(pool: &PgPool, stop: CancellationToken) -> Result<()> {
    let bill = billing::handlers(billing::Invoices);
    let send = receipts::handlers(env::var("RECEIPTS_URL").ok());
    let broker = env::var("BROKER_URL").unwrap_or("inbox:".into());
    let inbox = || DatabaseInbox::new(pool.clone());
    let billing = Consumer::new(source(&broker, "billing").await?, inbox()).name("billing");
    let billing = billing.handlers("orders", bill);
    let receipts = Consumer::new(source(&broker, "receipts").await?, inbox()).name("receipts");
    let receipts = receipts.handlers_without_transaction("orders", send);
    tokio::try_join!(billing.run(stop.clone()), receipts.run(stop))?;
    Ok(())
}
