//! Reads a table as `psql` or `mysql` prints it.
//!
//! It is not CSV: nothing is quoted, and a bar separates values only between spaces.

use super::table::Row;
use super::{InputError, Text};

/// What separates columns. With Unicode borders, an ASCII bar is part of a value.
const BARS: [char; 3] = ['│', '║', '|'];

/// Lines that may precede the header, such as `Timing is on.` or `SET`.
const PREAMBLE_MAX: usize = 20;

/// If `sample` has a padded header above a rule, returns the number of the lines before it that are
/// not empty.
pub fn preamble(sample: &[u8]) -> Option<usize> {
    let text = plain(&String::from_utf8_lossy(sample));
    let lines = text
        .split(['\r', '\n'])
        .filter(|line| !line.trim().is_empty());
    let lines: Vec<_> = lines.take(PREAMBLE_MAX + 2).collect();
    let is_padded = |header: &str| header.starts_with([' ', '|']) || header.contains(" | ");
    let is_start = |pair: &[&str]| !is_rule(pair[0]) && is_padded(pair[0]) && is_rule(pair[1]);
    let header = lines.windows(2).position(is_start)?;
    Some(lines[..header].iter().filter(|line| !is_rule(line)).count())
}

/// Replaces the borders of `\pset linestyle unicode` with those of ASCII.
fn plain(line: &str) -> String {
    let ascii = |c| match c {
        '│' | '║' => '|',
        '─' | '═' => '-',
        '\u{2500}'..='\u{256c}' => '+',
        c => c,
    };
    line.chars().map(ascii).collect()
}

/// Skips the lines that [`preamble`] has counted.
pub fn skip(text: &mut Text, mut lines: usize) -> Result<(), InputError> {
    let (mut bytes, limit) = (Vec::new(), text.payload_max());
    while lines > 0 && text.line(&mut bytes, limit)?.is_some() {
        let line = plain(&String::from_utf8_lossy(&bytes));
        lines -= usize::from(!line.trim().is_empty() && !is_rule(line.trim_end()));
    }
    Ok(())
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
        if row.is_empty() || is_rule(&plain(row)) || is_count(&plain(row)) {
            continue;
        }
        let bar = BARS.into_iter().find(|bar| row.contains(*bar));
        let inner = row
            .strip_prefix(BARS)
            .and_then(|row| row.strip_suffix(BARS));
        let padded = format!("{} ", inner.unwrap_or(row));
        let between = padded.replace(" ║ ", " │ ");
        let separator = if bar == Some('|') { " | " } else { " │ " };
        let cells = between.split(separator).map(|cell| match cell.trim() {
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

/// Recognizes `(2 rows)` and `Time: 0.4 ms` in any language, and `2 rows in set (0.00 sec)`. Values
/// are indented.
fn is_count(line: &str) -> bool {
    if line.starts_with(char::is_alphabetic) && line.contains(':') && line.contains(" ms") {
        return !line.contains('|');
    }
    let start = line.strip_prefix('(').unwrap_or(line);
    start.starts_with(|c: char| c.is_ascii_digit()) && line.ends_with(')') && !line.contains('|')
}
