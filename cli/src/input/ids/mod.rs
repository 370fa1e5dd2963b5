//! Reads a list of message IDs from JSON or CSV, with their arrival times where it has them.

mod json;
mod table;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::{Ledger, LedgerError, Sighting};
use uuid::Uuid;

use super::json::JsonReader;
use super::table::Table;
use super::{Charset, Format, InputError, Text, detect_format, quoted};
use crate::time::parse_time;
use table::{Layout, choose_delimiter, layout};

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
                    json::entry(json, &self.columns, self.purpose, &mut self.field)?
                }
                Reader::Table(table, layout) => table::entry(table, layout, self.purpose)?,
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

fn warn_of_choice(among: &str, name: &str) {
    tracing::warn!(
        "several {among} hold UUIDs, and {name:?} is read as the message ID. Hint: pass \
         --id-column to choose"
    );
}
