//! Reads a list of message keys: one on each line, or a column of a CSV file.

use std::path::Path;

use super::table::{Row, Table};
use super::{Charset, InputError, Text, delimiter, listed, open, quoted, same_name};

/// Returns the keys in `path`. Any text can be a key, so a line with several values is an error
/// unless `column` names one of them. Only quotes keep a key's outer spaces.
///
/// # Errors
/// Also for more than `most` keys.
pub fn read(
    path: &Path,
    charset: Charset,
    column: Option<&str>,
    most: usize,
) -> Result<Vec<String>, InputError> {
    let mut text = Text::new(open(path)?, charset)?;
    let sample = text.peek(|_| false)?;
    // A bar is usual inside a key, so it separates only named columns.
    let detected = delimiter::candidates(sample).into_iter();
    let mut detected = detected.filter(|byte| column.is_some() || *byte != b'|');
    let present = || b";\t".iter().copied().find(|byte| sample.contains(byte));
    let delimiter = detected.next().or_else(present).unwrap_or(b',');
    let mut table = Table::new(text, delimiter)?;
    let at = column.map(|name| position(&mut table, name)).transpose()?;
    let mut keys = Vec::new();
    while let Some(Row { line, cells, .. }) = table.row()? {
        let cells = cells.into_iter().enumerate();
        let mut values = cells.filter(|(i, cell)| !cell.is_empty() && at.is_none_or(|at| at == *i));
        keys.extend(values.next().map(|(_, key)| key));
        if values.next().is_some() {
            return Err(InputError::new("several values on one line").at(line).hint(
                "pass --key-column NAME, or put a key that contains a separator in double quotes",
            ));
        }
        if keys.len() > most {
            return Err(
                InputError::new(format!("more than {most} keys, the limit")).hint("split it")
            );
        }
    }
    Ok(keys)
}

/// Reads up to the header, which is the first row that has `name`, and returns that column.
fn position(table: &mut Table, name: &str) -> Result<usize, InputError> {
    let rows = table.sample();
    let find = |row: &Row| row.cells.iter().position(|cell| same_name(cell, name));
    let found = rows
        .iter()
        .enumerate()
        .find_map(|(n, row)| Some((n, find(row)?)));
    let Some((above, at)) = found else {
        let problem = match rows.first() {
            Some(row) => format!("the first line has {}", listed(&row.cells)),
            None => "the file is empty".to_owned(),
        };
        let problem = format!("no column {}; {problem}", quoted(name));
        return Err(InputError::new(problem));
    };
    for _ in 0..=above {
        table.row()?;
    }
    Ok(at)
}
