//! Opens PostgreSQL connections from libpq connection strings.
//!
//! The store, the inboxes and the table destination all connect through [`Connector`].
//! `docs/guides/postgres.md` is the user's manual.
//!
//! - `syntax`: splits a URL or a `key=value` string into parameters.
//! - `parameters`: translates other clients' names, and adds the service file and `PG*` variables.
//! - `config`, `security`: validate the values.
//! - `connector`: tries the hosts in turn; `attempt` connects to one of them.
//! - `address`: names the database without credentials.
//! - `password`: password providers and the password file.
//! - `tunnel`: performs the handshake for options that sqlx cannot enforce.

mod address;
mod attempt;
mod config;
mod connector;
mod error;
mod parameters;
mod password;
mod security;
mod syntax;
mod tunnel;

pub use connector::Connector;
pub use error::ConnectError;
pub use password::{Login, PasswordCommand, PasswordProvider};
pub use syntax::is_connection_string;
