//! The PostgreSQL migrations.

use std::fmt::Write;

use sha2::{Digest, Sha384};

use crate::{in_schema, quote_literal};

/// In order: version, description, text.
#[rustfmt::skip]
const POSTGRES: &[(i64, &str, &str)] = &[
    (
        1,
        "tables",
        concat!(
            include_str!("../postgres/0001_tables.sql"),
            include_str!("../postgres/0001_inbox.sql")
        ),
    ),
    (2, "roles", include_str!("../postgres/0002_roles.sql")),
    (3, "enqueue", include_str!("../postgres/0003_enqueue.sql")),
    (
        4,
        "maintenance",
        include_str!("../postgres/0004_maintenance.sql"),
    ),
    (5, "outgoing", include_str!("../postgres/0005_outgoing.sql")),
    (6, "operator", include_str!("../postgres/0006_operator.sql")),
    (7, "identity", include_str!("../postgres/0007_identity.sql")),
    (8, "reading", include_str!("../postgres/0008_reading.sql")),
    (
        9,
        "rights",
        concat!(
            include_str!("../postgres/0009_look.sql"),
            include_str!("../postgres/0009_locks.sql"),
            include_str!("../postgres/0009_relay.sql"),
            include_str!("../postgres/0009_operator.sql"),
            include_str!("../postgres/0009_rights.sql")
        ),
    ),
    (
        10,
        "retention",
        include_str!("../postgres/0010_retention.sql"),
    ),
    (11, "topics", include_str!("../postgres/0011_topics.sql")),
    (12, "names", include_str!("../postgres/0012_names.sql")),
    (13, "trust", include_str!("../postgres/0013_trust.sql")),
    (
        14,
        "repair",
        concat!(
            include_str!("../postgres/0014_audit.sql"),
            include_str!("../postgres/0014_edited.sql"),
            include_str!("../postgres/0014_sent.sql")
        ),
    ),
    (
        15,
        "consumers",
        concat!(
            include_str!("../postgres/0015_inbox.sql"),
            include_str!("../postgres/0015_consumers.sql")
        ),
    ),
    (
        16,
        "prepared",
        include_str!("../postgres/0016_prepared.sql"),
    ),
    (
        17,
        "decisions",
        include_str!("../postgres/0017_decisions.sql"),
    ),
    (18, "upkeep", include_str!("../postgres/0018_upkeep.sql")),
    (
        19,
        "operating",
        include_str!("../postgres/0019_operating.sql"),
    ),
    (
        20,
        "publisher",
        include_str!("../postgres/0020_publisher.sql"),
    ),
    (
        21,
        "forgetting",
        concat!(
            include_str!("../postgres/0021_inbox.sql"),
            include_str!("../postgres/0021_rights.sql")
        ),
    ),
    (
        22,
        "upgrades",
        concat!(
            include_str!("../postgres/0022_additive.sql"),
            include_str!("../postgres/0022_headers.sql"),
            include_str!("../postgres/0022_repair.sql")
        ),
    ),
    (
        23,
        "recovery",
        concat!(
            include_str!("../postgres/0023_recovery.sql"),
            include_str!("../postgres/0023_environment.sql")
        ),
    ),
    (24, "clients", include_str!("../postgres/0024_clients.sql")),
    (25, "enqueue", include_str!("../postgres/0025_enqueue.sql")),
    (
        26,
        "dashboard",
        include_str!("../postgres/0026_dashboard.sql"),
    ),
    (
        27,
        "progress",
        include_str!("../postgres/0027_progress.sql"),
    ),
    (
        28,
        "consumers",
        concat!(
            include_str!("../postgres/0028_inbox.sql"),
            include_str!("../postgres/0028_health.sql"),
            include_str!("../postgres/0028_store.sql"),
            include_str!("../postgres/0028_capture.sql"),
            include_str!("../postgres/0028_audit.sql"),
            include_str!("../postgres/0028_visits.sql"),
            include_str!("../postgres/0028_payloads.sql"),
            include_str!("../postgres/0028_timers.sql"),
            include_str!("../postgres/0028_dedup.sql"),
            include_str!("../postgres/0028_erase.sql"),
            include_str!("../postgres/0028_consumers.sql")
        ),
    ),
    // `cargo xtask schema` writes the rest of this list.
    (29, "changes", concat!(
        include_str!("../postgres/0029_backlog.sql"),
        include_str!("../postgres/0029_before.sql"),
        include_str!("../postgres/0029_erase.sql"),
        include_str!("../postgres/0029_functions.sql"),
        include_str!("../postgres/0029_last.sql"),
    )),
    (30, "changes", concat!(
        include_str!("../postgres/0030_before.sql"),
        include_str!("../postgres/0030_functions.sql"),
        include_str!("../postgres/0030_last.sql"),
    )),
    (31, "changes", concat!(
        include_str!("../postgres/0031_before.sql"),
        include_str!("../postgres/0031_functions.sql"),
    )),
];

/// Returns whether older binaries can ignore a migration (see `README.md`).
fn is_additive(version: i64) -> bool {
    version >= 22
}

/// The text that release 3d6b46d had for migrations 2 to 5. Stores that it created have these
/// checksums until migration [`REPAIR`].
const FORMER: &[(i64, &str)] = &[
    (2, include_str!("../postgres/3d6b46d/0002_roles.sql")),
    (3, include_str!("../postgres/3d6b46d/0003_enqueue.sql")),
    (4, include_str!("../postgres/3d6b46d/0004_maintenance.sql")),
    (5, include_str!("../postgres/3d6b46d/0005_outgoing.sql")),
];

/// The migration that makes a schema of 3d6b46d equal to a new one.
const REPAIR: i64 = 22;

/// Locks to take before a migration. It must not wait for a lock while it holds one that business
/// transactions need: they would wait twice, and could be chosen as deadlock victims.
const LOCKS: &[(i64, &str)] = &[
    (11, "lock table {schema}.relay, {schema}.destination;\n"),
    (21, POSTGRES_INBOX_LOCKS),
];

/// Locks an existing inbox for an upgrade, with `{schema}` where the schema goes. It waits for one
/// table only, so it cannot deadlock with a consumer.
pub const POSTGRES_INBOX_LOCKS: &str = "lock table {schema}.inbox in share row exclusive mode;
lock table {schema}.inbox_dead nowait;
";

/// Later fixes that also run in the transaction of the migration that needs them. Migration 11
/// alone would reject headers that running writers send.
const EARLY_FIXES: &[(i64, &str)] = &[(11, include_str!("../postgres/0022_headers.sql"))];

/// Name of the table, inside the schema, that records breaking migrations.
pub const MIGRATIONS_TABLE: &str = "_migrations";

/// Name of the table, inside the schema, that records additive migrations.
const ADDITIVE_MIGRATIONS_TABLE: &str = "_additive_migrations";

/// The PostgreSQL schema version that this program is written for.
pub const POSTGRES_VERSION: i64 = POSTGRES[POSTGRES.len() - 1].0;

/// What comes before each migration, in its transaction.
const PREPARE: &str = include_str!("../postgres/prepare.sql");

/// One step of the PostgreSQL schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PostgresMigration {
    /// Steps count up from 1 without a hole.
    pub version: i64,
    /// What it does, in a word.
    pub description: &'static str,
    /// Its statements, including the one that records it. They are run in one transaction.
    pub sql: String,
    /// The checksum of its text. A schema that has recorded another one is rejected.
    pub checksum: Vec<u8>,
}

impl PostgresMigration {
    fn new(&(version, description, text): &(i64, &'static str, &str), schema: &str) -> Self {
        let checksum = checksum(&in_schema(text, schema));
        let mut noted = record(version, description, &checksum);
        if version == REPAIR {
            noted += &replace_former_checksums(schema);
        }
        Self {
            version,
            description,
            sql: in_schema(&(ascii(text) + &noted), schema),
            checksum,
        }
    }
}

/// Returns the statement that adds a migration to the history.
fn record(version: i64, description: &str, checksum: &[u8]) -> String {
    let table = match is_additive(version) {
        true => ADDITIVE_MIGRATIONS_TABLE,
        false => MIGRATIONS_TABLE,
    };
    format!(
        "\ninsert into {{schema}}.{table} (version, description, success, checksum, execution_time)\n\
         values ({version}, '{description}', true, decode('{}', 'hex'), 0);\n",
        hex(checksum)
    )
}

/// Returns the statements that record the migrations of `schema` up to version `to`.
pub(crate) fn history(schema: &str, to: i64) -> String {
    let applied = postgres(schema).into_iter().filter(|m| m.version <= to);
    applied
        .map(|m| record(m.version, m.description, &m.checksum))
        .collect()
}

/// Replaces the non-ASCII characters in comments. A server rejects a statement if the database's
/// encoding lacks one of them.
pub(crate) fn ascii(text: &str) -> String {
    text.replace('…', "...").replace('µ', "u")
}

/// Records today's checksums for the migrations in [`FORMER`], which is what `outbox migrate` of
/// 974c535 expects. They depend on the schema's name, so the migration's file cannot hold them.
fn replace_former_checksums(schema: &str) -> String {
    let edited = POSTGRES
        .iter()
        .filter(|m| FORMER.iter().any(|former| former.0 == m.0));
    edited.fold(String::new(), |mut sql, (version, _, text)| {
        let _ = writeln!(
            sql,
            "update {{schema}}._migrations set checksum = decode('{}', 'hex') where version = {version};",
            hex(&checksum(&in_schema(text, schema)))
        );
        sql
    })
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut hex, byte| {
        let _ = write!(hex, "{byte:02x}");
        hex
    })
}

/// The checksum of sqlx's migrator, which recorded the older migrations.
pub(crate) fn checksum(text: &str) -> Vec<u8> {
    Sha384::digest(text).to_vec()
}

/// The PostgreSQL migrations for the schema `schema`, in order.
pub fn postgres(schema: &str) -> Vec<PostgresMigration> {
    POSTGRES
        .iter()
        .map(|migration| PostgresMigration::new(migration, schema))
        .collect()
}

/// Returns the SQL that precedes each migration in its transaction. It creates `schema` and its
/// history table if they are missing, and locks out other migrations. It rejects objects whose
/// owner is neither the current role nor `trusted`.
pub fn postgres_prepare(schema: &str, trusted: Option<&str>) -> String {
    let trusted = quote_literal(trusted.unwrap_or_default());
    in_schema(PREPARE, schema).replace("{trusted}", &trusted)
}

/// Returns each version with every checksum that a release has recorded for it in `schema`.
pub fn postgres_checksums(schema: &str) -> Vec<(i64, Vec<u8>)> {
    let current = POSTGRES.iter().map(|&(version, _, text)| (version, text));
    let all = current.chain(FORMER.iter().copied());
    all.map(|(version, text)| (version, checksum(&in_schema(text, schema))))
        .collect()
}

/// Returns the SQL that applies `migration` of `schema` while writers are running. Run it in one
/// transaction after [`postgres_prepare`], with a short `lock_timeout`, and retry on SQLSTATE 55P03.
pub fn postgres_step(migration: &PostgresMigration, schema: &str) -> String {
    entry(LOCKS, migration.version, schema) + &with_early_fixes(migration, schema)
}

pub(crate) fn with_early_fixes(migration: &PostgresMigration, schema: &str) -> String {
    migration.sql.clone() + &entry(EARLY_FIXES, migration.version, schema)
}

fn entry(list: &[(i64, &str)], version: i64, schema: &str) -> String {
    let found = list.iter().find(|entry| entry.0 == version);
    found.map_or_else(String::new, |(_, sql)| in_schema(&ascii(sql), schema))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_count_up_from_one_without_a_hole() {
        let versions: Vec<i64> = POSTGRES.iter().map(|m| m.0).collect();
        let expected: Vec<i64> = (1..=POSTGRES_VERSION).collect();
        assert_eq!(versions, expected);
    }

    #[test]
    fn script_is_valid_in_every_encoding() {
        assert!(crate::postgres_repeatable_script("outbox", None).is_ascii());
    }

    #[test]
    fn new_migrations_restate_whole_functions() {
        for (version, _, text) in POSTGRES.iter().filter(|m| m.0 > 21) {
            // These only recognize a capture's function, and return no part of its source.
            let text = text.replace("starts_with(p.prosrc", "");
            let text = text.replace("strpos(p.prosrc", "");
            for source in [
                "pg_get_functiondef",
                "pg_get_ruledef",
                "pg_get_viewdef",
                "prosrc",
            ] {
                assert!(
                    !text.to_lowercase().contains(source),
                    "migration {version} reads {source}. Hint: copy the whole definition from migrations/schema"
                );
            }
        }
    }

    /// A relay that logs in as a superuser rejects a schema with a trigger that it does not know.
    #[test]
    fn additive_migrations_create_no_trigger() {
        for (version, _, text) in POSTGRES.iter().filter(|m| is_additive(m.0)) {
            let text = text.to_lowercase().replace("or replace ", "");
            // Functions create these, and only once an operator has run `outbox protect`.
            let text = text.replace("format('create trigger keep_unsent_", "");
            assert!(!text.contains("create trigger"), "migration {version}");
        }
    }
}
