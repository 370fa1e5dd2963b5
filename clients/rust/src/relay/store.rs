//! Opens the database that a URL names.

use std::sync::Arc;

use outbox_core::Store;

use super::AnyError;

pub(super) async fn open(url: String, schema: Option<String>) -> Result<Arc<dyn Store>, AnyError> {
    #[cfg(feature = "sqlx-mysql")]
    if outbox_mysql::is_url(&url) {
        return Ok(Arc::new(outbox_mysql::MySqlStore::connect(&url).await?));
    }
    #[cfg(feature = "sqlx-postgres")]
    if !["mysql", "mariadb", "sqlite"]
        .iter()
        .any(|other| url.starts_with(other))
    {
        let default = outbox_postgres::PostgresOptions::default();
        let options = outbox_postgres::PostgresOptions {
            url,
            schema: schema.unwrap_or(default.schema),
            ..default
        };
        return Ok(Arc::new(
            outbox_postgres::PostgresStore::connect(options).await?,
        ));
    }
    drop((url, schema));
    let text = "no enabled feature opens this store. Hint: enable relay-postgres or relay-mysql, \
                which include sqlx-postgres or sqlx-mysql. For SQLite, pass a SqliteStore to \
                Relay::new";
    Err(text.into())
}
