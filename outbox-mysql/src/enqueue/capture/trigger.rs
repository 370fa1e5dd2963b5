//! The capture trigger's body, and the arguments of `outbox_capture_row` that it computes.

use outbox_core::capture::{Dialect, Kind, Mapping};
use uuid::Uuid;

use super::dialect::{MySql, as_characters, characters, is_json, quoted};
use super::table::Table;

/// A declaration, because clients and dumps strip comments.
const MARKER: &str = "declare outbox_capture_format int default ";

/// The version of the installed trigger. A binary changes only the formats that it knows.
pub(super) const FORMAT: u32 = 1;

/// Returns the format of a trigger's body, if `outbox capture` wrote it.
pub(super) fn format_of(body: &str) -> Option<u32> {
    body.split_once(MARKER)?.1.split_once(';')?.0.parse().ok()
}

/// Returns the start of a trigger's call. A table in the outbox's database does not name it, so
/// that a copy of both under another name enqueues in the copy.
pub(super) fn call(table_database: &str, outbox_database: &str) -> String {
    match table_database == outbox_database {
        true => "call outbox_capture_row(".to_owned(),
        false => format!("call {}.outbox_capture_row(", quoted(outbox_database)),
    }
}

/// Returns a user's SQL condition in parentheses that a trailing comment cannot hide.
pub(super) fn condition(sql: &str) -> String {
    format!("({sql}\n)")
}

/// Returns the name and the expression of each argument of `outbox_capture_row`, in order.
pub(super) fn arguments(table: &Table, mapping: &Mapping) -> [(&'static str, Option<String>); 11] {
    let key = table.primary_key.iter().map(|column| {
        // In capitals, because the check `capture` takes each `new.` for a mapped column.
        let mut column = column.clone();
        column.sql = format!("NEW.{}", quoted(&column.name));
        match column.kind {
            Kind::Bytes | Kind::Unmappable => format!("hex({})", column.sql),
            _ => MySql.text(&column),
        }
    });
    let (key, name) = (key.collect::<Vec<_>>().join(", "), table.name.qualified());
    let source = match key.is_empty() {
        true => MySql.literal(&name),
        false => {
            let start = MySql.literal(&format!("{name} row ("));
            format!("concat({start}, concat_ws(',', {key}), ')')")
        }
    };
    let (mut problems, mut payload) = (String::new(), mapping.payload.clone());
    for column in &mapping.documents {
        let is_valid = is_json(&column.sql);
        let problem = MySql.literal(&format!("column {:?} is not valid JSON", column.name));
        problems += &format!(" when not {is_valid} then {problem}");
        if payload.contains(&column.sql) {
            let text = MySql.text(column);
            payload = format!("coalesce({payload}, if({is_valid}, null, {text}))");
        }
    }
    let header = |(name, value): (&String, &String)| {
        format!("{}, {}", characters(name), as_characters(value))
    };
    let headers: Vec<_> = mapping.headers.iter().map(header).collect();
    let headers = (!headers.is_empty()).then(|| format!("json_object({})", headers.join(", ")));
    [
        ("source", Some(source)),
        (
            "problem",
            (!problems.is_empty()).then(|| format!("case{problems} end")),
        ),
        ("spare_topic", Some(MySql.literal(&mapping.spare_topic))),
        ("topic", Some(mapping.topic.clone())),
        ("payload", Some(payload)),
        ("content_type", Some(mapping.content_type.clone())),
        ("key", mapping.key.clone()),
        ("headers_from", mapping.headers_from.clone()),
        ("headers", headers),
        ("deliver_after", mapping.deliver_after.clone()),
        ("id", mapping.id.clone()),
    ]
}

/// Returns a select list that gives the columns of `new` in `filter` their bare names. The others
/// are left out, so that they can be dropped.
pub(super) fn filter_columns(table: &Table, filter: &str) -> String {
    let filter = filter.to_lowercase();
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let is_named = |name: &str| {
        filter
            .match_indices(&name.to_lowercase())
            .any(|(at, found)| {
                !filter[..at].ends_with(is_word) && !filter[at + found.len()..].starts_with(is_word)
            })
    };
    let named = table.columns.iter().filter(|column| is_named(&column.name));
    let named = named.map(|column| format!(", {} as {}", column.sql, quoted(&column.name)));
    format!("1{}", named.collect::<String>())
}

/// A trigger's body.
pub(super) struct Body {
    pub(super) sql: String,
    /// A hash that `sql` contains. The catalog does not show a body exactly as it was written.
    pub(super) hash: String,
}

impl Body {
    /// Each part of the message has its own handler, so that one failure loses no other part.
    pub(super) fn new(
        table: &Table,
        filter: Option<&str>,
        mapping: &Mapping,
        outbox: &str,
    ) -> Self {
        // Only the text of "unknown column" is sure to quote no value.
        let note = |part: &str| {
            format!(
                "begin\n            get diagnostics condition 1 outbox_errno = mysql_errno, \
                 outbox_error = message_text;\n            \
                 set outbox_problem = coalesce(outbox_problem, concat('{part}: ', \
                 if(outbox_errno = 1054, outbox_error, concat('error ', outbox_errno))));\n        end"
            )
        };
        let guarded = |statement: &str, handler: &str| {
            format!(
                "    begin\n        declare exit handler for 1205, 1213 resignal;\n        \
                 declare exit handler for sqlexception {handler};\n        {statement};\n    end;\n"
            )
        };
        let mut steps = String::new();
        if let Some(filter) = filter {
            let (columns, filter) = (filter_columns(table, filter), condition(filter));
            let skip = format!(
                "if not exists (select 1 from (select {columns}) as inserted where {filter}) then \
                 leave outbox_copy; end if"
            );
            steps += &guarded(&skip, &note("where"));
        }
        let mut variables = Vec::new();
        for (name, value) in arguments(table, mapping) {
            variables.push(format!("outbox_{name}"));
            let Some(value) = value else { continue };
            let (statement, handler) = match name {
                "source" => (
                    format!("set outbox_source = {value}"),
                    format!(
                        "set outbox_source = {}",
                        MySql.literal(&table.name.qualified())
                    ),
                ),
                "problem" => (
                    format!("set outbox_problem = coalesce(outbox_problem, {value})"),
                    note("JSON"),
                ),
                _ => (format!("set outbox_{name} = {value}"), note(name)),
            };
            steps += &match value.to_lowercase().contains("new.") {
                true => guarded(&statement, &handler),
                false => format!("    {statement};\n"),
            };
        }
        let variables = variables.join(", ");
        steps += &format!("    {}{variables});\n", call(&table.name.database, outbox));
        let hash = Uuid::new_v5(&Uuid::nil(), steps.as_bytes()).to_string();
        let ids = mapping.id_note.as_ref();
        let ids =
            ids.map(|note| format!("declare outbox_capture_ids char(64) default '{note}';\n    "));
        let ids = ids.unwrap_or_default();
        let sql = format!(
            "outbox_copy: begin\n    {MARKER}{FORMAT};\n    \
             declare outbox_capture_hash char(36) default '{hash}';\n    \
             {ids}declare outbox_errno int;\n    declare outbox_error text character set utf8mb4;\n    \
             declare {variables} longblob;\n{steps}end"
        );
        Self { sql, hash }
    }
}
