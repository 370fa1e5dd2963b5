//! Detects whether a connection leads to a pooler, which shares its backends between clients.
//!
//! PostgreSQL records the source of each setting, and `client` means the startup packet. A pooler
//! opens backends with a startup packet of its own and applies a client's parameters with `SET`, or
//! not at all. So a backend whose settings came from sqlx's startup packet belongs to this client.

pub(crate) mod release;

use sqlx::postgres::{PgConnectOptions, PgRow};
use sqlx::{Connection, Executor, PgConnection, Row};

use crate::sql::Stateless;
pub(crate) use release::release;

/// Fully qualified, because it also runs in the application's transactions.
const STARTUP_SETTINGS: &str = "select name, setting from pg_catalog.pg_show_all_settings() \
     where source operator(pg_catalog.=) 'client'";

/// Parts of the host names of managed poolers: Neon, Supavisor.
const POOLER_HOSTS: [&str; 2] = ["-pooler.", ".pooler.supabase."];

/// Returns whether `connection`, which `options` have opened, may lead to a pooler.
pub(crate) async fn is_behind_pooler(
    connection: &mut PgConnection,
    options: &PgConnectOptions,
) -> sqlx::Result<bool> {
    Ok(is_pooler_host(options.get_host())
        || !is_direct(connection, options.get_application_name()).await?)
}

/// Returns whether `connection` provably has a backend of its own. Leaves no session state.
async fn is_direct(
    connection: &mut PgConnection,
    application_name: Option<&str>,
) -> sqlx::Result<bool> {
    let rows = connection.fetch_all(STARTUP_SETTINGS).await?;
    let setting = |row: &PgRow| Ok((row.try_get(0)?, row.try_get(1)?));
    let settings: Vec<(String, String)> = rows.iter().map(setting).collect::<sqlx::Result<_>>()?;
    let sent = |name: &str| settings.iter().find(|(sent, _)| sent == name);
    // PgBouncer can be configured to send these three itself, so a fourth one must match too.
    let common = ["DateStyle", "TimeZone", "client_encoding"];
    let named = sent("application_name").is_some_and(|(_, name)| Some(&**name) == application_name);
    Ok(common.iter().all(|name| sent(name).is_some())
        && (named || sent("extra_float_digits").is_some()))
}

/// Returns whether `host` is the endpoint of a managed pooler, RDS Proxy included.
fn is_pooler_host(host: &str) -> bool {
    let host = host.to_ascii_lowercase();
    POOLER_HOSTS.iter().any(|part| host.contains(part))
        || host.contains(".proxy-") && host.contains(".amazonaws.com")
}

/// Sets `stateless` if the application's connection, which must be in a transaction, cannot keep
/// prepared statements. One that already caches some costs no round trip.
pub(crate) async fn detect(
    stateless: &Stateless,
    connection: &mut PgConnection,
) -> sqlx::Result<()> {
    if stateless.get() || connection.cached_statements_size() > 0 {
        return Ok(());
    }
    if is_direct(connection, None).await? {
        // Marks the connection as examined, unless its cache is turned off.
        sqlx::query("select").execute(&mut *connection).await?;
    }
    if connection.cached_statements_size() == 0 {
        stateless.set();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn managed_poolers_are_recognized_by_host_name() {
        assert!(is_pooler_host("ep-a-1-pooler.region.neon.invalid"));
        assert!(is_pooler_host("aws-0.pooler.supabase.invalid"));
        assert!(is_pooler_host("shop.proxy-abc.rds.amazonaws.com.invalid"));
        assert!(!is_pooler_host(
            "shop.cluster-abc.rds.amazonaws.com.invalid"
        ));
        assert!(!is_pooler_host("127.0.0.1"));
    }
}
