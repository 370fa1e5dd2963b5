//! Finds the ID column and the time column of a table, and reads them.

use super::{Entry, IdColumns, Purpose, uuid, warn_of_choice};
use crate::input::table::{Row, Table};
use crate::input::{InputError, delimiter, listed, quoted, same_name, similar_name};

/// Users filter the log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox::input::ids";

/// Where the IDs of a table are.
#[derive(Debug, Default)]
pub(super) struct Layout {
    /// The first line that has data.
    pub line: u64,
    pub header: Vec<String>,
    pub id: usize,
    time: Option<usize>,
}

/// Of several delimiters that fit, returns the one that separates the most UUIDs.
pub(super) fn choose_delimiter(sample: &[u8]) -> u8 {
    let is_uuid = |cell: &&[u8]| uuid(&String::from_utf8_lossy(cell)).is_some();
    let uuids = |candidate: &u8| {
        let rows = delimiter::cells(sample, *candidate);
        rows.map(|row| row.iter().filter(is_uuid).count())
            .sum::<usize>()
    };
    let candidates = delimiter::candidates(sample).into_iter();
    candidates.rev().max_by_key(uuids).unwrap_or(b',')
}

pub(super) fn entry(
    table: &mut Table,
    layout: &Layout,
    purpose: Purpose,
) -> Result<Option<Entry>, InputError> {
    while let Some(row) = table.row()? {
        // Concatenated exports repeat their header.
        if row.line >= layout.line && row.cells != layout.header && !is_decoration(&row) {
            let (found, named) = (row.cells.len(), layout.header.len());
            let has_moved = named > 0 && found != named && uuid_columns(&row).len() > 1;
            if purpose == Purpose::Erasure && has_moved {
                let problem = format!("{found} values, but the header has {named} columns");
                let error = InputError::new(problem).at(row.line);
                return Err(error.hint("quote values that contain the delimiter"));
            }
            let cell = |column: usize| row.cells.get(column).cloned();
            let id = cell(layout.id).unwrap_or_default();
            return Ok(Some((row.line, id, layout.time.and_then(cell))));
        }
    }
    Ok(None)
}

/// Returns whether `row` is a rule or a row count, as `psql` and `mysql` print them.
fn is_decoration(row: &Row) -> bool {
    let is_rule = |cell: &String| cell.bytes().all(|byte| b"-+= ".contains(&byte));
    let count = row.cells[0]
        .strip_prefix('(')
        .and_then(|rest| rest.split_once(' '));
    let is_count = matches!(count, Some((_, "row)" | "rows)")));
    row.cells.iter().all(is_rule) || (is_count && row.cells.len() == 1)
}

/// Finds the header and the ID column in the first rows of a table.
pub(super) fn layout(
    sample: &[Row],
    columns: &IdColumns,
    purpose: Purpose,
) -> Result<Layout, InputError> {
    let rows: Vec<&Row> = sample.iter().filter(|row| !is_decoration(row)).collect();
    if rows.is_empty() {
        return Ok(Layout::default());
    }
    let (header, id) = match named_column(&rows, &columns.id_names()) {
        Some((header, id)) if columns.id.is_some() => {
            let name = similar_name(&header.cells, columns.id_names()[0])?;
            let exact = header.cells.iter().position(|cell| Some(cell) == name);
            (Some(header), exact.unwrap_or(id))
        }
        Some((header, id)) if !has_other_uuids(&rows, id) => (Some(header), id),
        None if columns.id.is_some() => return Err(no_column(columns.id_names()[0], &rows)),
        _ => uuid_column(&rows)?,
    };
    let names = header.map(|row| row.cells.clone()).unwrap_or_default();
    let same = names.iter().filter(|name| Some(*name) == names.get(id));
    if purpose == Purpose::Erasure && columns.id.is_some() && same.count() > 1 {
        let problem = format!("two columns are named {}", quoted(&names[id]));
        return Err(InputError::new(problem).hint("rename one"));
    }
    let has_choice = rows.iter().any(|row| uuid_columns(row).len() > 1);
    if has_choice && columns.id.is_none() {
        match names.get(id) {
            Some(name) => warn_of_choice("columns", name),
            None => tracing::warn!(
                target: LOGGER,
                "several columns hold UUIDs, and the first one is read as the message ID. Hint: to \
                 choose another one, add a header and pass --id-column"
            ),
        }
    }
    let times = names.iter().filter(|_| purpose == Purpose::Ledger);
    let time = similar_name(times, columns.time_name())?;
    let time = names.iter().position(|name| Some(name) == time);
    if time.is_none() && columns.time.is_some() {
        return Err(no_column(columns.time_name(), &rows));
    }
    Ok(Layout {
        line: header.map_or(0, |row| row.line + 1),
        header: names,
        id,
        time,
    })
}

fn has_uuid(row: &Row, column: usize) -> bool {
    row.cells.get(column).and_then(|cell| uuid(cell)).is_some()
}

fn uuid_columns(row: &Row) -> Vec<usize> {
    (0..row.cells.len())
        .filter(|&column| has_uuid(row, column))
        .collect()
}

/// Returns whether `rows` have UUIDs, but none in `column`.
fn has_other_uuids(rows: &[&Row], column: usize) -> bool {
    !rows.iter().any(|row| has_uuid(row, column))
        && rows.iter().any(|row| !uuid_columns(row).is_empty())
}

/// Returns a header row and a column in it with one of `names`. Prefers one that holds UUIDs.
fn named_column<'a>(rows: &[&'a Row], names: &[&str]) -> Option<(&'a Row, usize)> {
    let candidates = names.iter().flat_map(|name| {
        rows.iter().enumerate().filter_map(move |(index, row)| {
            let column = row.cells.iter().position(|cell| same_name(cell, name))?;
            let is_data = rows[..index].iter().any(|above| has_uuid(above, column));
            (!is_data && uuid_columns(row).is_empty()).then_some((index, column))
        })
    });
    let lacks_uuids = |&(index, column): &(usize, usize)| {
        !rows[index..].iter().any(|below| has_uuid(below, column))
    };
    let (index, column) = candidates.min_by_key(lacks_uuids)?;
    Some((rows[index], column))
}

/// Returns the column that holds UUIDs, and the row above its first UUID as the header.
fn uuid_column<'a>(rows: &[&'a Row]) -> Result<(Option<&'a Row>, usize), InputError> {
    let Some(first) = rows.iter().position(|row| !uuid_columns(row).is_empty()) else {
        let problem = format!(
            "no column holds UUIDs: the first row is {}",
            listed(&rows[0].cells)
        );
        return Err(InputError::new(problem).at(rows[0].line));
    };
    let found = uuid_columns(rows[first]);
    let is_broken_id = |row: &&Row| {
        let cell = row.cells.get(found[0]).map_or("", String::as_str);
        cell.bytes().filter(u8::is_ascii_hexdigit).count() > 24 && !cell.contains(' ')
    };
    let data = rows[..first].iter().position(is_broken_id).unwrap_or(first);
    let header = data.checked_sub(1).map(|index| rows[index]);
    if found.len() == 1 || (header.is_none() && found[0] == 0) {
        return Ok((header, found[0]));
    }
    let names = &header.unwrap_or(rows[first]).cells;
    let names = found.iter().filter_map(|&column| names.get(column));
    let error = InputError::new(format!("several columns hold UUIDs: {}", listed(names)));
    Err(error
        .at(rows[first].line)
        .hint("pass --id-column with the header of the message IDs"))
}

fn no_column(name: &str, rows: &[&Row]) -> InputError {
    let first = listed(&rows[0].cells);
    InputError::new(format!(
        "no column is named {name:?}: the first row is {first}"
    ))
}
