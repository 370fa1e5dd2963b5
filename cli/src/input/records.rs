//! Opens a file of records, which is JSON or CSV with a header. `outbox send` and `outbox erase`
//! both read their files through it.

use std::path::Path;

use super::columns::{Columns, Scope, has_all, header_line};
use super::json::JsonReader;
use super::table::{Row, Table};
use super::{Format, InputError, Text, delimiter, detect_format, extension};
use super::{paste_hint, quoted, same_name};

/// What the user has stated about a CSV file.
#[derive(Clone, Copy, Debug, Default)]
pub struct Dialect {
    /// `--delimiter`
    pub delimiter: Option<u8>,
    /// `--header-line`
    pub header_line: Option<u64>,
}

impl Dialect {
    /// Returns the format of `text`. A name such as `.json` decides where the content does not.
    pub fn format(self, text: &mut Text, path: &Path) -> Result<Format, InputError> {
        if self.delimiter.is_some() || self.header_line.is_some() {
            return Ok(Format::Table);
        }
        let is_named_json = matches!(&*extension(path), "json" | "jsonl" | "ndjson");
        Ok(match detect_format(text, path)? {
            Format::Unknown if is_named_json => Format::Json,
            format => format,
        })
    }
}

/// The reader of a file's format.
pub enum Records {
    /// JSON lines, an array, or indented objects.
    Json(JsonReader),
    /// The rows after the header. An empty file has no columns.
    Table(Box<Table>, Option<Columns>),
}

impl Records {
    /// Detects the format of `text`, and reads the header of a table. `wanted` are the columns that
    /// flags name.
    pub fn new(
        mut text: Text,
        path: &Path,
        dialect: Dialect,
        wanted: &[&str],
        scope: Scope,
    ) -> Result<Self, InputError> {
        let format = dialect.format(&mut text, path)?;
        if format == Format::Json {
            return Ok(Self::Json(JsonReader::new(text)?));
        }
        let sample = text.peek(|_| false)?;
        let delimiter = match dialect.delimiter {
            Some(given) => given,
            None if is_named_column(sample, wanted) => b',',
            None => choose_delimiter(sample, path).or_else(|error| {
                let only = separating(sample, wanted).filter(|_| scope == Scope::Wanted);
                only.ok_or(error)
            })?,
        };
        let is_stated = dialect.delimiter.is_some()
            || dialect.header_line.is_some()
            || delimiter::declared(sample).is_some()
            || delimiter == b'\t';
        let mut table = Table::new(text, delimiter)?;
        if format == Format::Unknown {
            check_is_table(&mut table, wanted)?;
        }
        if !is_stated {
            warn_of_doubtful_title(table.sample(), wanted, delimiter);
        }
        let columns = Columns::read(&mut table, wanted, scope, dialect.header_line)?;
        Ok(Self::Table(Box::new(table), columns))
    }
}

/// Returns whether the first line is only the wanted name, and no later line has that name. The
/// file then has one column, even if its values hold a semicolon or a bar.
fn is_named_column(sample: &[u8], wanted: &[&str]) -> bool {
    let text = String::from_utf8_lossy(sample);
    let is_wanted = |cell: &str| wanted.iter().any(|name| same_name(cell, name));
    let is_delimiter = |c: char| ",;\t|".contains(c);
    let mut lines = text.split(['\r', '\n']).filter(|line| !line.is_empty());
    let first = lines.next().unwrap_or_default();
    is_wanted(first)
        && !first.contains(is_delimiter)
        && !lines.any(|line| line.contains(is_delimiter) && line.split(is_delimiter).any(is_wanted))
}

/// Returns the one delimiter that fits `sample`. A file that is named `.tsv` prefers tabs.
fn choose_delimiter(sample: &[u8], path: &Path) -> Result<u8, InputError> {
    let is_tsv = extension(path) == "tsv";
    if is_tsv && delimiter::fits(sample, b'\t') {
        return Ok(b'\t');
    }
    match delimiter::candidates(sample)[..] {
        [] => Ok(b','),
        [only] => {
            if is_tsv && only != b'\t' {
                tracing::warn!(
                    "the file is named .tsv, but its columns are split at {}. Hint: to read it as \
                     one column, pass --delimiter tab",
                    delimiter::spelled(only)
                );
            }
            Ok(only)
        }
        ref several => {
            let names: Vec<_> = several.iter().copied().map(delimiter::spelled).collect();
            let problem = format!(
                "the delimiter is ambiguous: {} fit the rows equally well",
                names.join(" and ")
            );
            let flags = names.join(" or --delimiter ");
            Err(InputError::new(problem).hint(format!("pass --delimiter {flags}")))
        }
    }
}

/// Returns the delimiter that fits `sample` and sets a wanted name apart, if only one does.
fn separating(sample: &[u8], wanted: &[&str]) -> Option<u8> {
    let is_wanted = |cell: &[u8]| {
        let cell = String::from_utf8_lossy(cell);
        wanted.iter().any(|name| same_name(&cell, name))
    };
    let mut found = delimiter::candidates(sample);
    found.retain(|byte| delimiter::cells(sample, *byte).any(|row| row.iter().any(is_wanted)));
    found.pop().filter(|_| found.is_empty())
}

/// Any text parses as CSV. So it takes the wanted columns, or two rows of several columns.
fn check_is_table(table: &mut Table, wanted: &[&str]) -> Result<(), InputError> {
    let rows = table.sample();
    let wide = rows.iter().filter(|row| row.cells.len() > 1).count();
    let is_table = wide >= 2 || rows.iter().any(|row| has_all(row, wanted));
    let Some(first) = rows.first().filter(|_| !is_table) else {
        return Ok(());
    };
    let hint = paste_hint(&first.cells[0]);
    let hint = hint.unwrap_or("to read it as CSV in any case, pass --delimiter");
    let error = InputError::new("not valid JSON, and not CSV with a header and rows");
    let error = error.at(first.line).hint(hint);
    Err(table.sample_error().unwrap_or(error))
}

/// Warns of a title that could also be the header of one column, whose values hold the delimiter.
/// Taking it for a title then turns a record into the header.
fn warn_of_doubtful_title(rows: &[Row], wanted: &[&str], delimiter: u8) {
    let line = header_line(rows, wanted);
    let at = rows.iter().position(|row| Some(row.line) == line);
    let (titles @ [title, ..], [header, records @ ..]) = rows.split_at(at.unwrap_or(0)) else {
        return;
    };
    let is_title = titles.iter().any(is_plainly_title)
        || rows[1..=titles.len()].iter().any(|row| row.after_gap);
    if is_title || has_all(header, wanted) || is_above_numbers(header, records) {
        return;
    }
    tracing::warn!(
        "line {}: {} is read as a title, but could name the only column. Hint: pass --delimiter \
         tab for one column, or --header-line {} to confirm the split at {}",
        title.line,
        quoted(&title.cells[0]),
        header.line,
        delimiter::spelled(delimiter)
    );
}

/// A spreadsheet pads a title with delimiters. A column's name has neither a year nor a colon.
fn is_plainly_title(row: &Row) -> bool {
    let text = &row.cells[0];
    let mut numbers = text.split(|c: char| !c.is_ascii_digit());
    row.cells.len() > 1 || text.contains(": ") || numbers.any(|digits| digits.len() >= 4)
}

/// Returns whether `header` has no digits, and is above a column of numbers, dates or UUIDs.
fn is_above_numbers(header: &Row, records: &[Row]) -> bool {
    let has_digit = |cell: &String| cell.contains(|c: char| c.is_ascii_digit());
    let is_number = |cell: &String| {
        has_digit(cell) && !cell.contains(char::is_alphabetic) || cell.parse::<uuid::Uuid>().is_ok()
    };
    let has_numbers = |column: usize| {
        let mut cells = records.iter().map(|row| row.cells.get(column));
        cells.all(|cell| cell.is_some_and(is_number))
    };
    !records.is_empty()
        && !header.cells.iter().any(has_digit)
        && (0..header.cells.len()).any(has_numbers)
}
