//! The services: what they commit, what they roll back, and what they forget.

mod deeds;
mod held;
mod writer;

pub use deeds::{Deed, Mix};
pub(crate) use deeds::{hot_key, small};
pub use held::Held;
pub use writer::{Batch, SCHEMA, Way, Writer};

/// The witness' tables, beside an outbox that is there already.
const BOOKS: &str = include_str!("../sql/ledger.sql");

/// Creates the books in the database of the outbox.
///
/// # Errors
/// What the server says.
pub async fn create_books(owner: &mut sqlx::PgConnection) -> sqlx::Result<()> {
    sqlx::raw_sql(BOOKS).execute(owner).await.map(drop)
}
