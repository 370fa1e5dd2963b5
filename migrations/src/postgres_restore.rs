//! Completes a PostgreSQL schema that was loaded from a schema-only dump.

use crate::in_schema;
use crate::postgres::history;

const ROWS: &str = include_str!("../postgres/restore.sql");

/// Grants on objects that an older version lacks are dropped when they are run.
const PRIVILEGES: &str = include_str!("../schema/postgres/18_privileges.sql");

/// Returns the SQL that restores the migration history, the initial rows and the privileges of a
/// schema whose tables are empty. `version` is the version of the dumped schema, 21 or later. Run
/// the SQL in one transaction after [`postgres_prepare`](crate::postgres_prepare).
pub fn postgres_restore(schema: &str, version: i64) -> String {
    let mut sql = ROWS.to_owned();
    if version >= 22 {
        sql += "delete from {schema}._additive_migrations;\n";
    }
    sql += &history(schema, version);
    in_schema(&(sql + PRIVILEGES), schema)
}
