//! Writes one invoice for each order.

use commitsend::Handlers;
use sqlx::PgConnection;

use crate::Tx;
use crate::orders::OrderPlaced;

/// A service that knows nothing of the outbox. It writes through its caller's connection.
#[derive(Clone, Copy)]
pub struct Invoices;

impl Invoices {
    async fn create(&self, db: &mut PgConnection, order: &OrderPlaced) -> sqlx::Result<()> {
        sqlx::query("insert into invoices (order_id, amount_cents) values ($1, $2)")
            .bind(order.id)
            .bind(order.amount_cents)
            .execute(db)
            .await?;
        Ok(())
    }
}

pub fn handlers(invoices: Invoices) -> Handlers<Tx> {
    Handlers::<Tx>::new().on("order.placed", move |order, mut tx| async move {
        invoices.create(&mut tx, &order).await?; // Commits exactly once.
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use commitsend::testing::TestOutbox;

    use super::*;

    #[tokio::test]
    async fn order_is_billed_once() -> anyhow::Result<()> {
        let pool = sqlx::PgPool::connect(&std::env::var("DATABASE_URL")?).await?;
        let mut test = TestOutbox::within(pool.begin().await?).await?;
        test.subscribe("orders", handlers(Invoices));
        let order = crate::orders::place(test.tx(), "ann", 1200).await?;
        test.drain_twice().await?; // Rolls each handler back once, as a crash would.

        let amounts = sqlx::query_scalar("select amount_cents from invoices where order_id = $1");
        let amounts: Vec<i64> = amounts.bind(order.id).fetch_all(&mut **test.tx()).await?;
        assert_eq!(amounts, [1200]);
        Ok(())
    }
}
