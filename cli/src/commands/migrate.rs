//! `outbox migrate`: creates or upgrades the schema, or prints what would.

use outbox_core::Finding;
use outbox_migrations::{POSTGRES_VERSION, postgres_repeatable_script, postgres_script};
use serde::Serialize;

use crate::args::Migrate;
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::Output;
use crate::store::backend;

#[derive(Debug, Serialize)]
struct Migrated {
    /// The store, without its password.
    store: String,
    /// The version it has now.
    schema_version: u32,
    /// What this login could not do, and who can.
    undone: Vec<Finding>,
}

#[derive(Debug, Serialize)]
struct Script {
    from: u32,
    schema_version: i64,
    sql: String,
}

/// Runs the command.
pub async fn run(args: &Migrate, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    if args.print {
        return print(args, settings, output);
    }
    let store = backend(&settings.store)?;
    let migrated = store.migrate(args.trust_owner.as_deref()).await?;
    let migrated = Migrated {
        store: settings.store.url.masked_url(),
        schema_version: migrated.0,
        undone: migrated.1,
    };
    output.emit(&migrated, human)?;
    Ok(Exit::Ok)
}

fn human(migrated: &Migrated) -> String {
    let mut text = format!(
        "{} has schema version {}\n",
        migrated.store, migrated.schema_version
    );
    for finding in &migrated.undone {
        text += &format!("not done: {}\n    hint: {}\n", finding.text, finding.cure);
    }
    text
}

fn print(args: &Migrate, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    let from = i64::from(args.from);
    if from >= POSTGRES_VERSION {
        let text = format!(
            "print a script from version {from}: the latest schema version in this binary is \
             {POSTGRES_VERSION}, so there is nothing to upgrade"
        );
        return Err(Problem::new(Exit::Usage, text));
    }
    let trusted = args.trust_owner.as_deref();
    let script = Script {
        from: args.from,
        schema_version: POSTGRES_VERSION,
        sql: match args.repeatable {
            true => postgres_repeatable_script(&settings.store.schema, trusted),
            false => postgres_script(&settings.store.schema, from, POSTGRES_VERSION, trusted),
        },
    };
    output.emit(&script, |script| script.sql.clone())?;
    Ok(Exit::Ok)
}
