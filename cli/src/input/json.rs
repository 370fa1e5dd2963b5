//! Splits JSON input into records: one per line, the elements of an array, or indented objects.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::{InputError, Text, paste_hint};

/// Size limit of an array element or an indented object, with its whitespace, in payload limits.
const VALUE_PAYLOADS_MAX: usize = 4;
/// Deepest nesting. It bounds the recursion of [`Json::parse`].
const DEPTH_MAX: usize = 128;

/// A JSON value whose numbers keep their spelling. `serde_json::Value` rounds long numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Json<'a> {
    /// `null`
    Null,
    /// A number, `true` or `false`, as written.
    Literal(&'a str),
    /// A string, without its escapes.
    Text(String),
    /// An array.
    Array(Vec<Json<'a>>),
    /// An object.
    Object(BTreeMap<String, Json<'a>>),
}

impl<'a> Json<'a> {
    fn parse(text: &'a str, depth: usize) -> Option<Self> {
        let inner = |raw: &'a RawValue| Self::parse(raw.get(), depth.checked_sub(1)?);
        Some(match text.trim_ascii_start().as_bytes().first()? {
            b'{' => {
                let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
                let fields = fields
                    .into_iter()
                    .map(|(name, raw)| Some((name, inner(raw)?)));
                Self::Object(fields.collect::<Option<_>>()?)
            }
            b'[' => {
                let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
                Self::Array(items.into_iter().map(inner).collect::<Option<_>>()?)
            }
            b'"' => Self::Text(serde_json::from_str(text).ok()?),
            _ => match serde_json::from_str::<&RawValue>(text).ok()?.get() {
                "null" => Self::Null,
                literal => Self::Literal(literal),
            },
        })
    }

    /// Returns a field by its name, or by a JSON pointer if `name` starts with `/`.
    pub fn field(&self, name: &str) -> Option<&Self> {
        let Some(pointer) = name.strip_prefix('/') else {
            return self.child(name);
        };
        pointer.split('/').try_fold(self, |value, step| {
            value.child(&step.replace("~1", "/").replace("~0", "~"))
        })
    }

    fn child(&self, name: &str) -> Option<&Self> {
        match self {
            Self::Object(fields) => fields.get(name),
            Self::Array(items) => items.get(name.parse::<usize>().ok()?),
            _ => None,
        }
    }

    /// Returns the field names of an object.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        let fields = match self {
            Self::Object(fields) => Some(fields.keys()),
            _ => None,
        };
        fields.into_iter().flatten()
    }

    /// Returns the type, for an error.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Literal("true" | "false") => "a boolean",
            Self::Literal(_) => "a number",
            Self::Text(_) => "a string",
            Self::Array(_) => "an array",
            Self::Object(_) => "an object",
        }
    }
}

/// The text of one record, not yet parsed.
#[derive(Debug)]
pub struct Record {
    /// The line where it starts.
    pub line: u64,
    text: String,
    /// It is a line of JSON lines.
    is_line: bool,
    /// The input ended before a line end or a closing bracket.
    is_cut: bool,
}

impl Record {
    /// Parses the record.
    pub fn parse(&self) -> Result<Json<'_>, InputError> {
        Json::parse(&self.text, DEPTH_MAX).ok_or_else(|| self.syntax_error())
    }

    /// Returns a line byte for byte, and any other record without whitespace between its tokens.
    pub fn payload(&self) -> Vec<u8> {
        let mut strings = Strings::default();
        let is_kept = |&byte: &u8| self.is_line || strings.covers(byte) || !is_space(byte);
        self.text.bytes().filter(is_kept).collect()
    }

    fn syntax_error(&self) -> InputError {
        let (below, column, what) = match serde_json::from_str::<serde_json::Value>(&self.text) {
            Err(error) => (
                error.line().saturating_sub(1),
                error.column(),
                error.to_string(),
            ),
            Ok(_) => (0, 1, "nested too deeply".to_owned()),
        };
        let what = what
            .rsplit_once(" at line ")
            .map_or(&*what, |(what, _)| what);
        // The first line of an array element starts at an unknown column.
        let column = match self.is_line || below > 0 {
            true => format!("column {column}: "),
            false => String::new(),
        };
        let cut = match self.is_line && self.is_cut {
            true => "the input ends in the middle of this line: ",
            false => "",
        };
        let line = self.text.lines().nth(below).unwrap_or_default();
        let hint = match what == "trailing characters" && line.trim_end().ends_with(',') {
            true => Some("remove the trailing comma"),
            false => paste_hint(line),
        };
        InputError {
            line: Some(self.line + below as u64),
            problem: format!("{cut}{column}not valid JSON: {what}"),
            hint: hint.map(str::to_owned),
        }
    }
}

/// Tracks which bytes of a JSON text belong to strings.
#[derive(Default)]
struct Strings {
    inside: bool,
    escaped: bool,
}

impl Strings {
    /// Takes the next byte. Returns whether it is part of a string, quotes included.
    fn covers(&mut self, byte: u8) -> bool {
        let was_inside = self.inside;
        self.inside ^= byte == b'"' && !self.escaped;
        self.escaped = self.inside && byte == b'\\' && !self.escaped;
        was_inside || self.inside
    }
}

fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}

/// Reads the records of JSON input.
pub struct JsonReader {
    text: Text,
    /// One record per line. Otherwise brackets delimit the records.
    by_line: bool,
    in_array: bool,
}

impl JsonReader {
    /// Detects the layout from the start of `text`.
    pub fn new(mut text: Text) -> Result<Self, InputError> {
        let has_line = |sample: &[u8]| {
            sample
                .trim_ascii_start()
                .iter()
                .any(|b| b"\r\n".contains(b))
        };
        let start = text.peek(has_line)?.trim_ascii_start();
        let first = start.split(|byte| b"\r\n".contains(byte)).next();
        let is_indented = first.is_some_and(|line| line.trim_ascii() == b"{");
        let by_line = !start.starts_with(b"[") && !is_indented;
        Ok(Self {
            text,
            by_line,
            in_array: false,
        })
    }

    /// Returns the number of bytes consumed.
    pub fn offset(&self) -> u64 {
        self.text.offset()
    }

    /// Returns the next record, or `None` at the end.
    pub fn record(&mut self) -> Result<Option<Record>, InputError> {
        match self.by_line {
            true => self.line(),
            false => self.value(),
        }
    }

    fn line(&mut self) -> Result<Option<Record>, InputError> {
        let mut bytes = Vec::new();
        loop {
            let line = self.text.line_number();
            let Some(end) = self.text.line(&mut bytes, self.text.payload_max())? else {
                return Ok(None);
            };
            let text = self.text.string(&bytes, line)?;
            if !text.trim_ascii().is_empty() {
                return Ok(Some(Record {
                    line,
                    text,
                    is_line: true,
                    is_cut: end.is_empty(),
                }));
            }
        }
    }

    /// Finds the end of the next value by counting brackets. [`Record::parse`] validates it.
    fn value(&mut self) -> Result<Option<Record>, InputError> {
        if !self.skip_to_value()? {
            return Ok(None);
        }
        let line = self.text.line_number();
        let (mut bytes, mut strings, mut depth) = (Vec::new(), Strings::default(), 0_usize);
        let (mut is_cut, limit) = (true, VALUE_PAYLOADS_MAX * self.text.payload_max());
        while let Some(byte) = self.text.byte()? {
            if bytes.len() == limit {
                let problem = format!("more than {limit} bytes, the limit of a value");
                return Err(InputError::new(problem).at(line));
            }
            bytes.push(byte);
            let in_string = strings.covers(byte);
            match byte {
                b'{' | b'[' if !in_string => depth += 1,
                b'}' | b']' if !in_string => depth = depth.saturating_sub(1),
                _ => {}
            }
            let is_complete = match (strings.inside, depth) {
                // A string cannot span lines: its closing quote is missing.
                (true, _) => byte == b'\n',
                (false, 0) if in_string || byte == b'}' || byte == b']' => true,
                (false, 0) => self
                    .text
                    .peek_byte()?
                    .is_some_and(|b| b",]\r\n".contains(&b)),
                (false, _) => false,
            };
            if is_complete {
                is_cut = false;
                break;
            }
        }
        Ok(Some(Record {
            line,
            text: self.text.string(&bytes, line)?,
            is_line: false,
            is_cut,
        }))
    }

    /// Skips whitespace and the punctuation of the outer array. Returns `false` at the end.
    fn skip_to_value(&mut self) -> Result<bool, InputError> {
        loop {
            match (self.text.peek_byte()?, self.in_array) {
                (Some(b'['), false) | (Some(b']'), true) => self.in_array = !self.in_array,
                (Some(b','), true) => {}
                (Some(byte), _) if is_space(byte) => {}
                (Some(_), _) => return Ok(true),
                (None, false) => return Ok(false),
                (None, true) => {
                    let error = InputError::new("the input ends before the array is closed");
                    return Err(error.at(self.text.line_number()));
                }
            }
            self.text.byte()?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn payloads(input: &str) -> Result<Vec<String>, InputError> {
        let mut reader = JsonReader::new(Text::of(input))?;
        let mut payloads = Vec::new();
        while let Some(record) = reader.record()? {
            record.parse()?;
            payloads.push(String::from_utf8(record.payload()).expect("UTF-8"));
        }
        Ok(payloads)
    }

    #[test]
    fn every_layout_gives_the_same_records() {
        let expected = [r#"{"a":"x ]}\" \\"}"#, r#"{"b":[1,{"c":1.50}]}"#];
        let [one, two] = expected;
        let indented = "{\r\n  \"a\": \"x ]}\\\" \\\\\"\r\n}";
        for input in [
            format!("{one}\r{two}"),
            format!("[{one},{two}]"),
            format!("\n[\n  {indented},\n  {two}\n]\n"),
            format!("[{one}]\n[{two}]\n"),
            format!("{indented}\n{two}\n"),
        ] {
            assert_eq!(payloads(&input).expect(&input), expected);
        }
    }

    #[test]
    fn syntax_errors_name_their_line() {
        let deep = format!("[{}{}]", "[".repeat(500), "]".repeat(500));
        for (input, expected) in [
            (
                "[\n{\"a\":1},\n{\n\"a\": 1 2\n}]",
                "line 4: column 8: not valid JSON",
            ),
            (
                "[\n{\"a\":\"x},\n{\"a\":1}]",
                "not valid JSON: control character",
            ),
            (
                "[{\"a\":1},\n",
                "line 2: the input ends before the array is closed",
            ),
            ("{\"a\":1},\n", "Hint: remove the trailing comma"),
            (
                "```json\n{\"a\":1}\n",
                "Hint: remove the Markdown code fence",
            ),
            (deep.as_str(), "recursion limit exceeded"),
        ] {
            let error = payloads(input).expect_err(input).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
