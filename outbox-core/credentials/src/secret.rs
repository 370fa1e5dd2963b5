//! Reads a file whose whole content is one secret.

use std::path::Path;

use crate::{Unusable, file};

/// Reads a URL, a password or a token, without a byte order mark, the final line end or blank lines
/// after it. The file is UTF-8 or UTF-16.
///
/// # Errors
/// If the file is unreadable, empty, or in another encoding. A guess would give a wrong secret.
pub fn read_secret(path: &Path) -> Result<String, Unusable> {
    let text = decode(&file::read(path)?).ok_or_else(|| {
        Unusable(
            "it is not UTF-8 or UTF-16 text. Hint: it may be in Windows-1252 or another legacy \
             encoding; save it as UTF-8"
                .to_owned(),
        )
    })?;
    let text = text.trim_start_matches('\u{feff}');
    // Spaces on the last line may belong to a password.
    let content = text.trim_end().len();
    let line_end = text[content..].find(['\r', '\n']);
    match &text[..line_end.map_or(text.len(), |end| content + end)] {
        "" => Err(Unusable("it is empty".to_owned())),
        secret => Ok(secret.to_owned()),
    }
}

fn decode(bytes: &[u8]) -> Option<String> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        String::from_utf16(&units).ok().filter(|_| rest.is_empty())
    };
    let text = match bytes {
        [0xff, 0xfe, ..] | [1..=255, 0, 1..=255, 0, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=255, 0, 1..=255, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8(bytes.to_vec()).ok(),
    };
    // UTF-32 decodes as either, with NULs.
    text.filter(|text| !text.contains('\0'))
}
