//! The URL of a MySQL or MariaDB store.

use outbox_core::StoreError;
pub(super) use outbox_mysql::is_url;
use sqlx::mysql::MySqlConnectOptions;

pub(super) fn check_url(url: &str) -> Result<(), String> {
    outbox_mysql::check_url(url).map_err(|error| match error {
        StoreError::Refused { problem, cure } => format!("{problem}. Hint: {cure}"),
        error => error.to_string(),
    })
}

/// Returns the server and the database of a valid URL.
pub(super) fn server_and_database(url: &str) -> Result<(String, String), String> {
    let url = outbox_mysql::standard_url(url).unwrap_or_default();
    let (base, query) = url.split_once('?').unwrap_or((&url, ""));
    let options: MySqlConnectOptions = base.parse().map_err(|_| "invalid URL")?;
    let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let socket = pairs.find(|(name, _)| name.to_ascii_lowercase().ends_with("socket"));
    let (host, port) = (options.get_host().to_ascii_lowercase(), options.get_port());
    let server = match (socket, host.as_str()) {
        (Some((_, path)), _) => path.to_owned(),
        (None, "127.0.0.1" | "[::1]") => format!("localhost:{port}"),
        (None, host) => format!("{host}:{port}"),
    };
    let database = options.get_database().unwrap_or_default();
    Ok((server, database.to_owned()))
}
