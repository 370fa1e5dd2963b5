//! Checks the roles, and the privileges with which functions run.
//!
//! The commands between backticks in a hint can be run unchanged: SQL by a superuser, and
//! `outbox migrate` by the schema's owner. That command grants every role what it lacks, but
//! creates roles only if its login may.

use outbox_core::{Finding, Severity, StoreError};
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row};

use super::{bad, ok};
use crate::error::OrStoreError;
use crate::schema::admin_db::AdminDb;
use crate::sql::DOCTOR_ROLES;

/// The settings of the relay's role: fail instead of hiding rows, and use custom plans.
const RELAY_SETTINGS: [&str; 2] = ["row_security = off", "plan_cache_mode = force_custom_plan"];

/// The result of `doctor_roles.sql`.
struct Privileges {
    /// Roles that do not exist.
    missing: Vec<String>,
    /// Functions that run as a role other than the tables' owner.
    foreign_definers: Vec<String>,
    /// The tables' owner, quoted if necessary.
    table_owner: String,
    /// Functions that `PUBLIC` may execute.
    open: Vec<String>,
    /// Tables with row-level security.
    row_secured: Vec<String>,
    /// The relay's role has its settings.
    settings: bool,
    /// The schema's owner, quoted if necessary.
    owner: String,
}

impl Privileges {
    fn from_row(row: &PgRow) -> sqlx::Result<Self> {
        Ok(Self {
            missing: row.try_get("missing")?,
            foreign_definers: row.try_get("taken")?,
            table_owner: row.try_get("keeper")?,
            open: row.try_get("open")?,
            row_secured: row.try_get("hiding")?,
            settings: row.try_get("settings")?,
            owner: row.try_get("schema_owner")?,
        })
    }

    /// Returns the hint to run `outbox migrate` as the schema's owner, after any SQL that must
    /// precede it.
    fn hint(&self) -> String {
        let create = self.missing.iter();
        let mut sql: Vec<String> = create
            .map(|role| format!("create role {role} nologin"))
            .collect();
        if !self.settings {
            sql.extend(RELAY_SETTINGS.map(|set| format!("alter role outbox_relay set {set}")));
        }
        let migrate = format!("run `outbox migrate` as {}", self.owner);
        match sql.as_slice() {
            [] => migrate,
            sql => format!("as a superuser, run `{}`, then {migrate}", sql.join("; ")),
        }
    }
}

pub(super) async fn check(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
) -> Result<Vec<Finding>, StoreError> {
    let context = "examine the roles";
    let row = db.query(DOCTOR_ROLES).fetch_one(tx).await;
    let found = Privileges::from_row(&row.or_store(context)?).or_store(context)?;
    Ok(vec![
        roles(&found),
        row_security(&found),
        relay_settings(&found),
        function_privileges(&found),
    ])
}

fn roles(found: &Privileges) -> Finding {
    match found.missing.as_slice() {
        [] => ok("roles", "all outbox roles exist"),
        missing => bad(
            Severity::Warning,
            "roles",
            format!(
                "missing roles: {}. Without them, clients need the privileges of the owner of \
                 the outbox's tables",
                missing.join(", ")
            ),
            found.hint(),
        ),
    }
}

fn row_security(found: &Privileges) -> Finding {
    let tables = found.row_secured.as_slice();
    match tables {
        [] => ok("row_security", "no table has row-level security"),
        tables => bad(
            Severity::Error,
            "row_security",
            format!(
                "row-level security is enabled for {}. Messages hidden from a relay would be \
                 lost, so relays will not run",
                tables.join(", ")
            ),
            statements(tables, |table| {
                format!("alter table {table} disable row level security")
            }),
        ),
    }
}

fn relay_settings(found: &Privileges) -> Finding {
    match found.settings {
        // The check `roles` has the warning, and its hint includes these settings.
        _ if found.missing.iter().any(|role| role == "outbox_relay") => ok(
            "relay_settings",
            "there is no role outbox_relay whose settings could be wrong",
        ),
        true => ok(
            "relay_settings",
            "role outbox_relay has row_security = off and plan_cache_mode = force_custom_plan",
        ),
        false => bad(
            Severity::Warning,
            "relay_settings",
            format!(
                "the role outbox_relay lacks {}",
                RELAY_SETTINGS.join(" or ")
            ),
            found.hint(),
        ),
    }
}

fn function_privileges(found: &Privileges) -> Finding {
    let check = "function_rights";
    let table_owner = &found.table_owner;
    match (found.open.as_slice(), found.foreign_definers.as_slice()) {
        ([], []) => ok(
            check,
            format!(
                "the functions run with the privileges of {table_owner}, the owner of the tables"
            ),
        ),
        ([], foreign_definers) => bad(
            Severity::Warning,
            check,
            format!(
                "{} run with the privileges of a role other than {table_owner}, the owner of the \
                 tables. That owner's triggers on the tables would gain those privileges",
                foreign_definers.join(", ")
            ),
            statements(foreign_definers, |function| {
                format!("alter function {function} owner to {table_owner}")
            }),
        ),
        (open, _) => bad(
            Severity::Error,
            check,
            format!("PUBLIC can execute {}", open.join(", ")),
            statements(open, |function| {
                format!("revoke execute on function {function} from public")
            }),
        ),
    }
}

/// One statement for each name.
fn statements(names: &[String], statement: impl Fn(&String) -> String) -> String {
    let all: Vec<String> = names.iter().map(statement).collect();
    format!("as a superuser, run `{}`", all.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hint_needs_a_superuser_only_for_what_the_owner_cannot_do() {
        let mut found = Privileges {
            missing: Vec::new(),
            foreign_definers: Vec::new(),
            table_owner: "shop".to_owned(),
            open: Vec::new(),
            row_secured: Vec::new(),
            settings: true,
            owner: "shop".to_owned(),
        };
        assert_eq!(found.hint(), "run `outbox migrate` as shop");
        found.missing = vec!["outbox_reader".to_owned()];
        assert_eq!(
            found.hint(),
            "as a superuser, run `create role outbox_reader nologin`, then run `outbox migrate` \
             as shop"
        );
    }
}
