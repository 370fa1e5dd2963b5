//! Makes text from brokers, handlers and files storable.
//!
//! PostgreSQL rejects NUL, and every character that the database's encoding lacks. An error text
//! must not fail the write that records it.

use std::collections::BTreeSet;
use std::fmt::Write;

use outbox_core::store_rules::error_text;
use serde_json::Value;
use sqlx::{AssertSqlSafe, PgConnection, Row};

/// Returns those of the characters in `{utf8}` (hex, separated by commas) that the database cannot
/// convert. The setting carries them out of the block, and ends with the transaction.
const PROBE: &str = "do $$
declare
    hex text;
    lacking text := '';
begin
    if pg_catalog.getdatabaseencoding() not in ('UTF8', 'SQL_ASCII') then
        foreach hex in array pg_catalog.string_to_array('{utf8}', ',') loop
            begin
                perform pg_catalog.convert_from(pg_catalog.decode(hex, 'hex'), 'UTF8');
            exception when data_exception then
                lacking := pg_catalog.concat(lacking, hex);
            end;
        end loop;
    end if;
    perform pg_catalog.set_config('outbox.lacking', lacking, true);
end
$$;
select pg_catalog.decode(pg_catalog.current_setting('outbox.lacking'), 'hex')";

/// The characters of some texts that a database cannot store.
#[derive(Debug, Default)]
pub(crate) struct Charset {
    lacking: BTreeSet<char>,
}

impl Charset {
    /// Asks the server about the characters of `texts`. ASCII text needs no round trip.
    pub(crate) async fn probe(connection: &mut PgConnection, texts: &[&str]) -> sqlx::Result<Self> {
        let mut unusual = BTreeSet::new();
        for text in texts {
            unusual.extend(text.chars().map(without_nul).filter(|c| !c.is_ascii()));
        }
        if unusual.is_empty() {
            return Ok(Self::default());
        }
        let utf8: Vec<String> = unusual.into_iter().map(hex).collect();
        let probe = AssertSqlSafe(PROBE.replace("{utf8}", &utf8.join(",")));
        let rows = sqlx::raw_sql(probe).fetch_all(connection).await?;
        let lacking: Vec<u8> = rows.last().ok_or(sqlx::Error::RowNotFound)?.try_get(0)?;
        Ok(Self {
            lacking: String::from_utf8_lossy(&lacking).chars().collect(),
        })
    }

    /// Returns `text` with U+FFFD for NUL, and with `\u{…}` for each character that is lacking.
    pub(crate) fn text(&self, text: &str) -> String {
        let mut stored = String::with_capacity(text.len());
        for character in text.chars().map(without_nul) {
            match self.lacking.contains(&character) {
                true => stored.extend(character.escape_unicode()),
                false => stored.push(character),
            }
        }
        stored
    }

    /// Like [`Self::text`], and truncated to the limit for error texts.
    pub(crate) fn error(&self, text: &str) -> String {
        error_text(&self.text(error_text(text))).to_owned()
    }

    fn json(&self, value: &Value) -> Value {
        match value {
            Value::String(text) => self.error(text).into(),
            Value::Array(items) => items.iter().map(|item| self.json(item)).collect(),
            Value::Object(fields) => {
                let field = |(name, value): (&String, _)| (self.text(name), self.json(value));
                Value::Object(fields.iter().map(field).collect())
            }
            other => other.clone(),
        }
    }
}

/// Returns one text as the database can store it.
pub(crate) async fn storable(connection: &mut PgConnection, text: &str) -> sqlx::Result<String> {
    Ok(Charset::probe(connection, &[text]).await?.text(text))
}

/// Returns a report as JSON that the database can store. Its strings are treated as error texts.
pub(crate) async fn storable_json(
    connection: &mut PgConnection,
    report: &(impl serde::Serialize + Sync),
) -> sqlx::Result<Value> {
    let value = serde_json::to_value(report).map_err(|error| sqlx::Error::Encode(error.into()))?;
    // This pass replaces NUL, which serialization would hide in an escape sequence.
    let value = Charset::default().json(&value);
    let charset = Charset::probe(connection, &[&value.to_string()]).await?;
    Ok(charset.json(&value))
}

fn without_nul(character: char) -> char {
    match character {
        '\0' => char::REPLACEMENT_CHARACTER,
        other => other,
    }
}

fn hex(character: char) -> String {
    let mut hex = String::new();
    for byte in character.encode_utf8(&mut [0; 4]).bytes() {
        let _ = write!(hex, "{byte:02x}");
    }
    hex
}

#[cfg(test)]
mod tests {
    use outbox_core::limits::ERROR_TEXT_BYTES_MAX;

    use super::*;

    #[test]
    fn an_error_text_is_cut_at_a_character_and_holds_no_nul() {
        let long = format!("a\0{}", "é".repeat(ERROR_TEXT_BYTES_MAX));
        let kept = Charset::default().error(&long);
        assert!(kept.starts_with("a\u{fffd}é"));
        assert_eq!(kept.len(), ERROR_TEXT_BYTES_MAX);
        assert_eq!(Charset::default().error("short"), "short");
    }

    #[test]
    fn an_error_text_is_cut_at_a_character() {
        let long = "é".repeat(ERROR_TEXT_BYTES_MAX);
        assert_eq!(error_text(&long).len(), ERROR_TEXT_BYTES_MAX);
        let odd = format!("x{long}");
        assert_eq!(error_text(&odd).len(), ERROR_TEXT_BYTES_MAX - 1);
    }
}
