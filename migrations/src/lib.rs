//! The SQL schema of the outbox, one directory for each store.
//!
//! This crate embeds the migrations and inserts the schema's name. The store crates run them.
//! `schema/` holds the current tables and functions as readable files. An empty PostgreSQL database
//! gets those.
//!
//! - `postgres`, `mysql`, `sqlite`: each store's migrations. `history` compares them with a store's.
//! - `postgres_install`, `postgres_restore`, `postgres_inbox`: a new schema, one from a schema-only
//!   dump, and an inbox without an outbox.
//! - `postgres_script`, `tools`: scripts for DBAs and migration tools.
//! - `derive`: the code of `cargo xtask schema`.

#[cfg(test)]
mod derive;
mod history;
mod mysql;
mod postgres;
mod postgres_inbox;
mod postgres_install;
mod postgres_restore;
mod postgres_script;
mod sqlite;
mod tools;

pub use history::{Compatibility, History};
pub use mysql::{
    MYSQL_SETUP, MYSQL_VERSION, MySqlMigration, mysql, mysql_consumers, mysql_replacements,
    mysql_script, mysql_script_with_status_view, mysql_status_view,
};
pub use postgres::{
    MIGRATIONS_TABLE, POSTGRES_INBOX_LOCKS, POSTGRES_VERSION, PostgresMigration, postgres,
    postgres_checksums, postgres_prepare, postgres_step,
};
pub use postgres_inbox::{
    POSTGRES_CONSUMERS, postgres_inbox_functions, postgres_inbox_roles, postgres_inbox_version,
};
pub use postgres_install::postgres_install;
pub use postgres_restore::postgres_restore;
pub use postgres_script::{postgres_repeatable_script, postgres_script};
pub use sqlite::{
    SQLITE_INBOX, SQLITE_INBOX_INDEX, SQLITE_INBOX_LETTERS, SQLITE_VERSION, Script, sqlite,
};
pub use tools::Tool;

/// The inbox's tables alone, for a consumer's own database, with `{schema}` where the schema goes;
/// running it again does nothing.
pub const POSTGRES_INBOX: &str = concat!(
    include_str!("../postgres/0001_inbox.sql"),
    include_str!("../postgres/0015_inbox.sql"),
    include_str!("../postgres/0021_inbox.sql")
);

/// `sql` with the schema's name put in: `{schema}` becomes the quoted identifier,
/// `{schema_in_text}` the same for use within a text literal, and `{schema_literal}` a whole text
/// literal of the bare name.
pub fn in_schema(sql: &str, schema: &str) -> String {
    let quoted = quote_identifier(schema);
    sql.replace("{schema_literal}", &quote_literal(schema))
        .replace("{schema_in_text}", &quoted.replace('\'', "''"))
        .replace("{schema}", &quoted)
}

/// `name` as an SQL identifier that means exactly this name.
pub fn quote_identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// `text` as an SQL literal, whatever the value of `standard_conforming_strings`.
pub fn quote_literal(text: &str) -> String {
    let doubled = text.replace('\'', "''");
    if doubled.contains('\\') {
        format!("E'{}'", doubled.replace('\\', "\\\\"))
    } else {
        format!("'{doubled}'")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_name_cannot_leave_its_quotes() {
        let sql = in_schema("{schema}.t {schema_literal} '{schema_in_text}.t'", "a\"b'c");
        assert_eq!(sql, "\"a\"\"b'c\".t 'a\"b''c' '\"a\"\"b''c\".t'");
    }

    #[test]
    fn the_inbox_can_be_created_again() {
        let creates = POSTGRES_INBOX.matches("create table").count();
        let again = POSTGRES_INBOX.matches("create table if not exists").count();
        assert_eq!((creates, again), (4, 4));
    }
}
