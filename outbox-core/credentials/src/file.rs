//! Reads a small file, and names it in errors.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use crate::Unusable;

/// Leaves room for a large revocation list.
const FILE_BYTES_MAX: u64 = 32 << 20;

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, Unusable> {
    let mut bytes = Vec::new();
    let mut file = File::open(path)?.take(FILE_BYTES_MAX + 1);
    if file.read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(Unusable(format!(
            "it is larger than {} MiB. Hint: check that the path names the right file",
            FILE_BYTES_MAX >> 20
        )));
    }
    Ok(bytes)
}

/// Reads UTF-8, or UTF-16 after a byte order mark, which Windows PowerShell writes. The result has
/// no byte order mark. Invalid bytes become U+FFFD, so that they spoil only their own line.
///
/// # Errors
/// If the file is unreadable, or larger than 32 MiB.
pub fn read_text(path: &Path) -> Result<String, Unusable> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.as_chunks().0.iter().copied().map(unit).collect();
        String::from_utf16_lossy(&units)
    };
    let text = match &read(path)?[..] {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        bytes => String::from_utf8_lossy(bytes).into_owned(),
    };
    Ok(text.replace('\u{feff}', ""))
}

/// Returns `path` for an error or a log line, or a placeholder if it looks like the content of a
/// file: PEM, JSON, a token, an NKey seed, or any of them in base64.
pub fn shown(path: &Path) -> String {
    let text = path.to_string_lossy();
    let is_encoded = |word: &str| {
        let starts = |prefixes: &[&str]| prefixes.iter().any(|prefix| word.starts_with(prefix));
        // In base64, DER starts with M, dashes with LS0t, and JSON with ey or ew.
        word.len() >= 56 && starts(&["M", "LS0t", "ey", "ew", "SU"])
    };
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || "+/=".contains(c);
    let first_word = text.trim_start().split(|c| !is_base64(c)).next();
    let is_content = text.contains("-----")
        || text.contains(['\n', '"'])
        || text.trim_start().starts_with('{')
        || text.starts_with("eyJ")
        || first_word.is_some_and(is_encoded);
    match is_content && !path.exists() {
        true => "(not shown: the value looks like a file's content, but must be its path)".into(),
        false => text.into_owned(),
    }
}
