//! Upgrades of the schemas that earlier releases created.

use outbox_core::Admin;
use outbox_migrations::{
    POSTGRES_VERSION, in_schema, postgres, postgres_repeatable_script, postgres_script,
    quote_identifier,
};
use sqlx::migrate::{Migration, MigrationType, Migrator};
use sqlx::{AssertSqlSafe, Connection, PgConnection, SqlSafeStr};

use crate::stage::connect;

mod equality;
mod history;
mod load;

macro_rules! migration {
    ($name:literal) => {
        include_str!(concat!("../../../migrations/postgres/", $name, ".sql"))
    };
}

/// The inbox of release 3d6b46d.
const FIRST_INBOX: &str = migration!("0001_inbox");

/// The migrations of release 3d6b46d.
const FIRST: [(&str, &str); 6] = [
    (
        "tables",
        concat!(migration!("0001_tables"), migration!("0001_inbox")),
    ),
    ("roles", migration!("3d6b46d/0002_roles")),
    ("enqueue", migration!("3d6b46d/0003_enqueue")),
    ("maintenance", migration!("3d6b46d/0004_maintenance")),
    ("outgoing", migration!("3d6b46d/0005_outgoing")),
    ("operator", migration!("0006_operator")),
];

/// Creates `schema` as release 3d6b46d did, with sqlx's migrator.
async fn install_3d6b46d(url: &str, schema: &str) {
    let migrations = (1..).zip(FIRST).map(|(version, (description, text))| {
        let sql = AssertSqlSafe(in_schema(text, schema)).into_sql_str();
        Migration::new(
            version,
            description.into(),
            MigrationType::Simple,
            sql,
            false,
        )
    });
    let mut migrator = Migrator::with_migrations(migrations.collect());
    migrator.create_schema(quote_identifier(schema));
    migrator.dangerous_set_table_name(in_schema("{schema}._migrations", schema));
    let mut connection = PgConnection::connect(url).await.expect("connect");
    migrator.run(&mut connection).await.expect("3d6b46d");
}

/// Takes `schema` from version `from` to 21, as the printed script of release 974c535 did.
async fn script_of_974c535(url: &str, schema: &str, from: usize) {
    let mut script = "set local search_path = pg_catalog, pg_temp;\n".to_owned();
    script += &outbox_migrations::postgres_prepare(schema, None);
    script.extend(postgres(schema)[from..21].iter().map(|m| m.sql.as_str()));
    run(url, &script).await.expect("974c535");
}

/// Runs `sql` in one transaction.
async fn run(url: &str, sql: &str) -> sqlx::Result<()> {
    let mut connection = PgConnection::connect(url).await?;
    let sql = sqlx::raw_sql(AssertSqlSafe(sql.to_owned()));
    sql.execute(&mut connection).await?;
    connection.close().await
}

/// The ways to upgrade.
#[derive(Clone, Copy, Debug)]
enum By {
    Migrate,
    Script,
    RepeatableScript,
}

async fn upgrade(url: &str, schema: &str, from: i64, by: By) {
    match by {
        By::Migrate => {
            let version = connect(url, schema).await.migrate().await.expect("migrate");
            assert_eq!(i64::from(version), POSTGRES_VERSION);
        }
        By::Script => {
            let script = postgres_script(schema, from, POSTGRES_VERSION, None);
            run(url, &script).await.expect("the script");
        }
        By::RepeatableScript => {
            let script = postgres_repeatable_script(schema, None);
            run(url, &script).await.expect("the repeatable script");
        }
    }
}
