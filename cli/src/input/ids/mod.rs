//! Reads a list of message IDs from JSON or CSV, with their arrival times where it has them.

use std::path::{Path, PathBuf};
use std::sync::Once;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::{Ledger, LedgerError, Sighting};
use uuid::Uuid;

use super::json::{Json, JsonReader};
use super::table::{Row, Table};
use super::{Charset, Format, InputError, Text, delimiter, detect_format};
use super::{listed, quoted, same_name, similar_name};
use crate::time::parse_time;

/// IDs that are read at a time.
const PAGE_IDS: usize = 10_000;
/// Names of the ID column, in order of preference.
const ID_NAMES: [&str; 5] = ["id", "message_id", "ce_id", "event_id", "uuid"];
/// How exports write a missing time, in lower case.
const NULLS: [&str; 8] = ["", "null", "\\n", "na", "n/a", "nat", "none", "-"];

/// The columns or JSON fields that the user named.
#[derive(Clone, Debug, Default)]
pub struct IdColumns {
    /// Holds the message ID.
    pub id: Option<String>,
    /// Holds the arrival time.
    pub time: Option<String>,
}

impl IdColumns {
    fn id_names(&self) -> Vec<&str> {
        self.id
            .as_deref()
            .map_or(ID_NAMES.to_vec(), |name| vec![name])
    }

    fn time_name(&self) -> &str {
        self.time.as_deref().unwrap_or("at")
    }
}

/// What a file is read for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// A comparison, which also needs the times.
    Ledger,
    /// A selection of messages.
    List,
    /// A selection that cannot be undone, so a row whose values have moved is an error.
    Erasure,
}

/// A file of IDs.
pub struct Ids {
    path: PathBuf,
    columns: IdColumns,
    purpose: Purpose,
    /// The JSON field of the last ID.
    field: Option<String>,
    reader: Reader,
    /// The first page was read.
    started: bool,
    /// A time without a zone was reported.
    warned: bool,
}

enum Reader {
    Json(JsonReader),
    Table(Box<Table>, Layout),
}

impl Reader {
    fn open(path: &Path, columns: &IdColumns, purpose: Purpose) -> Result<Self, InputError> {
        let mut text = Text::new(super::open(path)?, Charset::Lenient)?;
        if detect_format(&mut text, path)? == Format::Json {
            return Ok(Self::Json(JsonReader::new(text)?));
        }
        let delimiter = choose_delimiter(text.peek(|_| false)?);
        let mut table = Table::new(text, delimiter)?;
        let layout = layout(table.sample(), columns, purpose);
        let layout = layout.map_err(|error| table.sample_error().unwrap_or(error))?;
        Ok(Self::Table(Box::new(table), layout))
    }
}

/// Of several delimiters that fit, returns the one that separates the most UUIDs.
fn choose_delimiter(sample: &[u8]) -> u8 {
    let is_uuid = |cell: &&[u8]| uuid(&String::from_utf8_lossy(cell)).is_some();
    let uuids = |candidate: &u8| {
        let rows = delimiter::cells(sample, *candidate);
        rows.map(|row| row.iter().filter(is_uuid).count())
            .sum::<usize>()
    };
    let candidates = delimiter::candidates(sample).into_iter();
    candidates.rev().max_by_key(uuids).unwrap_or(b',')
}

/// Where the IDs of a table are.
#[derive(Debug, Default)]
struct Layout {
    /// The first line that has data.
    line: u64,
    header: Vec<String>,
    id: usize,
    time: Option<usize>,
}

/// An ID and a time as they are written, with their line.
type Entry = (u64, String, Option<String>);

impl Ids {
    /// Opens `path`, or standard input for `-`, and finds the IDs in it.
    ///
    /// # Errors
    /// Names the file and the line.
    pub fn open(path: &Path, columns: &IdColumns) -> Result<Self, String> {
        Self::open_for(path, columns, Purpose::Ledger)
    }

    /// Like [`Self::open`], but reads no times.
    pub fn open_list(path: &Path, columns: &IdColumns) -> Result<Self, String> {
        Self::open_for(path, columns, Purpose::List)
    }

    /// Like [`Self::open_list`], but rejects a file in which the ID column is not in one place.
    pub fn open_unambiguous(path: &Path, columns: &IdColumns) -> Result<Self, String> {
        Self::open_for(path, columns, Purpose::Erasure)
    }

    fn open_for(path: &Path, columns: &IdColumns, purpose: Purpose) -> Result<Self, String> {
        Ok(Self {
            path: path.to_owned(),
            columns: columns.clone(),
            purpose,
            field: None,
            reader: Reader::open(path, columns, purpose).map_err(|error| located(error, path))?,
            started: false,
            warned: false,
        })
    }

    /// Returns the column or the JSON field from which IDs were read, and the line of a header.
    pub fn column(&self) -> (Option<String>, Option<u64>) {
        match &self.reader {
            Reader::Json(_) => (self.field.clone(), None),
            Reader::Table(_, layout) => (
                layout.header.get(layout.id).cloned(),
                layout.line.checked_sub(1),
            ),
        }
    }

    /// Returns the next IDs, or none at the end.
    ///
    /// # Errors
    /// Names the file and the line.
    pub fn read(&mut self) -> Result<Vec<Sighting>, String> {
        self.try_read().map_err(|error| located(error, &self.path))
    }

    fn try_read(&mut self) -> Result<Vec<Sighting>, InputError> {
        let is_first = !std::mem::replace(&mut self.started, true);
        let mut page = Vec::new();
        while page.len() < PAGE_IDS {
            let entry = match &mut self.reader {
                Reader::Json(json) => {
                    json_entry(json, &self.columns, self.purpose, &mut self.field)?
                }
                Reader::Table(table, layout) => table_entry(table, layout, self.purpose)?,
            };
            let Some((line, id, time)) = entry else { break };
            let wrong = |problem| InputError::new(problem).at(line);
            page.push(Sighting {
                id: uuid(&id).ok_or_else(|| wrong(format!("{} is not a UUID", quoted(&id))))?,
                arrived_at: self.time(time.as_deref()).map_err(wrong)?,
                dead: false,
            });
        }
        if is_first && page.is_empty() {
            tracing::warn!("{} has no IDs", self.path.display());
        }
        Ok(page)
    }

    fn time(&mut self, text: Option<&str>) -> Result<Option<DateTime<Utc>>, String> {
        let Some(text) = text.filter(|text| !NULLS.contains(&&*text.trim().to_lowercase())) else {
            return Ok(None);
        };
        let time = parse_time(text).ok_or_else(|| {
            format!(
                "{} is not a time. Hint: write the year first, as in 2026-01-31 12:00:00+00",
                quoted(text)
            )
        })?;
        if !time.has_zone && !std::mem::replace(&mut self.warned, true) {
            let path = self.path.display();
            tracing::warn!("{path}: times without a zone, such as {text:?}, are read as UTC");
        }
        Ok(Some(time.at))
    }
}

#[async_trait]
impl Ledger for Ids {
    async fn page(&mut self) -> Result<Vec<Sighting>, LedgerError> {
        self.read().map_err(LedgerError::Unreadable)
    }
}

fn located(mut error: InputError, path: &Path) -> String {
    match error.line.take() {
        Some(line) => format!("line {line} of {}: {error}", path.display()),
        None => format!("{}: {error}", path.display()),
    }
}

fn uuid(text: &str) -> Option<Uuid> {
    text.trim().trim_matches(['"', '\'']).parse().ok()
}

/// Sets `chosen` to the name of the ID's field.
fn json_entry(
    json: &mut JsonReader,
    columns: &IdColumns,
    purpose: Purpose,
    chosen: &mut Option<String>,
) -> Result<Option<Entry>, InputError> {
    let Some(record) = json.record()? else {
        return Ok(None);
    };
    let wrong = |problem: String| InputError::new(problem).at(record.line);
    let object = match record.parse()? {
        Json::Text(id) => return Ok(Some((record.line, id, None))),
        object @ Json::Object(_) => object,
        other => {
            return Err(wrong(format!(
                "expected an ID or an object, found {}",
                other.kind()
            )));
        }
    };
    let field = |name: &str| -> Result<_, InputError> {
        let similar = similar_name(object.names(), name).map_err(|error| error.at(record.line))?;
        Ok(object.field(name).or_else(|| object.field(similar?)))
    };
    let mut texts = Vec::new();
    for name in columns.id_names() {
        if let Some(Json::Text(id)) = field(name)? {
            texts.push((name, id));
        }
    }
    let mut uuids = texts
        .iter()
        .filter_map(|(name, id)| Some((*name, uuid(id)?)));
    if let Some((name, first)) = uuids.next()
        && uuids.any(|(_, other)| other != first)
    {
        static WARNED: Once = Once::new();
        WARNED.call_once(|| warn_of_choice("fields", name));
    }
    let best = texts.into_iter().min_by_key(|(_, id)| uuid(id).is_none());
    let (id_name, id) = best.ok_or_else(|| {
        let name = columns.id_names()[0];
        wrong(format!("the object has no string field {name:?}")).hint(format!(
            "pass --id-column with one of {}",
            listed(object.names())
        ))
    })?;
    if purpose != Purpose::Ledger {
        let spelled = similar_name(object.names(), id_name).ok().flatten();
        *chosen = Some(spelled.map_or(id_name, String::as_str).to_owned());
        return Ok(Some((record.line, id.clone(), None)));
    }
    let name = columns.time_name();
    let time = match field(name)? {
        None if columns.time.is_some() => return Err(wrong(format!("field {name:?} is missing"))),
        None | Some(Json::Null) => None,
        Some(Json::Text(time)) => Some(time.clone()),
        Some(Json::Literal(time)) if parse_time(time).is_some() => Some((*time).to_owned()),
        Some(Json::Literal(other)) => {
            return Err(wrong(format!("{name:?} is {other}, not a time")));
        }
        Some(other) => return Err(wrong(format!("{name:?} is {}, not a time", other.kind()))),
    };
    Ok(Some((record.line, id.clone(), time)))
}

fn table_entry(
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
fn layout(sample: &[Row], columns: &IdColumns, purpose: Purpose) -> Result<Layout, InputError> {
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

fn warn_of_choice(among: &str, name: &str) {
    tracing::warn!(
        "several {among} hold UUIDs, and {name:?} is read as the message ID. Hint: pass \
         --id-column to choose"
    );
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

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "01890000-0000-7000-8000-000000000001";

    async fn read(name: &str, text: &str) -> Result<Vec<Sighting>, LedgerError> {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join(name);
        std::fs::write(&path, text).expect("written");
        let ids = Ids::open(&path, &IdColumns::default());
        ids.map_err(LedgerError::Unreadable)?.page().await
    }

    #[tokio::test]
    async fn ids_are_read_in_each_way_that_they_may_be_written() {
        for (name, text, timed) in [
            ("a.ndjson", format!("\"{ID}\"\n\n"), false),
            (
                "a.ndjson",
                format!("{{\"id\":\"{ID}\",\"at\":\"2026-01-31T12:00:00Z\",\"x\":1}}"),
                true,
            ),
            ("a.csv", format!("{ID}\r\n"), false),
            (
                "a.csv",
                format!("when,at,ID\nx,2026-01-31T12:00:00Z,\"{ID}\"\n"),
                true,
            ),
            // As `\copy … csv header` and a spreadsheet write it.
            (
                "a.csv",
                format!("\u{feff}id,at\n{ID},2026-01-31 12:00:00.123456+00\n"),
                true,
            ),
        ] {
            let ids = read(name, &text).await.expect(&text);
            assert_eq!(
                (ids.len(), ids[0].id.to_string().as_str()),
                (1, ID),
                "{text}"
            );
            assert_eq!(ids[0].arrived_at.is_some(), timed, "{text}");
        }
    }

    #[tokio::test]
    async fn a_wrong_line_is_named() {
        for (name, text, problem) in [
            ("a.csv", format!("{ID}\n{ID}x\n"), "line 2 of "),
            (
                "a.ndjson",
                format!("\"{ID}\"\n\"\"\n17\n"),
                "\"\" is not a UUID",
            ),
            (
                "a.csv",
                format!("id,at\n{ID},noon\n"),
                "\"noon\" is not a time",
            ),
            (
                "a.ndjson",
                format!("{{\"id\":\"{ID}\",\"at\":\"noon\"}}"),
                "\"noon\" is not a time",
            ),
            (
                "a.ndjson",
                format!("{{\"id\":\"{ID}\",\"at\":17}}"),
                "\"at\" is 17",
            ),
            ("a.csv", format!("order,message\n{ID},{ID}\n"), "line 2 of "),
            (
                "a.csv",
                format!("order,message\n{ID},{ID}\n"),
                "several columns hold UUIDs: \"order\", \"message\"",
            ),
        ] {
            let error = read(name, &text).await.expect_err(&text).to_string();
            assert!(error.contains(problem), "{error}");
        }
    }

    #[tokio::test]
    async fn id_column_is_found_by_its_name_or_its_values() {
        let other = Uuid::max();
        for text in [
            format!("receipt\n{ID}\n"),
            format!("7\t{ID}\n"),
            format!("id,Message ID,order\n7,{ID},{other}\n"),
            format!("Export;;\nrun;{other};\n;;\nid;note;at\n{ID};x;NULL\n"),
            format!(" id | n\n----+---\n {ID} | 1\n(1 row)\n"),
            format!("id\n{{{ID}}}\nid\n"),
            format!("[\"{ID}\"]"),
            format!("[{{\"id\":7,\"messageId\":\"{ID}\"}}]"),
        ] {
            let ids = read("export", &text).await.expect(&text);
            let ids: Vec<_> = ids.iter().map(|s| s.id.to_string()).collect();
            assert_eq!(ids, [ID], "{text}");
        }
    }

    #[tokio::test]
    async fn broken_first_id_is_not_taken_for_a_header() {
        for text in [format!("{}\n{ID}\n", &ID[1..]), format!("id\n17\n{ID}\n")] {
            let error = read("a.csv", &text).await.expect_err(&text).to_string();
            assert!(error.contains("is not a UUID"), "{error}");
        }
    }
}
