//! The statements that install or remove a capture trigger.

use outbox_core::capture::Mapping;
use outbox_migrations::{quote_identifier, quote_literal};

use super::backfill::{self, Backfill};
use super::record::Record;
use super::row::copy_row;
use super::table::Table;
use super::{Change, Options};

pub(super) const TRIGGER: &str = "outbox_capture";

/// Starts the line of the function's body that holds [`FORMAT`].
const MARKER: &str = "-- outbox capture, format ";

/// The version of the installed objects. A binary changes only the formats that it knows.
pub(super) const FORMAT: u32 = 2;

/// The trigger's comment once a backfill has committed.
pub(super) const BACKFILLED: &str = "outbox capture: backfilled";

/// Blocks no writer, and may wait long enough to cancel an autovacuum, which the short attempts at
/// the table lock never would.
const OUTLAST_AUTOVACUUM: &str = "select set_config('lock_timeout', (setting::int + 200)::text, true) \
     from pg_settings where name = 'deadlock_timeout';\n";

/// Returns the format of a function's body, if `outbox capture` wrote it.
pub(super) fn format_of(body: &str) -> Option<u32> {
    body.lines()
        .find_map(|line| line.strip_prefix(MARKER)?.parse().ok())
}

/// The statements of one transaction, in order.
pub(super) struct Script {
    pub(super) change: Change,
    /// Runs while writers run.
    pub(super) prepare: String,
    /// Runs while writers run, and may run any number of times.
    pub(super) catch_up: Option<String>,
    /// Starts each attempt at `finish`, with a `lock_timeout` of its own.
    pub(super) approach: String,
    /// May block writers.
    pub(super) finish: String,
}

impl Script {
    pub(super) fn install(
        table: &Table,
        options: &Options,
        mapping: &Mapping,
        backfill: Option<&Backfill>,
        record: &Record,
    ) -> Self {
        let (name, function) = (&table.name, &table.function);
        let copy = copy_row(
            table,
            options.filter.as_deref(),
            mapping,
            &record.outbox,
            "",
        );
        let note = mapping.id_note.as_ref().map(|note| format!("-- {note}\n"));
        let note = note.unwrap_or_default();
        let body = format!(
            "\n{MARKER}{FORMAT}\n{note}#variable_conflict use_column\nbegin\n{copy}\nreturn null;\nend\n"
        );
        let trigger = table.installed.as_ref().map_or(TRIGGER, |old| &old.trigger);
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
                "create or replace trigger {trigger} after insert on {name}\n    \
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
            script.finish += &format!("comment on trigger {trigger} on {name} is {comment};\n");
        }
        if script.change != Change::Unchanged || !record.is_current {
            script.finish += &record.drop_leftovers();
            script.finish += &record.update();
        }
        script
    }

    /// `table` is `None` if it no longer exists.
    pub(super) fn remove(table: Option<&Table>, record: Option<&Record>) -> Self {
        let installed = table.and_then(|table| Some((table, table.installed.as_ref()?)));
        let record = record.filter(|record| record.is_listed);
        if installed.is_none() && record.is_none() {
            return Self::empty(Change::Unchanged);
        }
        let mut script = Self::empty(Change::Removed);
        let update = record.map(Record::update).unwrap_or_default();
        if let Some((table, old)) = installed {
            script.lock(table, "access exclusive");
            // The first update deletes the record under a former name.
            script.finish += &format!(
                "{update}drop trigger {} on {};\ndrop function {}();\n",
                old.trigger, table.name, table.function
            );
        }
        script.finish += &record.map(Record::drop_leftovers).unwrap_or_default();
        script.finish += &update;
        script
    }

    fn empty(change: Change) -> Self {
        Self {
            change,
            prepare: String::new(),
            catch_up: None,
            approach: String::new(),
            finish: String::new(),
        }
    }

    fn lock(&mut self, table: &Table, mode: &str) {
        self.approach += &format!(
            "{OUTLAST_AUTOVACUUM}lock table {} in share update exclusive mode;\n",
            table.name
        );
        self.finish += &format!("lock table {} in {mode} mode;\n", table.name);
    }

    /// Returns the script for psql. It makes one attempt at the table lock, with `lock_timeout`.
    pub(super) fn text(&self, lock_timeout: &str) -> String {
        if self.prepare.is_empty() && self.finish.is_empty() {
            return String::new();
        }
        let Self {
            prepare,
            approach,
            finish,
            ..
        } = self;
        let catch_up = self.catch_up.as_deref().unwrap_or_default();
        format!(
            "begin isolation level read committed;\nset local search_path = pg_catalog, pg_temp;\n\
             {prepare}{catch_up}{approach}{lock_timeout}{finish}commit;\n"
        )
    }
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
