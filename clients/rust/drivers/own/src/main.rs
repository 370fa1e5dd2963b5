//! `own URL` runs the suite in an empty database. `driver.rs` shows how to add a driver.

mod driver;
#[path = "../../../tests/client/driver_suite.rs"]
mod suite;

use commitsend::{Database, Reply};
use driver::OwnDriver;
use sqlx::{PgPool, Postgres, Transaction};

struct Pool(PgPool);

impl Database for Pool {
    type Transaction = OwnDriver<Transaction<'static, Postgres>>;

    fn begin(&self) -> Reply<'_, Self::Transaction> {
        Box::pin(async move { Ok(OwnDriver(self.0.begin().await?)) })
    }

    fn commit(&self, tx: Self::Transaction) -> Reply<'_, ()> {
        Box::pin(async move { Ok(tx.0.commit().await?) })
    }

    fn rollback(&self, tx: Self::Transaction) -> Reply<'_, ()> {
        Box::pin(async move { Ok(tx.0.rollback().await?) })
    }
}

#[tokio::main]
async fn main() -> suite::Outcome {
    let pool = PgPool::connect(&std::env::args().nth(1).ok_or("no URL")?).await?;
    suite::run(|| Pool(pool.clone())).await
}
