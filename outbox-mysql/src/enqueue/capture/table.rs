//! Reads a table's definition and its capture triggers from the catalog.

use outbox_core::capture::{Column, Error, Kind, Origin, invalid, rejected};

use super::dialect::{as_text, characters, derives_ids, kind, of_row, quoted};
use super::link::Link;
use super::trigger::{FORMAT, format_of};

/// The longest identifier.
const NAME_CHARS_MAX: usize = 64;

/// MariaDB has no `server_uuid`, and many of its servers keep the default `server_id`. A comment
/// for one product cannot choose between the two, because dumps strip comments.
const MYSQL_SERVER: &str = "@@global.server_uuid";
const MARIADB_SERVER: &str = "@@global.server_id, @@global.hostname, @@global.port";

/// A table's database and its own name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Name {
    pub(super) database: String,
    pub(super) table: String,
}

impl Name {
    /// Returns what `text` can mean in `database`. CAP's table is named `cap.published`, so an
    /// unquoted dot need not end a database's name.
    pub(super) fn candidates(text: &str, database: &str) -> Vec<Self> {
        let unquoted = |part: &str| match part.strip_prefix('`').and_then(|p| p.strip_suffix('`')) {
            Some(inner) => inner.replace("``", "`"),
            None => part.to_owned(),
        };
        let is_outside_quotes = |at: &usize| text[..*at].matches('`').count().is_multiple_of(2);
        let dot = text
            .match_indices('.')
            .map(|(at, _)| at)
            .find(is_outside_quotes);
        let qualified = dot.map(|at| (unquoted(&text[..at]), unquoted(&text[at + 1..])));
        let all = [(database.to_owned(), unquoted(text))]
            .into_iter()
            .chain(qualified);
        all.map(|(database, table)| Self { database, table })
            .collect()
    }

    pub(super) fn sql(&self) -> String {
        format!("{}.{}", quoted(&self.database), quoted(&self.table))
    }

    /// Returns the qualified name, quoted where necessary.
    pub(super) fn qualified(&self) -> String {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let parts = [&self.database, &self.table].map(|part| match part.chars().all(is_plain) {
            true => part.clone(),
            false => quoted(part),
        });
        parts.join(".")
    }

    /// Returns the condition for its rows in `information_schema`.
    fn condition(&self, schema_column: &str) -> String {
        let (database, table) = (characters(&self.database), characters(&self.table));
        format!("{schema_column} = {database} and table_name = {table}")
    }
}

pub(super) struct Table {
    pub(super) name: Name,
    pub(super) columns: Vec<Column>,
    /// The primary key, or the unique index that InnoDB uses in its place.
    pub(super) primary_key: Vec<Column>,
    pub(super) bytes: u64,
    /// An expression that differs between servers.
    server: &'static str,
    /// More than one is left if a command was interrupted.
    pub(super) installed: Vec<Installed>,
    /// A trigger name that the database does not use yet.
    pub(super) unused_name: String,
    /// Why the table cannot be captured, if so.
    pub(super) obstacle: Option<Error>,
}

/// An existing capture trigger.
pub(super) struct Installed {
    pub(super) name: String,
    pub(super) definer: String,
    pub(super) body: String,
}

impl Table {
    /// `database` is an expression for the name of the table's database.
    pub(super) fn origin(&self, database: &str) -> Origin {
        let mut origin = Origin::default();
        origin.database.clone_from(&self.name.database);
        origin.table.clone_from(&self.name.table);
        origin.database_sql = as_text(database);
        let server = as_text(&format!("concat_ws('/', {})", self.server));
        origin.identity_sql = format!("concat({server}, _binary'/', {})", origin.database_sql);
        let mut bodies = self.installed.iter().map(|old| &old.body);
        origin.installed = bodies.find(|body| derives_ids(body)).cloned();
        origin
    }

    /// Finds the table `text`, waits for other capture commands on it, and reads its definition.
    pub(super) async fn read(
        link: &mut Link,
        text: &str,
        database: &str,
    ) -> Result<Option<Self>, Error> {
        for name in Name::candidates(text, database) {
            let query = format!(
                "select table_schema, table_name, engine, coalesce(data_length, 0) \
                   from information_schema.tables where {}",
                name.condition("table_schema")
            );
            if let Some((database, table, engine, bytes)) = link.all(&query).await?.pop() {
                let name = Name { database, table };
                return Self::describe(link, name, engine, bytes).await.map(Some);
            }
        }
        Ok(None)
    }

    async fn describe(
        link: &mut Link,
        name: Name,
        engine: Option<String>,
        bytes: u64,
    ) -> Result<Self, Error> {
        let shown = name.qualified();
        let turn = format!(
            "select get_lock(sha2({}, 256), 3600)",
            characters(&format!("outbox capture {shown}"))
        );
        if link.one::<Option<bool>>(&turn).await? != Some(true) {
            let problem = format!("another `outbox capture` has been changing {shown} for an hour");
            return Err(rejected(problem, "try again after it has ended"));
        }
        let (columns, primary_key) = columns(link, &name).await?;
        let triggers = format!(
            "select trigger_name, event_object_table, coalesce(definer, ''), \
                    coalesce(action_statement, '') \
               from information_schema.triggers where event_object_schema = {}",
            characters(&name.database)
        );
        let triggers: Vec<(String, String, String, String)> = link.all(&triggers).await?;
        let taken: Vec<_> = triggers.iter().map(|t| t.0.to_lowercase()).collect();
        let mut installed = Vec::new();
        for (trigger, _, definer, body) in triggers.into_iter().filter(|t| t.1 == name.table) {
            match format_of(&body) {
                None => {}
                Some(..=FORMAT) => installed.push(Installed {
                    name: trigger,
                    definer,
                    body,
                }),
                Some(format) => {
                    return Err(rejected(
                        format!(
                            "the capture trigger of {shown} has format {format}, which this \
                             binary does not know"
                        ),
                        "use the release that installed it, or a later one",
                    ));
                }
            }
        }
        let is_mariadb = link.one::<bool>("select 0 /*M! + 1 */").await?;
        Ok(Self {
            server: if is_mariadb {
                MARIADB_SERVER
            } else {
                MYSQL_SERVER
            },
            unused_name: unused_name(&name.table, &taken),
            obstacle: obstacle(&shown, engine.as_deref()),
            name,
            columns,
            primary_key,
            bytes,
            installed,
        })
    }
}

/// Returns all columns, and those of the primary key.
async fn columns(link: &mut Link, name: &Name) -> Result<(Vec<Column>, Vec<Column>), Error> {
    // MariaDB's JSON is text with a check. MySQL takes the statement for a comment.
    let checks = format!(
        "select '' /*M! union all select check_clause from information_schema.check_constraints \
          where {} */",
        name.condition("constraint_schema").replace('*', "_")
    );
    let checks: Vec<String> = link.all(&checks).await?;
    let query = format!(
        "select column_name, data_type, column_type, is_nullable = 'NO', column_key = 'PRI' \
           from information_schema.columns where {} order by ordinal_position",
        name.condition("table_schema")
    );
    let (mut columns, mut key) = (Vec::new(), Vec::new());
    let rows: Vec<(String, String, String, bool, bool)> = link.all(&query).await?;
    for (name, data_type, type_name, is_required, is_key) in rows {
        let is_json = checks.contains(&format!("json_valid({})", quoted(&name)));
        let kind = if is_json {
            Kind::Json
        } else {
            kind(&data_type)
        };
        let mut column = Column::new(name.clone(), of_row(&name), kind, type_name);
        (column.base_type, column.is_required) = (data_type, is_required);
        key.extend(is_key.then(|| column.clone()));
        columns.push(column);
    }
    Ok((columns, key))
}

fn obstacle(name: &str, engine: Option<&str>) -> Option<Error> {
    match engine {
        Some("InnoDB") => None,
        Some(engine) => Some(invalid(
            format!("{name} uses {engine}, so a row and its message cannot commit together"),
            format!("run `alter table {name} engine = InnoDB`"),
        )),
        None => Some(invalid(
            format!("{name} is not a table"),
            "name the table that the service's rows are stored in",
        )),
    }
}

/// Trigger names are unique in a database, and a renamed table keeps its triggers.
fn unused_name(table: &str, taken: &[String]) -> String {
    let first = format!("outbox_capture_{table}");
    let first: String = first.chars().take(NAME_CHARS_MAX - 6).collect();
    let mut name = first.clone();
    let mut number = 1;
    while taken.contains(&name.to_lowercase()) {
        number += 1;
        name = format!("{first}_{number}");
    }
    name
}
