//! Reads a table as `psql` or `mysql` prints it.
//!
//! It is not CSV: nothing is quoted, and a bar separates values only between spaces.

use super::table::Row;
use super::{InputError, Text};

/// Returns whether `sample` starts with a padded header above a rule.
pub fn is_table(sample: &[u8]) -> bool {
    let text = String::from_utf8_lossy(sample);
    let lines = text.split(['\r', '\n']).filter(|line| !line.is_empty());
    let mut lines = lines.skip_while(|line| is_rule(line));
    let is_padded = |header: &str| header.starts_with([' ', '|']) || header.contains(" | ");
    lines.next().is_some_and(is_padded) && lines.next().is_some_and(is_rule)
}

/// Returns the next row, of which the first is the header. `NULL` is an empty value.
pub fn row(text: &mut Text) -> Result<Option<Row>, InputError> {
    let mut bytes = Vec::new();
    loop {
        let (line, limit) = (text.line_number(), text.payload_max());
        if text.line(&mut bytes, limit)?.is_none() {
            return Ok(None);
        }
        let row = text.string(&bytes, line)?;
        let row = row.trim_end();
        if row.is_empty() || is_rule(row) || is_count(row) {
            continue;
        }
        let inner = row.strip_prefix('|').and_then(|row| row.strip_suffix('|'));
        let padded = format!("{} ", inner.unwrap_or(row));
        let cells = padded.split(" | ").map(|cell| match cell.trim() {
            "NULL" => String::new(),
            value => value.to_owned(),
        });
        return Ok(Some(Row {
            line,
            end: text.offset(),
            cells: cells.collect(),
            after_gap: false,
        }));
    }
}

fn is_rule(line: &str) -> bool {
    line.contains("---") && line.chars().all(|c| "-+| ".contains(c))
}

/// Recognizes `(2 rows)` in any language, and `2 rows in set (0.00 sec)`. Values are indented.
fn is_count(line: &str) -> bool {
    let start = line.strip_prefix('(').unwrap_or(line);
    start.starts_with(|c: char| c.is_ascii_digit()) && line.ends_with(')') && !line.contains('|')
}
