//! The statements that install or remove a capture trigger.

use outbox_migrations::{quote_identifier, quote_literal};

use super::backfill::{self, Backfill};
use super::mapping::Mapping;
use super::table::Table;
use super::{Change, Options};

pub(super) const TRIGGER: &str = "outbox_capture";

/// Starts the line of the function's body that holds [`FORMAT`].
pub(super) const MARKER: &str = "-- outbox capture, format ";

/// The version of the installed objects. A binary changes only the formats that it knows.
const FORMAT: u32 = 1;

/// The trigger's comment once a backfill has committed.
pub(super) const BACKFILLED: &str = "outbox capture: backfilled";

pub(super) fn marker_line() -> String {
    format!("{MARKER}{FORMAT}")
}

/// The statements of one transaction, in order.
pub(super) struct Script {
    pub(super) change: Change,
    /// Runs while writers run.
    pub(super) prepare: String,
    /// Runs while writers run, and may run any number of times.
    pub(super) catch_up: Option<String>,
    /// May block writers.
    pub(super) finish: String,
}

impl Script {
    pub(super) fn install(
        table: &Table,
        options: &Options,
        mapping: &Mapping,
        backfill: Option<&Backfill>,
    ) -> Self {
        let (name, function) = (&table.name, &table.function);
        let body = body(options, mapping);
        let is_current = table.installed.as_ref().is_some_and(|old| old.body == body);
        let is_enabled = table.installed.as_ref().is_some_and(|old| old.is_enabled);
        let mut script = Self::empty(match table.installed {
            None => Change::Installed,
            Some(_) if is_current && is_enabled => Change::Unchanged,
            Some(_) => Change::Updated,
        });
        if !is_current {
            script.prepare += &create_function(table, &body);
        }
        if !is_enabled {
            script.lock(table, "share row exclusive");
            script.finish += &format!(
                "create or replace trigger {TRIGGER} after insert on {name}\n    \
                 for each row execute function {function}();\n"
            );
        }
        if let Some(backfill) = backfill {
            script.prepare += backfill::SETTINGS;
            script.prepare += backfill::CREATE_LIST;
            script.catch_up =
                (backfill.is_repeatable && !is_enabled).then(|| backfill.pass.clone());
            script.finish += &backfill.pass;
            let comment = quote_literal(BACKFILLED);
            script.finish += &format!("comment on trigger {TRIGGER} on {name} is {comment};\n");
        }
        script
    }

    pub(super) fn remove(table: &Table) -> Self {
        if table.installed.is_none() {
            return Self::empty(Change::Unchanged);
        }
        let mut script = Self::empty(Change::Removed);
        script.lock(table, "access exclusive");
        script.finish += &format!(
            "drop trigger {TRIGGER} on {};\ndrop function {}();\n",
            table.name, table.function
        );
        script
    }

    fn empty(change: Change) -> Self {
        Self {
            change,
            prepare: String::new(),
            catch_up: None,
            finish: String::new(),
        }
    }

    /// The first lock blocks no writer. It may wait long enough to cancel an autovacuum, which the
    /// short attempts at the second lock never would.
    fn lock(&mut self, table: &Table, mode: &str) {
        self.prepare += &format!(
            "lock table {} in share update exclusive mode;\n",
            table.name
        );
        self.finish += &format!("lock table {} in {mode} mode;\n", table.name);
    }

    /// Returns the script for psql. It makes one attempt at the table lock, with `lock_timeout`.
    pub(super) fn text(&self, lock_timeout: &str) -> String {
        if self.prepare.is_empty() {
            return String::new();
        }
        let Self {
            prepare, finish, ..
        } = self;
        let catch_up = self.catch_up.as_deref().unwrap_or_default();
        format!(
            "begin isolation level read committed;\nset local search_path = pg_catalog, pg_temp;\n\
             {prepare}{catch_up}{lock_timeout}{finish}commit;\n"
        )
    }
}

fn body(options: &Options, mapping: &Mapping) -> String {
    let skip = options.filter.as_ref().map(|filter| {
        format!(
            "    if not exists (select from (select new.*) as inserted where {}) then\n        \
             return null;\n    end if;\n",
            condition(filter)
        )
    });
    format!(
        "\n{}\n#variable_conflict use_column\nbegin\n{}    {}\n    return null;\nend\n",
        marker_line(),
        skip.unwrap_or_default(),
        mapping.statement()
    )
}

fn create_function(table: &Table, body: &str) -> String {
    let function = &table.function;
    let is_new = table.installed.is_none();
    let mut sql = format!(
        "{} function {function}() returns trigger\nlanguage plpgsql security definer\n\
         set search_path = pg_catalog, pg_temp\nas {};\n",
        if is_new {
            "create"
        } else {
            "create or replace"
        },
        dollar_quoted(body)
    );
    if is_new {
        let mut roles = vec!["public".to_owned()];
        roles.extend(
            table
                .default_grantees
                .iter()
                .map(|role| quote_identifier(role)),
        );
        sql += &format!(
            "revoke all on function {function}() from {};\n",
            roles.join(", ")
        );
    }
    if is_new && table.is_partitioned {
        // PostgreSQL copies the trigger to each new partition with the owner's privileges.
        let owner = quote_identifier(&table.owner);
        sql += &format!("grant execute on function {function}() to {owner};\n");
    }
    sql
}

/// Returns a user's SQL condition in parentheses that a trailing comment cannot hide.
pub(super) fn condition(sql: &str) -> String {
    match sql.contains("--") {
        true => format!("({sql}\n)"),
        false => format!("({sql})"),
    }
}

/// Quotes `body`, which ends with a line break, with a tag that it does not contain.
pub(super) fn dollar_quoted(body: &str) -> String {
    let mut tag = "$capture$".to_owned();
    while body.contains(&tag) {
        tag.insert(1, '_');
    }
    format!("{tag}{body}{tag}")
}
