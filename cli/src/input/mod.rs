//! Reads the files that users supply, in the forms in which editors and spreadsheets save them.
//!
//! [`Text`] decodes the bytes, and every other reader is built on it: [`json`] for JSON lines and
//! arrays, [`table`] and [`columns`] for CSV, [`records`] for either, [`ids`] and [`keys`] for
//! lists, and [`read_text`] for small files. Libraries read secrets again, so their reader is in
//! `outbox-credentials`.

pub mod columns;
pub mod delimiter;
pub mod ids;
pub mod json;
pub mod keys;
mod printed;
pub mod records;
pub mod table;
mod text;

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

pub use text::{Charset, Text};

/// Size limit of a file that is read into memory: a configuration or a patch.
const FILE_BYTES_MAX: usize = 16 << 20;

/// Why an input cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InputError {
    /// The line, counted from 1, if the problem is at one.
    pub line: Option<u64>,
    /// What is wrong.
    pub problem: String,
    /// How to fix it.
    pub hint: Option<String>,
}

impl InputError {
    /// Returns an error without a line or a hint.
    pub fn new(problem: impl Into<String>) -> Self {
        Self {
            line: None,
            problem: problem.into(),
            hint: None,
        }
    }

    /// Sets the line.
    pub fn at(mut self, line: u64) -> Self {
        self.line = Some(line);
        self
    }

    /// Sets the hint.
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}

impl fmt::Display for InputError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(line) = self.line {
            write!(f, "line {line}: ")?;
        }
        f.write_str(&self.problem)?;
        match &self.hint {
            Some(hint) => write!(f, ". Hint: {hint}"),
            None => Ok(()),
        }
    }
}

impl From<io::Error> for InputError {
    fn from(error: io::Error) -> Self {
        Self::new(error.to_string())
    }
}

/// Opens a file, or standard input for `-`.
pub fn open(path: &Path) -> io::Result<Box<dyn Read + Send>> {
    Ok(match path.as_os_str() == "-" {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(path)?),
    })
}

/// Reads a small file in UTF-8 or UTF-16, without its byte order mark.
///
/// # Errors
/// The text starts with the path, and never quotes the content.
pub fn read_text(path: &Path) -> Result<String, String> {
    let read = || Text::new(Box::new(File::open(path)?), Charset::Unicode)?.rest(FILE_BYTES_MAX);
    let bytes = read().map_err(|error| format!("{}: {error}", path.display()))?;
    String::from_utf8(bytes).map_err(|error| {
        let valid = error.utf8_error().valid_up_to();
        let before = error.as_bytes()[..valid].iter();
        format!(
            "{} is not UTF-8 at byte {valid} (line {}). Hint: it may be in Windows-1252 or another \
             legacy encoding; save it as UTF-8",
            path.display(),
            before.filter(|&&byte| byte == b'\n').count() + 1
        )
    })
}

/// What an input looks like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// JSON lines, or a JSON array.
    Json,
    /// Not JSON, and its name ends in `.csv` or `.tsv`.
    Table,
    /// Neither its content nor its name decides.
    Unknown,
}

/// Detects the format from the first characters, and from the file name where those are ambiguous.
pub fn detect_format(text: &mut Text, path: &Path) -> Result<Format, InputError> {
    let visible = |sample: &[u8]| -> Vec<u8> {
        let bytes = sample.iter().filter(|byte| !byte.is_ascii_whitespace());
        bytes.take(2).copied().collect()
    };
    let start = visible(text.peek(|sample| visible(sample).len() == 2)?);
    let named = match extension(path).as_str() {
        "json" | "jsonl" | "ndjson" => Format::Json,
        "csv" | "tsv" => Format::Table,
        _ => Format::Unknown,
    };
    Ok(match (&start[..], named) {
        ([] | [b'{'] | [b'{', b'"' | b'}'] | [b'[', b'{' | b'"' | b']'], _) => Format::Json,
        ([b'"', ..], Format::Json) => Format::Json,
        (_, Format::Table) => Format::Table,
        _ => {
            // JSON after a comment or a broken first line must not be read as CSV.
            let mut lines = text.peek(|_| false)?.split(|byte| b"\r\n".contains(byte));
            match lines.any(|line| line.trim_ascii_start().starts_with(b"{\"")) {
                true => Format::Json,
                false => Format::Unknown,
            }
        }
    })
}

/// Returns the extension of `path` in lower case.
pub fn extension(path: &Path) -> String {
    let extension = path.extension().unwrap_or_default();
    extension.to_string_lossy().to_lowercase()
}

/// Returns whether two column names differ only in case, spaces or punctuation.
pub fn same_name(one: &str, other: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = char> {
        let letters = name.chars().filter(|c| c.is_alphanumeric());
        letters.flat_map(char::to_lowercase)
    }
    letters(one).next().is_some() && letters(one).eq(letters(other))
}

/// Returns the one of `names` that differs from `wanted` only in case, spaces or punctuation.
///
/// # Errors
/// If several do.
pub fn similar_name<'a>(
    names: impl IntoIterator<Item = &'a String>,
    wanted: &str,
) -> Result<Option<&'a String>, InputError> {
    let names = names.into_iter().filter(|name| same_name(name, wanted));
    let names: Vec<_> = names.collect();
    match names[..] {
        [] => Ok(None),
        [name] => Ok(Some(name)),
        _ => names
            .iter()
            .find(|name| name.as_str() == wanted)
            .map(|name| Some(*name))
            .ok_or_else(|| {
                let names = listed(names.iter().copied());
                InputError::new(format!("{wanted:?} could mean any of {names}"))
                    .hint("spell the name exactly as the file does")
            }),
    }
}

/// Returns a hint if `line` has a typical leftover of copying from a web page or a chat.
pub fn paste_hint(line: &str) -> Option<&'static str> {
    let start = line.trim_start();
    if start.starts_with("```") {
        Some("remove the Markdown code fence")
    } else if start.starts_with("//") || start.starts_with("/*") {
        Some("remove the comment")
    } else if line.contains(['\u{201c}', '\u{201d}']) {
        Some("replace the typographic quotes with \"")
    } else if line.contains(['\u{a0}', '\u{202f}', '\u{200b}']) {
        Some("replace the no-break or zero-width space with a plain space")
    } else {
        None
    }
}

/// Quotes a value for an error, shortened to 60 characters.
pub fn quoted(value: &str) -> String {
    match value.char_indices().nth(60) {
        Some((end, _)) => format!("{:?}…", &value[..end]),
        None => format!("{value:?}"),
    }
}

/// Lists up to 20 names for an error.
pub fn listed<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let names = names.into_iter().take(20).map(|name| quoted(name));
    names.collect::<Vec<_>>().join(", ")
}
