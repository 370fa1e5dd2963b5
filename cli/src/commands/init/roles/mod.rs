//! Grants the outbox's roles, or writes the script with which a superuser does.

#[cfg(feature = "mysql")]
mod mysql;
mod postgres;

use async_trait::async_trait;
use serde::Serialize;

use crate::args::Init;
use crate::exit::{Exit, Problem};
use crate::store::Backend;

/// One role for one login.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Grant {
    pub login: String,
    pub role: String,
    /// `false` until a superuser has run the script.
    pub granted: bool,
}

/// The result of [`Roles::grant`].
pub struct Granted {
    pub grants: Vec<Grant>,
    /// The connected login, if it has every privilege as the owner or as a superuser.
    pub owner: Option<String>,
    pub login_can_relay: bool,
    /// What is left for a superuser.
    pub script: Option<String>,
}

/// The roles of a database server.
#[async_trait]
pub trait Roles: Send {
    /// Returns whether the connected login is the one to create or upgrade the schema.
    fn can_migrate(&self) -> bool;

    /// Returns the script for a superuser if the login cannot create the schema.
    fn schema_script(&self) -> Option<String>;

    /// Grants every role that the login is allowed to grant. The schema must exist.
    async fn grant(&mut self) -> Result<Granted, Problem>;
}

/// Connects, and checks the logins that the flags name. Changes nothing. Returns `None` for a store
/// without roles.
pub async fn inspect(
    store: &dyn Backend,
    args: &Init,
    schema: &str,
) -> Result<Option<Box<dyn Roles>>, Problem> {
    if let Some(connection) = store.postgres_connection().await? {
        let roles = postgres::PostgresRoles::inspect(connection, args, schema).await?;
        return Ok(Some(Box::new(roles)));
    }
    #[cfg(feature = "mysql")]
    if let Some(store) = store.mysql().await? {
        let roles = mysql::MySqlRoles::inspect(&store, args).await?;
        return Ok(Some(Box::new(roles)));
    }
    let flags = [
        &args.writer,
        &args.relay_login,
        &args.operator,
        &args.reader,
    ];
    if flags.iter().all(|logins| logins.is_empty()) {
        return Ok(None);
    }
    let text = "grant roles: a SQLite store has no logins. Hint: omit --writer, --relay-login, \
                --operator and --reader";
    Err(Problem::new(Exit::Usage, text))
}

fn failed(what: &str, error: &sqlx::Error) -> Problem {
    let exit = match error.as_database_error() {
        Some(_) => Exit::Refused,
        None => Exit::Unreachable,
    };
    Problem::new(exit, format!("{what}: {error}"))
}

/// A role with one of our names may exist for another purpose, and a grant would pass on all its
/// privileges.
fn too_powerful(role: &str, login: &str, power: &str) -> Problem {
    let text = format!(
        "grant {role} to {login:?}: that role has {power}, which the login would get too. Hint: \
         rename the existing role, or take that privilege from it"
    );
    Problem::new(Exit::Refused, text)
}
