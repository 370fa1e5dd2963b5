//! Reads a list of message keys: one on each line, or a field of a table or of JSON records.
//!
//! Any text can be a key, and an erasure cannot be undone. So this rejects a row in which
//! another value could be taken for the key.

use std::path::Path;

use outbox_core::limits::KEY_BYTES_MAX;

use super::columns::{Columns, Scope, is_totals, is_value};
use super::json::{Json, JsonReader};
use super::records::{Dialect, Records};
use super::table::{Row, Table};
use super::{Format, InputError, Text, delimiter, listed, printed, quoted, same_name};

/// The keys of a file, and where they were.
#[derive(Debug, Default)]
pub struct Keys {
    /// In the file's order.
    pub keys: Vec<String>,
    /// The column or the JSON field, as the file spells it.
    pub column: Option<String>,
    /// The line of a CSV file's header.
    pub header_line: Option<u64>,
    /// Records whose key is empty or null.
    pub without_key: u64,
    most: usize,
}

/// Returns the keys in `text`, the content of `path`. Only quotes keep a key's outer spaces.
///
/// # Errors
/// Also for more than `most` keys.
pub fn read(
    mut text: Text,
    path: &Path,
    dialect: Dialect,
    column: Option<&str>,
    most: usize,
) -> Result<Keys, InputError> {
    let mut keys = Keys {
        most,
        ..Keys::default()
    };
    let sample = text.peek(|_| false)?;
    let is_detected = dialect.delimiter.is_none() && dialect.header_line.is_none();
    let preamble = printed::preamble(sample).filter(|_| is_detected);
    let has_object_keys = has_object_keys(sample);
    match column {
        _ if preamble.is_some() => {
            printed::skip(&mut text, preamble.unwrap_or_default())?;
            keys.read_printed(text, column)?;
        }
        None if !has_object_keys && dialect.format(&mut text, path)? == Format::Json => {
            keys.read_json(JsonReader::new(text)?, None)?;
        }
        None => keys.read_lines(text, dialect.delimiter)?,
        Some(name) => match Records::new(text, path, dialect, &[name], Scope::Wanted)? {
            Records::Json(json) => keys.read_json(json, column)?,
            Records::Table(_, None) => {}
            Records::Table(table, Some(columns)) => {
                keys.read_column(*table, &columns, name, dialect.header_line.is_some())?;
            }
        },
    }
    match column.filter(|_| keys.column.is_none()) {
        Some(name) => Err(InputError::new(format!(
            "no column {}: the file is empty",
            quoted(name)
        ))),
        None => Ok(keys),
    }
}

impl Keys {
    fn read_lines(&mut self, mut text: Text, given: Option<u8>) -> Result<(), InputError> {
        let sample = text.peek(|_| false)?;
        // A bar is usual inside a key, so it separates only named columns.
        let mut detected = delimiter::candidates(sample).into_iter();
        let detected = detected.find(|byte| *byte != b'|');
        let present = || b";\t".iter().copied().find(|byte| sample.contains(byte));
        let delimiter = given.or(detected).or_else(present).unwrap_or(b',');
        let (mut table, mut column) = (Table::new(text, delimiter)?, None);
        while let Some(Row { line, cells, .. }) = table.row()? {
            let values = cells.iter().enumerate();
            for (at, key) in values.filter(|(_, cell)| !cell.is_empty()) {
                if *column.get_or_insert(at) != at {
                    return Err(InputError::new("values in several columns").at(line).hint(
                        "pass --key-column NAME, or put a key that contains a separator in double \
                         quotes",
                    ));
                }
                self.push(key, line)?;
            }
        }
        Ok(())
    }

    fn read_printed(&mut self, mut text: Text, name: Option<&str>) -> Result<(), InputError> {
        let Some(columns) = printed::row(&mut text)?.map(Columns::of) else {
            return Ok(());
        };
        let at = match (name, columns.names()) {
            (Some(name), _) => columns.position(name)?,
            (None, [_]) => 0,
            (None, names) => {
                let error = InputError::new("the table has several columns").at(columns.line());
                return Err(error.hint(format!("pass --key-column with one of {}", listed(names))));
            }
        };
        self.column = Some(columns.names()[at].clone());
        self.header_line = Some(columns.line());
        while let Some(row) = printed::row(&mut text)? {
            if row.cells.len() != columns.names().len() {
                return Err(columns.misfit(&row).hint("export the table as CSV"));
            }
            if row.cells != columns.names() {
                self.push(&row.cells[at], row.line)?;
            }
        }
        Ok(())
    }

    /// `is_stated`: the user has passed the header's line.
    fn read_column(
        &mut self,
        mut table: Table,
        columns: &Columns,
        name: &str,
        is_stated: bool,
    ) -> Result<(), InputError> {
        let at = columns.position(name)?;
        self.column = Some(columns.names()[at].clone());
        self.header_line = Some(columns.line());
        while let Some(row) = table.row()? {
            if row.cells == columns.names() {
                continue;
            }
            // Even an empty value too many shows that the others have moved.
            if !columns.fits(&row) || row.cells.len() > columns.names().len() {
                if at < row.cells.len() && !starts_with_key(&row, at) {
                    return Err(columns.misfit(&row));
                }
                tracing::warn!("{}", columns.misfit(&row));
            }
            let Some(key) = row.cells.get(at) else {
                self.without_key += 1;
                continue;
            };
            if is_reordered(&row, columns) || !is_stated && self.could_be_header(&row, at, name) {
                return Err(second_header(&row, columns));
            }
            let label = row.cells.iter().find(|cell| !cell.is_empty());
            if is_totals(&row) && is_value(key) && label != Some(key) {
                tracing::warn!(
                    "line {} looks like a total, and is skipped. Hint: if it has a key, pass that \
                     with --key",
                    row.line
                );
                self.without_key += 1;
                continue;
            }
            self.push(key, row.line)?;
        }
        Ok(())
    }

    /// Returns whether `row` has only words, and either has the key column's name or follows an
    /// empty line after keys with digits.
    fn could_be_header(&self, row: &Row, at: usize, name: &str) -> bool {
        let has_digit = |key: &String| key.contains(|c: char| c.is_ascii_digit());
        let is_data = |cell: &String| is_value(cell) || cell.contains('@');
        let starts_table = || {
            let is_other_kind = row.after_gap && !row.cells.iter().any(has_digit);
            is_other_kind && !row.cells[at].is_empty() && self.keys.last().is_some_and(has_digit)
        };
        row.cells.len() > 1
            && !row.cells.iter().any(is_data)
            && (row.cells.iter().any(|cell| same_name(cell, name)) || starts_table())
    }

    fn read_json(&mut self, mut json: JsonReader, name: Option<&str>) -> Result<(), InputError> {
        while let Some(record) = json.record()? {
            let wrong = |problem: String| InputError::new(problem).at(record.line);
            let value = record.parse()?;
            self.column = name.map(str::to_owned);
            match name.map_or(Some(&value), |name| value.field(name)) {
                Some(Json::Text(key)) => self.push(key, record.line)?,
                Some(Json::Literal(key)) => self.push(key, record.line)?,
                Some(Json::Null) => self.without_key += 1,
                Some(Json::Object(fields)) if name.is_none() => {
                    let hint = format!(
                        "pass --key-column with one of {}. To read each line as a key, pass \
                         --delimiter tab",
                        listed(fields.keys())
                    );
                    return Err(wrong("expected a key, found an object".to_owned()).hint(hint));
                }
                Some(other) => {
                    return Err(wrong(format!("expected a key, found {}", other.kind())));
                }
                None => {
                    let problem = format!("no field {}", quoted(name.unwrap_or_default()));
                    return Err(wrong(problem).hint(match value {
                        Json::Object(fields) => format!("the record has {}", listed(fields.keys())),
                        _ => "the record is not an object, so leave out --key-column".to_owned(),
                    }));
                }
            }
        }
        Ok(())
    }

    fn push(&mut self, key: &str, line: u64) -> Result<(), InputError> {
        if key.len() > KEY_BYTES_MAX {
            tracing::warn!(
                "line {line}: the key has {} bytes, and an outbox's keys have at most \
                 {KEY_BYTES_MAX}. Hint: check the column",
                key.len()
            );
        }
        match key.is_empty() {
            true => self.without_key += 1,
            false => self.keys.push(key.to_owned()),
        }
        if self.keys.len() > self.most {
            let problem = format!("more than {} keys, the limit", self.most);
            return Err(InputError::new(problem).hint("split it"));
        }
        Ok(())
    }
}

/// Returns whether the lines are objects of one field, such as Debezium's key `{"id":7}`.
fn has_object_keys(sample: &[u8]) -> bool {
    let first = sample
        .trim_ascii_start()
        .split(|byte| b"\r\n".contains(byte))
        .next();
    matches!(first.map(<[u8]>::trim_ascii_end), Some([b'{', .., b'}'])) && !sample.contains(&b',')
}

/// Returns whether the key is the first value, which no stray delimiter moves. It must not look
/// like a part of `Lee, Ann` or of `1,001`.
fn starts_with_key(row: &Row, at: usize) -> bool {
    let is_digit = |c: char| c.is_ascii_digit();
    let (key, next) = (
        &row.cells[0],
        row.cells.get(1).filter(|cell| !cell.is_empty()),
    );
    let is_identifier = key.contains(is_digit) || key.contains('@');
    at == 0 && next.is_none_or(|next| is_identifier && !next.chars().all(is_digit))
}

/// Returns whether `row` has the header's names in another order, as in concatenated exports.
fn is_reordered(row: &Row, columns: &Columns) -> bool {
    let names = columns.names();
    names.len() > 1 && names.iter().all(|name| row.cells.contains(name))
}

fn second_header(row: &Row, columns: &Columns) -> InputError {
    let (cells, first) = (listed(&row.cells), columns.line());
    let problem =
        format!("the header is ambiguous: line {first} has names, and so has this one: {cells}");
    let hint = "pass the header's line as --header-line, or give each table its own file";
    InputError::new(problem).at(row.line).hint(hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(content: &str, column: Option<&str>) -> Result<Vec<String>, String> {
        let path = Path::new("-");
        let read = read(Text::of(content), path, Dialect::default(), column, 3);
        read.map(|read| read.keys).map_err(|e| e.to_string())
    }

    #[test]
    fn every_form_gives_the_named_column() {
        for content in [
            "ticket,customer_id\n1001,7\n",
            "Customer ID,customer_id\n1001,7\n",
            "Customer ID,\nticket,customer_id\n1001,7\n",
            "Customer ID,Acme\n\nticket,customer_id,note\n1001,7,x\n",
            "Customer ID\nticket;Customer ID\n1001;7\n1002;\n",
            ",customer_id\n0,7\n",
            "customer_id\n7\ncustomer_id\n",
            "name,customer_id\n\"Lee, Ann\",7\nname,customer_id\n",
            "{\"ticket\":1001,\"customer_id\":7}\n{\"customer_id\":null}\n",
            "[{\"customer_id\":\"7\"}]",
            "customer_id,2025,n,n\n7,1,2,3\n",
            "customer_id;Preis, EUR\n7;1,50\n",
            "customer_id,name\n7,Lee, Ann\n",
            "customer_id,name,note\n7,Ann\n",
            "a,customer_id\nx,7\nSumme,1\nend of report\n",
            " n | customer_id\n---+---\n   | 7\n 1 |\n(2 rows)\n",
            "Timing is on.\n n | customer_id\n---+---\n 1 | 7\n(1 row)\n\nTime: 0.4 ms\n",
            " n │ customer_id\n───┼───\n 1 │ 7\n(1 row)\n",
            "SET\n╔═══╦═══╗\n║ n ║ customer_id ║\n╠═══╬═══╣\n║ 1 ║ 7 ║\n╚═══╩═══╝\n",
        ] {
            let read = keys(content, Some("customer_id"));
            assert_eq!(read, Ok(vec!["7".to_owned()]), "{content:?}");
        }
        let with_bars = keys("key\nauth0|7\nauth0|8\n", Some("key"));
        assert_eq!(with_bars.expect("one column"), ["auth0|7", "auth0|8"]);
        assert_eq!(keys("[\"a,b\", 7]", None).expect("JSON"), ["a,b", "7"]);
    }

    #[test]
    fn list_of_one_column_needs_no_name() {
        let long = "x".repeat(KEY_BYTES_MAX + 1);
        for (content, expected) in [
            (
                " key\n-----\n a|7\n b, c\n(2 Zeilen)\n\n",
                &["a|7", "b, c"][..],
            ),
            (
                "+---+\n| key |\n+---+\n| a|7 |\n| NULL |\n+---+\n2 rows in set (0 sec)",
                &["a|7"],
            ),
            (
                "Timing is on.\n key\n-----\n a\n(1 row)\n\nZeit: 1200,1 ms (00:01,200)\n",
                &["a"],
            ),
            (
                "┌─────┐\n│ key │\n├─────┤\n│ a | b │\n└─────┘\n(1 row)\n",
                &["a | b"],
            ),
            ("7\n---\n8\n", &["7", "---", "8"]),
            ("{\"id\":7}\n", &["{\"id\":7}"]),
            (long.as_str(), &[long.as_str()]),
        ] {
            assert_eq!(keys(content, None).expect(content), expected);
        }
    }

    #[test]
    fn ambiguous_file_is_rejected_with_its_line() {
        for (content, expected) in [
            (
                "a,b,customer\nBo,1,6\nLee, Ann,1001,7\n",
                "line 3: 4 values",
            ),
            ("a,b,customer\nBo,1,6\nLee, Ann,1001,\n", "line 3: 4 values"),
            ("a,customer,b\nBo,6,1\n7,1001\n", "line 3: 2 values"),
            ("customer\nLee, Ann\nKim, Bo\n", "line 2: 2 values"),
            ("customer,customer\n1001,7\n", "line 1: two columns"),
            ("Customer,CUSTOMER\n1001,7\n", "\"customer\" could mean"),
            (
                "Customer,Acme\nticket,customer\n1001,7\n",
                "line 2: the header is",
            ),
            (
                "a,customer\n1,6\ncustomer,a\n7,1001\n",
                "line 3: the header is",
            ),
            (
                "a,customer\n1,6\n\norder,sum\n5,1001\n",
                "line 4: the header is",
            ),
            ("customer,a\n6,x\n1,001,y\n", "line 3: 3 values"),
            (" a | customer\n---+---\n x | 1 | 7\n", "line 3: 3 values"),
            ("a,client\n1001,7\n", "line 1: no column"),
            ("a;customer,b\n1;2,7\n", "the delimiter is ambiguous"),
            ("{\"client\":7}\n", "line 1: no field \"customer\""),
            ("customer\n1\n2\n3\n4\n", "more than 3 keys"),
        ] {
            let error = keys(content, Some("customer")).expect_err(content);
            assert!(error.starts_with(expected), "{content:?}: {error}");
        }
        for (content, expected) in [
            ("7\n1001,7\n", "line 2: values in several columns"),
            (",7\n1001,\n", "line 2: values in several columns"),
            ("{\"customer\":7,\"n\":1}\n", "line 1: expected a key"),
            (" a | b\n---+---\n 1 | 7\n", "line 1: the table has several"),
        ] {
            let error = keys(content, None).expect_err(content);
            assert!(error.starts_with(expected), "{content:?}: {error}");
        }
    }
}
