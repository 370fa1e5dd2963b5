//! The services: what they commit, what they roll back, and what they leave open.

mod actions;
mod held;
mod writer;

pub use actions::{Action, Mix};
pub(crate) use actions::{hot_key, small};
pub use held::Held;
pub use writer::{Batch, EnqueueMethod, SCHEMA, Writer};

/// The ledger's tables, which need an installed outbox.
const BOOKS: &str = include_str!("../sql/ledger.sql");

/// Creates the ledger's tables in the database of the outbox.
///
/// # Errors
/// The server's error.
pub async fn create_books(owner: &mut sqlx::PgConnection) -> sqlx::Result<()> {
    sqlx::raw_sql(BOOKS).execute(owner).await.map(drop)
}
