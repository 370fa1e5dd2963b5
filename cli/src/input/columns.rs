//! Finds the header of a CSV file, and checks its rows against it.

use std::collections::HashSet;

use uuid::Uuid;

use super::json::Json;
use super::table::{Row, Table};
use super::{InputError, listed, quoted, same_name, similar_name};

const HEADER_HINT: &str = "if the column names are on another line, pass --header-line";

/// Which columns are read, and so need proper names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Each is a field of the payload.
    All,
    /// Only those that flags name.
    Wanted,
}

/// The column names of a table.
#[derive(Debug)]
pub struct Columns {
    names: Vec<String>,
    line: u64,
}

impl Columns {
    /// Consumes the header and the title rows above it. Returns `None` if there are no rows.
    ///
    /// `wanted` are the columns that flags name. `line` is the header's line, if the user passed
    /// it.
    pub fn read(
        table: &mut Table,
        wanted: &[&str],
        scope: Scope,
        line: Option<u64>,
    ) -> Result<Option<Self>, InputError> {
        let first = table.sample().first().map(|row| row.line);
        let Some(start) = line.or_else(|| header_line(table.sample(), wanted)) else {
            return Ok(None);
        };
        let header = loop {
            match table.row()? {
                Some(row) if row.line < start => {}
                Some(row) if row.line == start => break row,
                _ => return Err(InputError::new("no row starts on this line").at(start)),
            }
        };
        let wrong = |problem: String| InputError::new(problem).at(start);
        let value = header.cells.iter().find(|cell| is_value(cell));
        if let Some(value) = value.filter(|_| line.is_none() && scope == Scope::All) {
            let problem = format!("expected column names, found the value {}", quoted(value));
            return Err(wrong(problem).hint("add a header row, or pass its line as --header-line"));
        }
        let mut seen = HashSet::new();
        let mut names = header.cells.iter().filter(|name| match scope {
            Scope::All => !name.is_empty(),
            Scope::Wanted => wanted.iter().any(|wanted| same_name(name, wanted)),
        });
        if let Some(name) = names.find(|name| !seen.insert(*name)) {
            return Err(wrong(format!("two columns are named {}", quoted(name))).hint(HEADER_HINT));
        }
        if line.is_none() && first != Some(start) {
            let names = listed(&header.cells);
            tracing::warn!("skipping the title rows above line {start}; the columns are {names}");
        }
        if let [first, rest @ ..] = table.sample()
            && is_units(first, rest)
        {
            warn_of_row(first, "units");
        }
        Ok(Some(Self::of(header)))
    }

    /// Returns the columns that `header` names.
    pub fn of(header: Row) -> Self {
        Self {
            names: header.cells,
            line: header.line,
        }
    }

    /// Returns the header's line.
    pub fn line(&self) -> u64 {
        self.line
    }

    /// Returns the names, of which some may be empty.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns the index of the column that a flag names.
    pub fn position(&self, wanted: &str) -> Result<usize, InputError> {
        let exact = self.names.iter().position(|name| name == wanted);
        let similar = similar_name(&self.names, wanted)?;
        let similar = self.names.iter().position(|name| Some(name) == similar);
        exact.or(similar).ok_or_else(|| {
            let (wanted, names) = (quoted(wanted), listed(&self.names));
            let error = InputError::new(format!("no column {wanted}: the header has {names}"));
            error.at(self.line).hint(HEADER_HINT)
        })
    }

    /// Returns the error for a row with too many or too few values.
    pub fn misfit(&self, row: &Row) -> InputError {
        let (found, line, named) = (row.cells.len(), self.line, width(&self.names));
        let problem = format!("{found} values, but the header on line {line} has {named} columns");
        let hint = format!("quote values that contain the delimiter; {HEADER_HINT}");
        InputError::new(problem).at(row.line).hint(hint)
    }

    /// Returns whether `row` has a value for each column, and only empty ones after those.
    pub fn fits(&self, row: &Row) -> bool {
        let named = width(&self.names);
        row.cells.len() >= named && width(&row.cells) <= named
    }

    /// Returns whether `row` repeats the header, as in concatenated exports.
    pub fn is_header(&self, row: &Row) -> bool {
        self.names.len() > 1 && row.cells == self.names
    }

    /// Returns the row as an object of strings, and as JSON text in the order of the columns.
    pub fn object(&self, row: Row) -> Result<(Json<'static>, Vec<u8>), InputError> {
        let wrong = |problem: String| InputError::new(problem).at(row.line);
        if !self.fits(&row) {
            return Err(self.misfit(&row));
        }
        if is_totals(&row) {
            warn_of_row(&row, "totals");
        }
        let (mut fields, mut members) = (Vec::new(), Vec::new());
        for (index, (name, value)) in self.names.iter().zip(&row.cells).enumerate() {
            if !name.is_empty() {
                let json = |text: &str| serde_json::Value::from(text).to_string();
                members.push(format!("{}:{}", json(name), json(value)));
                fields.push((name.clone(), Json::Text(value.clone())));
            } else if !value.is_empty() {
                let problem = format!("column {} has no name on line {}", index + 1, self.line);
                return Err(wrong(problem).hint(format!("name the column; {HEADER_HINT}")));
            }
        }
        let payload = format!("{{{}}}", members.join(","));
        Ok((
            Json::Object(fields.into_iter().collect()),
            payload.into_bytes(),
        ))
    }
}

/// Returns the number of cells up to the last one that is not empty.
fn width(cells: &[String]) -> usize {
    let last = cells.iter().rposition(|cell| !cell.is_empty());
    last.map_or(0, |at| at + 1)
}

/// Returns whether `cell` is a number or a UUID, which is no name for a column.
pub(super) fn is_value(cell: &str) -> bool {
    let is_number = cell.starts_with(|c: char| c.is_ascii_digit() || c == '-');
    (is_number && cell.parse::<f64>().is_ok()) || cell.parse::<Uuid>().is_ok()
}

/// Returns whether flags name columns, and `row` has them all.
pub(super) fn has_all(row: &Row, wanted: &[&str]) -> bool {
    let has = |name: &&str| row.cells.iter().any(|cell| same_name(cell, name));
    !wanted.is_empty() && wanted.iter().all(has)
}

/// Only warns, because skipping a row on a guess could lose a message.
fn warn_of_row(row: &Row, what: &str) {
    let line = row.line;
    tracing::warn!("line {line} looks like {what}, but is read as a record like any other row");
}

/// What spreadsheets call a row of totals, in their common languages.
const TOTALS: &str = "total,totals,subtotal,grand total,sum,summe,gesamt,gesamtsumme,ergebnis,\
    gesamtergebnis,somme,total général,suma,total general,soma,total geral,somma,totale,totaal,\
    eindtotaal,summa,totalt,razem,celkem,toplam,итого,итог,всего,合计,总计,合計,総計,합계";

pub(super) fn is_totals(row: &Row) -> bool {
    let label = row.cells.iter().find(|cell| !cell.is_empty());
    label.is_some_and(|label| TOTALS.split(',').any(|name| same_name(label, name)))
}

/// Returns whether `first` has no numbers, and has text above a column of numbers.
fn is_units(first: &Row, rest: &[Row]) -> bool {
    let is_number = |cell: &String| cell.replace(',', ".").parse::<f64>().is_ok();
    let is_numeric = |column| {
        rest.iter()
            .all(|row| row.cells.get(column).is_some_and(is_number))
    };
    let mut cells = first.cells.iter().enumerate();
    rest.len() > 1
        && !first.cells.iter().any(is_number)
        && cells.any(|(column, cell)| !cell.is_empty() && is_numeric(column))
}

/// Returns the line of the first row that has all `wanted` columns, or that is not a title. A title
/// can have a column's name too, so it is the last choice.
pub(super) fn header_line(rows: &[Row], wanted: &[&str]) -> Option<u64> {
    let values = |row: &Row| row.cells.iter().filter(|cell| !cell.is_empty()).count();
    let is_wide = rows.iter().filter(|row| values(row) > 1).count() * 2 >= rows.len().min(4);
    let is_title = |row: &Row| is_wide && values(row) == 1 && !row.cells[0].is_empty();
    // Export details, such as `Created,2026-01-31`, are narrower than the table and end with a gap.
    let after_details = rows.iter().position(|row| row.after_gap).filter(|&gap| {
        rows[..gap]
            .iter()
            .all(|above| values(above) < values(&rows[gap]))
    });
    let has_wanted = |row: &&Row| has_all(row, wanted);
    let table = rows[after_details.unwrap_or(0)..].iter();
    let mut untitled = table.filter(|row| !is_title(row));
    let named = untitled.clone().find(has_wanted);
    let named = named.or(rows.iter().find(has_wanted));
    let header = named.or(untitled.next()).or(rows.first());
    header.map(|row| row.line)
}
