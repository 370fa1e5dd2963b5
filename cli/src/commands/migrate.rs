//! `outbox migrate`: creates or upgrades the schema, or prints the script for that.

use outbox_core::Finding;
use outbox_migrations::{
    MYSQL_VERSION, POSTGRES_VERSION, Tool, mysql_script, mysql_script_with_status_view,
    postgres_repeatable_script, postgres_script,
};
use serde::Serialize;

use super::hints;
use crate::args::Migrate;
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::Output;
use crate::store::{backend, is_mysql, mysql_roles_script};

#[derive(Debug, Serialize)]
pub(super) struct Migrated {
    /// The store, without its password.
    store: String,
    /// The version it has now.
    pub schema_version: u32,
    /// The steps that this login lacked the privileges for, with their hints.
    pub undone: Vec<Finding>,
}

#[derive(Debug, Serialize)]
struct Script {
    from: i64,
    schema_version: i64,
    sql: String,
}

/// Runs the command.
pub async fn run(args: &Migrate, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    if args.print {
        let script = match args.mysql || args.roles.is_some() || is_mysql(&settings.store) {
            true => for_mysql(args)?,
            false => for_postgres(args, settings)?,
        };
        output.emit(&script, |script| script.sql.clone())?;
        return Ok(Exit::Ok);
    }
    let migrated = migrate(args, args.trust_owner.as_deref(), settings).await?;
    output.emit(&migrated, human)?;
    Ok(Exit::Ok)
}

/// Migrates the one store of `settings`.
pub(super) async fn migrate(
    args: &Migrate,
    trust_owner: Option<&str>,
    settings: &Settings,
) -> Result<Migrated, Problem> {
    let backend = backend(&settings.store)?;
    let (schema_version, mut undone) = match args.inbox {
        true => backend.migrate_inbox().await?,
        false => backend.migrate(trust_owner).await?,
    };
    if args.status_view {
        backend.create_status_view().await?;
    }
    for finding in &mut undone {
        hints::in_finding(finding, settings);
    }
    Ok(Migrated {
        store: settings.store.url.masked_url(),
        schema_version,
        undone,
    })
}

fn human(migrated: &Migrated) -> String {
    let mut text = format!(
        "{} has schema version {}\n",
        migrated.store, migrated.schema_version
    );
    for finding in &migrated.undone {
        text += &format!("not done: {}\n    hint: {}\n", finding.text, finding.cure);
    }
    if !migrated.undone.is_empty() {
        text += "The schema is usable, but the steps above need a login with more privileges.\n";
    }
    text
}

/// Returns the version that the script begins at, which must be older than `latest`.
fn first_version(args: &Migrate, latest: i64) -> Result<i64, Problem> {
    let from = i64::from(args.from.unwrap_or(0));
    if from >= latest {
        let text = format!(
            "print a script from version {from}: the latest schema version in this binary is \
             {latest}, so there is nothing to upgrade"
        );
        return Err(Problem::new(Exit::Usage, text));
    }
    Ok(from)
}

fn for_mysql(args: &Migrate) -> Result<Script, Problem> {
    if args.trust_owner.is_some() {
        let text =
            "print the MySQL script: --trust-owner applies only to PostgreSQL. Hint: omit it";
        return Err(Problem::new(Exit::Usage, text));
    }
    let from = first_version(args, MYSQL_VERSION)?;
    let sql = match (&args.roles, args.tool) {
        (None, Some(tool)) => tool.mysql_script_from(from, args.status_view),
        // Flyway's syntax is that of the `mysql` client.
        (None, None) if from > 0 => Tool::Flyway.mysql_script_from(from, args.status_view),
        (None, None) if args.status_view => mysql_script_with_status_view(),
        (None, None) => mysql_script(),
        (Some(database), _) => mysql_roles_script(database, args.status_view)
            .map_err(|problem| Problem::new(Exit::Config, format!("print the roles: {problem}")))?,
    };
    Ok(Script {
        from,
        schema_version: MYSQL_VERSION,
        sql,
    })
}

fn for_postgres(args: &Migrate, settings: &Settings) -> Result<Script, Problem> {
    let from = first_version(args, POSTGRES_VERSION)?;
    let (schema, trusted) = (&settings.store.schema, args.trust_owner.as_deref());
    Ok(Script {
        from,
        schema_version: POSTGRES_VERSION,
        sql: match args.tool {
            Some(tool) if args.from.is_some() => tool.postgres_script_from(schema, from, trusted),
            Some(tool) => tool.postgres_script(schema, trusted),
            None if args.repeatable => postgres_repeatable_script(schema, trusted),
            None => postgres_script(schema, from, POSTGRES_VERSION, trusted),
        },
    })
}
