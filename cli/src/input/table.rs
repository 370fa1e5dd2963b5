//! Reads the rows of CSV input, whatever its delimiter.

use std::collections::VecDeque;
use std::io::{self, Read};

use outbox_core::limits::PAYLOAD_BYTES_MAX;

use super::delimiter::declared;
use super::{InputError, Text, paste_hint};

/// Rows that are read ahead to find the delimiter and the header.
pub(super) const SAMPLE_ROWS: usize = 30;
/// Most columns of a row, as in Excel.
const COLUMNS_MAX: usize = 16_384;

/// A row that has at least one value.
#[derive(Clone, Debug)]
pub struct Row {
    /// The line where it starts.
    pub line: u64,
    /// The offset after its line end.
    pub end: u64,
    /// Its values. Unquoted values are trimmed, and quoted ones keep their line ends.
    pub cells: Vec<String>,
    /// An empty row comes before it.
    pub after_gap: bool,
}

/// Reads rows, and skips empty ones.
pub struct Table {
    reader: csv::Reader<Feed>,
    /// Rows that were read ahead.
    sample: VecDeque<Row>,
    /// The error that comes after `sample`.
    error: Option<InputError>,
}

impl Table {
    /// Starts reading. Skips Excel's `sep=` line.
    pub fn new(mut text: Text, delimiter: u8) -> Result<Self, InputError> {
        let start = text.peek(|_| false)?;
        if start.starts_with(b"```") {
            let mut error = InputError::new("not valid CSV").at(1);
            error.hint = paste_hint("```").map(str::to_owned);
            return Err(error);
        }
        if declared(start).is_some() {
            text.line(&mut Vec::new(), PAYLOAD_BYTES_MAX)?;
        }
        let feed = Feed {
            text,
            raw: String::new(),
            ends: Vec::new(),
            served: 0,
            line: 0,
            after_gap: false,
            error: None,
        };
        let mut table = Self {
            reader: builder(delimiter).from_reader(feed),
            sample: VecDeque::new(),
            error: None,
        };
        while table.sample.len() < SAMPLE_ROWS && table.error.is_none() {
            match table.read() {
                Ok(Some(row)) => table.sample.push_back(row),
                Ok(None) => break,
                Err(error) => table.error = Some(error),
            }
        }
        match table.error.take_if(|_| table.sample.is_empty()) {
            Some(error) => Err(error),
            None => Ok(table),
        }
    }

    /// Returns the first rows, without consuming them.
    pub fn sample(&mut self) -> &[Row] {
        self.sample.make_contiguous()
    }

    /// Returns the error that ended the sample early, which may be why a header is not found.
    pub fn sample_error(&self) -> Option<InputError> {
        self.error.clone()
    }

    /// Returns the number of bytes read.
    pub fn offset(&self) -> u64 {
        self.reader.get_ref().text.offset()
    }

    /// Returns the next row, or `None` at the end.
    pub fn row(&mut self) -> Result<Option<Row>, InputError> {
        match self.sample.pop_front() {
            Some(row) => Ok(Some(row)),
            None => self.error.take().map_or_else(|| self.read(), Err),
        }
    }

    fn read(&mut self) -> Result<Option<Row>, InputError> {
        let mut record = csv::StringRecord::new();
        self.reader.get_mut().after_gap = false;
        loop {
            let feed = self.reader.get_mut();
            feed.raw.clear();
            feed.ends.clear();
            feed.served = 0;
            let read = self.reader.read_record(&mut record);
            let feed = self.reader.get_mut();
            match read {
                Ok(true) => {}
                Ok(false) => return Ok(None),
                Err(error) => {
                    let stored = feed.error.take();
                    return Err(stored.unwrap_or_else(|| InputError::new(error.to_string())));
                }
            }
            if record.len() > COLUMNS_MAX {
                let problem = format!("more than {COLUMNS_MAX} columns, the limit");
                return Err(InputError::new(problem).at(feed.line));
            }
            let cells = record.iter().map(|field| cell(field, &feed.raw));
            let cells: Option<Vec<_>> = cells.collect();
            let mut cells = cells.ok_or_else(|| unclosed_quote(feed.line))?;
            restore_line_ends(&mut cells, &feed.ends);
            if cells.iter().any(|cell| !cell.is_empty()) {
                return Ok(Some(Row {
                    line: feed.line,
                    end: feed.text.offset(),
                    cells,
                    after_gap: feed.after_gap,
                }));
            }
            feed.after_gap = true;
        }
    }
}

/// Returns the value of a `field` of the row `raw`, or `None` if its quotes do not match.
///
/// The `csv` crate accepts a stray quote, and then merges the following rows into one field.
fn cell(field: &str, raw: &str) -> Option<String> {
    let is_quoted = || raw.contains(&format!("\"{}\"", field.replace('"', "\"\"")));
    let trimmed = field.trim();
    if field.contains('\n') {
        return is_quoted().then(|| field.to_owned());
    }
    if trimmed.len() == field.len() || is_quoted() {
        return Some(field.to_owned());
    }
    // After `, ` the crate does not recognise an opening quote.
    let unquoted = trimmed
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    Some(unquoted.map_or_else(|| trimmed.to_owned(), |inner| inner.replace("\"\"", "\"")))
}

/// Replaces each LF in `cells` with the line end that the input has there.
fn restore_line_ends(cells: &mut [String], ends: &[&str]) {
    let mut ends = ends.iter();
    for cell in cells.iter_mut().filter(|cell| cell.contains('\n')) {
        let mut restored = String::with_capacity(cell.len());
        for line in cell.split_inclusive('\n') {
            match line.strip_suffix('\n') {
                Some(text) => restored.extend([text, ends.next().copied().unwrap_or("\n")]),
                None => restored.push_str(line),
            }
        }
        *cell = restored;
    }
}

fn unclosed_quote(line: u64) -> InputError {
    InputError::new("a quoted value is not closed")
        .at(line)
        .hint("add the closing quote, and write a quote inside a value as \"\"")
}

pub(super) fn builder(delimiter: u8) -> csv::ReaderBuilder {
    let mut builder = csv::ReaderBuilder::new();
    builder
        .delimiter(delimiter)
        .has_headers(false)
        .flexible(true);
    builder
}

/// Serves one line at a time to the CSV parser, so the lines of the current row are known.
struct Feed {
    text: Text,
    /// The lines of the current row, each ended by LF.
    raw: String,
    /// The line ends that those lines have in the input.
    ends: Vec<&'static str>,
    /// Bytes of `raw` that the parser has.
    served: usize,
    /// The first line of the current row.
    line: u64,
    after_gap: bool,
    /// The cause of the last I/O error, which the parser cannot carry.
    error: Option<InputError>,
}

impl Feed {
    fn next_line(&mut self) -> Result<(), InputError> {
        let mut bytes = Vec::new();
        loop {
            let number = self.text.line_number();
            let limit = self.text.payload_max();
            let Some(end) = self.text.line(&mut bytes, limit)? else {
                return Ok(());
            };
            let line = self.text.string(&bytes, number)?;
            if self.raw.is_empty() && line.trim().is_empty() {
                self.after_gap = true;
                continue;
            }
            if self.raw.is_empty() {
                self.line = number;
            }
            if self.raw.len() + line.len() > limit {
                let mut error = unclosed_quote(self.line);
                error.problem += &format!(" within {limit} bytes, the limit of a row");
                return Err(error);
            }
            self.raw.push_str(&line);
            self.raw.push('\n');
            self.ends.push(end);
            return Ok(());
        }
    }
}

impl Read for Feed {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.served == self.raw.len()
            && let Err(error) = self.next_line()
        {
            self.error = Some(error);
            return Err(io::ErrorKind::InvalidData.into());
        }
        let length = (&self.raw.as_bytes()[self.served..]).read(buffer)?;
        self.served += length;
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(input: &str) -> Result<Vec<Vec<String>>, InputError> {
        let delimiters = crate::input::delimiter::candidates(input.as_bytes());
        let mut table = Table::new(Text::of(input), *delimiters.first().unwrap_or(&b','))?;
        std::iter::from_fn(|| table.row().transpose())
            .map(|row| Ok(row?.cells))
            .collect()
    }

    #[test]
    fn every_dialect_gives_the_same_rows() {
        let expected = [["sku", "note"], ["7", "1,5"], ["8", "a \"b\"\nc"]];
        for input in [
            "sku,note\n7,\"1,5\"\n8,\"a \"\"b\"\"\nc\"\n",
            "sku;note\r\n7;1,5\r\n;\r\n8;\"a \"\"b\"\"\nc\"",
            "sku\tnote\r7 \t1,5\r \r8\t\"a \"\"b\"\"\nc\"\r",
            "sep=|\nsku| \"note\"\n7|1,5\n\n8|\"a \"\"b\"\"\nc\"\n",
        ] {
            assert_eq!(rows(input).expect(input), expected, "{input:?}");
        }
        assert_eq!(rows("a,b\n\" x \", y\n").expect("valid")[1], [" x ", "y"]);
    }

    #[test]
    fn stray_quote_does_not_swallow_rows() {
        let long = format!("a,b\n1,\"x\n{}", "2,y\n".repeat(PAYLOAD_BYTES_MAX / 4));
        for input in [
            "a,b\n1,\"x\n2,y\n",
            "a,b\n1,\"x\n2,\"y\n3,z\n",
            "a,b\n1,\"x",
            &long,
        ] {
            let error = rows(input).expect_err("a stray quote").to_string();
            assert!(
                error.starts_with("line 2: a quoted value is not closed"),
                "{error}"
            );
        }
    }
}
