//! MySQL's and MariaDB's expressions for the parts of a message.
//!
//! Text is a binary string of UTF-8, so that no collation applies. An expression gives NULL for a
//! document that is not JSON, where MySQL would fail and MariaDB would only warn.

use outbox_core::capture::{Column, Dialect, Kind};

use crate::sql::AsLiteral;

const UUID_PATTERN: &str = "^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}";
const SPAN_PATTERN: &str = "^([0-9]{1,6}[.])?[0-9]{2}:[0-9]{2}:[0-9]{2}([.][0-9]+)?$";

pub(super) struct MySql;

/// Classifies a `data_type` of `information_schema.columns`.
pub(super) fn kind(data_type: &str) -> Kind {
    match data_type {
        "json" => Kind::Json,
        "uuid" => Kind::Uuid,
        "enum" | "decimal" => Kind::Scalar,
        "date" | "datetime" => Kind::LocalTime,
        "timestamp" => Kind::Instant,
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" => Kind::Integer,
        name if name.ends_with("char") || name.ends_with("text") => Kind::Text,
        name if name.ends_with("binary") || name.ends_with("blob") => Kind::Bytes,
        _ => Kind::Unmappable,
    }
}

pub(super) fn quoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Returns the expression for a column of the row `new`.
pub(super) fn of_row(name: &str) -> String {
    format!("new.{}", quoted(name))
}

/// Returns a literal in the character set `charset` that means the same under any `sql_mode`.
fn literal_in(charset: &str, text: &str) -> String {
    let is_plain = |b: u8| (b' '..=b'~').contains(&b) && !b"'\\".contains(&b);
    match text.bytes().all(is_plain) {
        true => format!("_{charset}'{text}'"),
        false => AsLiteral(text).to_string().replacen("binary", charset, 1),
    }
}

/// Returns a character string that takes the collation of whatever it is compared with.
pub(super) fn characters(text: &str) -> String {
    literal_in("utf8mb4", text)
}

pub(super) fn as_characters(sql: &str) -> String {
    format!("convert({sql} using utf8mb4)")
}

pub(super) fn as_text(sql: &str) -> String {
    format!("cast({} as binary)", as_characters(sql))
}

/// Returns whether a trigger's source contains the expression of [`Dialect::uuid`].
pub(super) fn derives_ids(source: &str) -> bool {
    source.contains("insert(insert(left(sha2(")
}

pub(super) fn is_json(sql: &str) -> String {
    format!("json_valid({})", as_characters(sql))
}

/// Returns a `TIMESTAMP` as a `DATETIME` in UTC, whatever the session's time zone is.
fn in_utc(sql: &str) -> String {
    format!(
        "timestampadd(microsecond, unix_timestamp({sql}) * 1000000, \
         cast('1970-01-01' as datetime(6)))"
    )
}

fn iso_8601(time: &str) -> String {
    let full = format!("date_format({time}, '%Y-%m-%dT%H:%i:%s.%f')");
    format!("trim(trailing '.' from trim(trailing '0' from {full}))")
}

impl Dialect for MySql {
    fn identifier(&self, name: &str) -> String {
        quoted(name)
    }

    fn literal(&self, text: &str) -> String {
        literal_in("binary", text)
    }

    fn concat(&self, texts: &[String]) -> String {
        format!("concat({})", texts.join(", "))
    }

    fn text(&self, column: &Column) -> String {
        let sql = &column.sql;
        as_text(&match column.kind {
            Kind::LocalTime if column.base_type == "datetime" => iso_8601(sql),
            Kind::Instant => format!("concat({}, 'Z')", iso_8601(&in_utc(sql))),
            _ => sql.clone(),
        })
    }

    /// A number in a path is a field's name or an array's index.
    fn json_at(&self, column: &Column, path: &[String]) -> String {
        let (is_valid, document) = (is_json(&column.sql), as_characters(&column.sql));
        let extract = |has_indexes: bool| {
            let step = |step: &String| match step.parse::<u32>() {
                Ok(index) if has_indexes => format!("[{index}]"),
                _ => format!(".{}", serde_json::json!(step)),
            };
            let path = format!("${}", path.iter().map(step).collect::<String>());
            as_text(&format!("json_extract({document}, {})", characters(&path)))
        };
        let found = match (extract(false), extract(true)) {
            (by_name, by_index) if by_name == by_index => by_name,
            (by_name, by_index) => format!("coalesce({by_name}, {by_index})"),
        };
        format!("if({is_valid}, {found}, null)")
    }

    fn text_at(&self, column: &Column, path: &[String]) -> String {
        let json = format!("nullif({}, 'null')", self.json_at(column, path));
        as_text(&format!("json_unquote({})", as_characters(&json)))
    }

    fn utf8(&self, text: &str) -> String {
        text.to_owned()
    }

    fn base64(&self, bytes: &str) -> String {
        format!("replace(cast(to_base64({bytes}) as binary), char(10), '')")
    }

    fn topic(&self, text: &str) -> String {
        as_text(&format!(
            "regexp_replace({} collate utf8mb4_bin, '[^A-Za-z0-9._-]', '_')",
            as_characters(text)
        ))
    }

    fn native_uuid(&self, column: &Column) -> Option<String> {
        match column.kind {
            Kind::Uuid => Some(format!("unhex(replace({}, '-', ''))", self.text(column))),
            _ => (column.type_name == "binary(16)").then(|| column.sql.clone()),
        }
    }

    fn uuid(&self, value: &str, name: &str) -> String {
        let derived =
            format!("insert(insert(left(sha2({name}, 256), 32), 13, 1, '8'), 17, 1, '8')");
        format!(
            "if(length({value}) = 36 and convert({value} using latin1) regexp '{UUID_PATTERN}', \
             unhex(replace({value}, '-', '')), unhex({derived}))"
        )
    }

    fn connect_type(&self, column: &Column) -> Option<&'static str> {
        let is_unsigned = column.type_name.contains("unsigned");
        Some(match (column.base_type.as_str(), is_unsigned) {
            _ if column.kind == Kind::Text => "string",
            ("tinyint", _) | ("smallint", false) => "int16",
            ("smallint" | "mediumint", _) | ("int", false) => "int32",
            ("int" | "bigint", _) => "int64",
            _ => return None,
        })
    }

    /// The JSON functions reorder fields and round numbers. CAP's headers are a flat object, so
    /// their end is the first match.
    fn cap_value(&self, content: &Column) -> Option<String> {
        let (text, between) = (self.text(content), r#"},"Value":"#);
        let start = format!("instr({text}, '{between}') + {}", between.len());
        let value = format!("substring({text}, {start}, length({text}) - ({start}))");
        Some(format!(
            "if(left({text}, 12) = '{{\"Headers\":{{' and instr({text}, '{between}') and {}, \
             {value}, null)",
            is_json(&value)
        ))
    }

    fn after(&self, span: &str) -> String {
        let span = format!("convert({span} using latin1)");
        let head = format!("substring_index({span}, ':', 1)");
        let seconds = format!(
            "if(instr({head}, '.'), substring_index({head}, '.', 1), 0) * 86400 \
             + substring_index({head}, '.', -1) * 3600 \
             + substring_index(substring_index({span}, ':', 2), ':', -1) * 60 \
             + substring_index({span}, ':', -1)"
        );
        format!(
            "if({span} regexp '{SPAN_PATTERN}', \
             timestampadd(microsecond, round(({seconds}) * 1000000), utc_timestamp(6)), null)"
        )
    }

    fn instant(&self, column: &Column, zone: &str) -> String {
        match column.kind {
            Kind::Instant => in_utc(&column.sql),
            _ => format!("convert_tz({}, {}, '+00:00')", column.sql, characters(zone)),
        }
    }
}
