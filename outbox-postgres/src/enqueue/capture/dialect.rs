//! PostgreSQL's expressions for the parts of a message.

use outbox_core::capture::{Column, Dialect, Kind};
use outbox_migrations::{quote_identifier, quote_literal};

const UUID_PATTERN: &str = "^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$";

pub(super) struct Postgres;

/// Classifies a base type by its name and its `pg_type.typcategory`.
pub(super) fn kind(name: &str, category: &str) -> Kind {
    match (name, category) {
        (_, "E") | ("numeric" | "bool", _) => Kind::Scalar,
        (_, "S") => Kind::Text,
        ("json" | "jsonb", _) => Kind::Json,
        ("bytea", _) => Kind::Bytes,
        ("uuid", _) => Kind::Uuid,
        ("int2" | "int4" | "int8", _) => Kind::Integer,
        ("date" | "timestamp", _) => Kind::LocalTime,
        ("timestamptz", _) => Kind::Instant,
        _ => Kind::Unmappable,
    }
}

/// Returns the expression for a column of the row `new`.
pub(super) fn of_row(name: &str) -> String {
    format!("new.{}", quote_identifier(name))
}

/// Returns whether a trigger's source contains the expression of [`Dialect::uuid`].
pub(super) fn derives_ids(source: &str) -> bool {
    source.contains("left(encode(sha256(")
}

fn array(steps: impl Iterator<Item = String>) -> String {
    let steps: Vec<_> = steps.map(|step| quote_literal(&step)).collect();
    format!("array[{}]", steps.join(", "))
}

impl Dialect for Postgres {
    fn identifier(&self, name: &str) -> String {
        quote_identifier(name)
    }

    fn literal(&self, text: &str) -> String {
        quote_literal(text)
    }

    fn concat(&self, texts: &[String]) -> String {
        format!("({})", texts.join(" || "))
    }

    fn text(&self, column: &Column) -> String {
        let sql = &column.sql;
        match column.kind {
            Kind::LocalTime => format!("(to_json({sql}) #>> '{{}}')"),
            Kind::Instant => format!("((to_json({sql} at time zone 'UTC') #>> '{{}}') || 'Z')"),
            _ => format!("{sql}::text"),
        }
    }

    /// The JSON operators reject a document with `\u0000` or half a surrogate pair anywhere, so
    /// such escapes are masked. The mask starts with a backslash too, in case that one is escaped.
    fn json_at(&self, column: &Column, path: &[String]) -> String {
        let sql = &column.sql;
        if column.base_type == "jsonb" {
            return format!("({sql} #> {})::text", array(path.iter().cloned()));
        }
        let path = array(path.iter().map(|step| step.replace('~', "~0")));
        let masked = format!(
            r"regexp_replace(replace({sql}::text collate {C}, '~', '~0'), E'\\\\u(0000|[dD][89a-fA-F])', E'\\\\/~1\\1', 'g')",
            C = quote_identifier("C")
        );
        format!(r"replace(replace(({masked}::json #> {path})::text, E'\\/~1', E'\\u'), '~0', '~')")
    }

    fn text_at(&self, column: &Column, path: &[String]) -> String {
        format!("({}::json #>> '{{}}')", self.json_at(column, path))
    }

    fn utf8(&self, text: &str) -> String {
        format!("convert_to({text}, 'UTF8')")
    }

    fn base64(&self, bytes: &str) -> String {
        format!("replace(encode({bytes}, 'base64'), chr(10), '')")
    }

    fn topic(&self, text: &str) -> String {
        format!("regexp_replace({text} collate \"C\", '[^A-Za-z0-9._-]', '_', 'g')")
    }

    fn native_uuid(&self, column: &Column) -> Option<String> {
        (column.kind == Kind::Uuid).then(|| column.sql.clone())
    }

    /// PostgreSQL has no SHA-1 for version 5 without an extension.
    fn uuid(&self, value: &str, name: &str) -> String {
        let hash = format!("left(encode(sha256({}), 'hex'), 32)", self.utf8(name));
        let derived = format!("overlay(overlay({hash} placing '8' from 13) placing '8' from 17)");
        format!(
            "(case when {value} collate \"C\" ~ '{UUID_PATTERN}' then {value} else {derived} end)::uuid"
        )
    }

    fn connect_type(&self, column: &Column) -> Option<&'static str> {
        Some(match column.base_type.as_str() {
            "text" | "varchar" | "bpchar" | "citext" => "string",
            "uuid" => "uuid",
            "int2" => "int16",
            "int4" => "int32",
            "int8" => "int64",
            _ => return None,
        })
    }

    /// Debezium keeps the padding of `char(n)`, which a cast to text removes.
    fn debezium_text(&self, column: &Column) -> String {
        match column.base_type.as_str() {
            "bpchar" => format!("concat({})", column.sql),
            _ => self.text(column),
        }
    }

    fn after(&self, span: &str) -> String {
        format!(
            r"clock_timestamp() + regexp_replace({span}, '^(-?[0-9]+)[.]', E'\\1 days ')::interval"
        )
    }

    fn instant(&self, column: &Column, zone: &str) -> String {
        // As text, an offset would count westward.
        let cast = if zone.starts_with(['+', '-']) {
            "interval "
        } else {
            ""
        };
        match column.kind {
            Kind::Instant => column.sql.clone(),
            _ => format!("{} at time zone {cast}{}", column.sql, quote_literal(zone)),
        }
    }
}
