//! Decodes a stream to UTF-8 and splits it into lines, in bounded memory.

use std::io::{self, Read};
use std::str::FromStr;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use outbox_core::limits::PAYLOAD_BYTES_MAX;

use super::InputError;

/// Bytes that are read at a time, and the size at which [`Text::peek`] stops.
pub(super) const CHUNK_BYTES: usize = 64 * 1024;

/// Signatures of files that are often passed in place of text: what each is, and the fix.
const NOT_TEXT: [(&[u8], &str, &str); 6] = [
    (
        b"PK\x03\x04",
        "an Excel workbook or a ZIP archive",
        "export it as CSV, or unpack it",
    ),
    (b"\xd0\xcf\x11\xe0", "an Excel workbook", "export it as CSV"),
    (b"\x1f\x8b", "compressed with gzip", "decompress it"),
    (b"\x28\xb5\x2f\xfd", "compressed with zstd", "decompress it"),
    (b"\xff\xfe\0\0", "UTF-32", "save it as UTF-8"),
    (b"\0\0\xfe\xff", "UTF-32", "save it as UTF-8"),
];

/// How to decode an input that has no byte order mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Charset {
    /// UTF-8 or UTF-16. Anything else is an error, because a wrong guess would corrupt the data.
    Unicode,
    /// Also Windows-1252, for inputs of which only ASCII values are used.
    Lenient,
    /// The encoding that the user named.
    Named(&'static Encoding),
}

impl FromStr for Charset {
    type Err = String;

    fn from_str(label: &str) -> Result<Self, String> {
        let encoding = Encoding::for_label_no_replacement(label.as_bytes());
        encoding.map(Self::Named).ok_or_else(|| {
            format!(
                "unknown encoding {label:?}. Hint: use a name such as windows-1252 or shift_jis"
            )
        })
    }
}

/// A stream of UTF-8 text. Lines end with LF, CRLF or CR.
pub struct Text {
    source: Box<dyn Read + Send>,
    charset: Charset,
    /// `None` for UTF-8, which [`Text::string`] validates record by record.
    decoder: Option<Decoder>,
    buffer: Vec<u8>,
    /// Start of the unread part of `buffer`.
    at: usize,
    ended: bool,
    /// The encoding whose decoder failed at the end of `buffer`.
    malformed: Option<&'static str>,
    offset: u64,
    line: u64,
    payload_max: usize,
}

impl Text {
    /// Reads the first bytes of `source` to detect its encoding.
    pub fn new(mut source: Box<dyn Read + Send>, charset: Charset) -> Result<Self, InputError> {
        let mut head = Vec::new();
        source.by_ref().take(4).read_to_end(&mut head)?;
        if let Some((_, what, hint)) = NOT_TEXT.iter().find(|(start, ..)| head.starts_with(start)) {
            return Err(InputError::new(format!("the file is {what}")).hint(*hint));
        }
        let (encoding, mark) = Encoding::for_bom(&head).unwrap_or(match (charset, &head[..]) {
            (Charset::Named(encoding), _) => (encoding, 0),
            (_, [1..=255, 0, 1..=255, 0]) => (UTF_16LE, 0),
            (_, [0, 1..=255, 0, 1..=255]) => (UTF_16BE, 0),
            _ => (UTF_8, 0),
        });
        let ended = head.len() < 4;
        let mut text = Self {
            source,
            charset,
            decoder: (encoding != UTF_8).then(|| encoding.new_decoder_without_bom_handling()),
            buffer: Vec::new(),
            at: 0,
            ended,
            malformed: None,
            offset: mark as u64,
            line: 1,
            payload_max: PAYLOAD_BYTES_MAX,
        };
        text.append(&head[mark..]);
        Ok(text)
    }

    /// Sets the size limit of a record to a store's payload limit.
    pub fn with_payload_max(mut self, bytes: usize) -> Self {
        self.payload_max = bytes;
        self
    }

    /// Returns the size limit of a record.
    pub fn payload_max(&self) -> usize {
        self.payload_max
    }

    /// Returns the number of bytes consumed. For input that is not UTF-8, it counts decoded bytes.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the line of the next byte, counted from 1.
    pub fn line_number(&self) -> u64 {
        self.line
    }

    /// Returns unread text without consuming it. Stops at 64 KiB, or when it is `enough`.
    pub fn peek(&mut self, enough: impl Fn(&[u8]) -> bool) -> Result<&[u8], InputError> {
        while self.unread().len() < CHUNK_BYTES && !enough(self.unread()) && self.fill()? {}
        Ok(self.unread())
    }

    /// Returns the next byte without consuming it.
    pub fn peek_byte(&mut self) -> Result<Option<u8>, InputError> {
        while self.unread().is_empty() && self.fill()? {}
        match (self.unread().first(), self.malformed) {
            (None, Some(encoding)) => Err(InputError::new(format!("invalid {encoding}"))
                .at(self.line)
                .hint("the file is truncated, or mixes encodings; save it as UTF-8")),
            (byte, _) => Ok(byte.copied()),
        }
    }

    /// Consumes one byte. Returns LF for every kind of line end.
    pub fn byte(&mut self) -> Result<Option<u8>, InputError> {
        match self.peek_byte()? {
            Some(b'\r' | b'\n') => self.line_end().map(|_| Some(b'\n')),
            Some(byte) => {
                self.consume(1);
                Ok(Some(byte))
            }
            None => Ok(None),
        }
    }

    /// Reads the next line into `line`, and returns its line end, which is empty if the input ends
    /// there. Returns `None` after the last line.
    ///
    /// # Errors
    /// As soon as the line is longer than `limit`.
    pub fn line(
        &mut self,
        line: &mut Vec<u8>,
        limit: usize,
    ) -> Result<Option<&'static str>, InputError> {
        line.clear();
        while self.peek_byte()?.is_some() {
            let unread = self.unread();
            let end = unread.iter().position(|&b| b == b'\n' || b == b'\r');
            let length = end.unwrap_or(unread.len());
            if line.len() + length > limit {
                let problem = format!("more than {limit} bytes, the limit of a line");
                return Err(InputError::new(problem).at(self.line));
            }
            line.extend_from_slice(&unread[..length]);
            self.consume(length);
            if end.is_some() {
                return self.line_end().map(Some);
            }
        }
        Ok((!line.is_empty()).then_some(""))
    }

    /// Returns all unread text, which may have at most `limit` bytes.
    pub fn rest(mut self, limit: usize) -> Result<Vec<u8>, InputError> {
        let (mut all, mut line) = (Vec::new(), Vec::new());
        while let Some(end) = self.line(&mut line, limit)? {
            all.extend(line.iter().chain(end.as_bytes()));
            if all.len() > limit {
                return Err(InputError::new(format!(
                    "more than {limit} bytes, the limit"
                )));
            }
        }
        Ok(all)
    }

    /// Validates `bytes` that were read from `line`.
    ///
    /// Drops a leading byte order mark, which remains where files were concatenated.
    pub fn string(&self, bytes: &[u8], line: u64) -> Result<String, InputError> {
        let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
        match std::str::from_utf8(bytes) {
            Ok(text) => Ok(text.to_owned()),
            Err(_) if self.charset == Charset::Lenient => {
                Ok(WINDOWS_1252.decode_without_bom_handling(bytes).0.into())
            }
            Err(error) => {
                let problem = format!("byte {}: invalid UTF-8", error.valid_up_to() + 1);
                Err(InputError::new(problem).at(line).hint(
                    "save the file as UTF-8, or name its encoding; Excel writes \
                     --encoding windows-1252 in western Europe and the Americas",
                ))
            }
        }
    }

    fn unread(&self) -> &[u8] {
        &self.buffer[self.at..]
    }

    fn consume(&mut self, length: usize) {
        self.at += length;
        self.offset += length as u64;
    }

    /// Consumes the line end that comes next.
    fn line_end(&mut self) -> Result<&'static str, InputError> {
        let first = self.buffer[self.at];
        self.consume(1);
        self.line += 1;
        if first == b'\n' {
            return Ok("\n");
        }
        if self.peek_byte()? != Some(b'\n') {
            return Ok("\r");
        }
        self.consume(1);
        Ok("\r\n")
    }

    /// Reads once from the source. Returns `false` if there is nothing more to read.
    fn fill(&mut self) -> io::Result<bool> {
        if self.ended {
            return Ok(false);
        }
        self.buffer.drain(..self.at);
        self.at = 0;
        let mut chunk = vec![0; CHUNK_BYTES];
        let length = match self.source.read(&mut chunk) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(true),
            read => read?,
        };
        self.ended = length == 0;
        self.append(&chunk[..length]);
        Ok(true)
    }

    fn append(&mut self, bytes: &[u8]) {
        let Some(decoder) = &mut self.decoder else {
            return self.buffer.extend_from_slice(bytes);
        };
        let start = self.buffer.len();
        let room = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
        self.buffer.resize(start + room.unwrap_or_default(), 0);
        let output = &mut self.buffer[start..];
        let (result, _, written) =
            decoder.decode_to_utf8_without_replacement(bytes, output, self.ended);
        self.buffer.truncate(start + written);
        if result != DecoderResult::InputEmpty {
            self.malformed = Some(decoder.encoding().name());
            self.ended = true;
        }
    }
}

#[cfg(test)]
impl Text {
    /// Returns a stream over `bytes`.
    pub fn of(bytes: impl AsRef<[u8]>) -> Self {
        let source = io::Cursor::new(bytes.as_ref().to_vec());
        Self::new(Box::new(source), Charset::Unicode).expect("text")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns one byte for each read, like a slow pipe.
    struct Trickle(std::vec::IntoIter<u8>);

    impl Read for Trickle {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            Ok(self.0.next().map(|byte| buffer[0] = byte).iter().count())
        }
    }

    fn lines(bytes: Vec<u8>) -> Result<Vec<String>, InputError> {
        let mut text = Text::new(Box::new(Trickle(bytes.into_iter())), Charset::Unicode)?;
        let (mut lines, mut line) = (Vec::new(), Vec::new());
        while text.line(&mut line, 100)?.is_some() {
            lines.push(text.string(&line, 0)?);
        }
        Ok(lines)
    }

    #[test]
    fn encodings_and_line_ends_give_the_same_lines_across_read_boundaries() {
        for mark in ["", "\u{feff}"] {
            let text = format!("{mark}ab\r\nZoë\r\r🙂\nc");
            let little = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.into_bytes(), little, big] {
                assert_eq!(lines(bytes).expect("read"), ["ab", "Zoë", "", "🙂", "c"]);
            }
        }
    }

    #[test]
    fn truncated_utf_16_and_binary_files_are_named() {
        for (bytes, expected) in [
            (&b"\xff\xfea\0\n\0b"[..], "line 2: invalid UTF-16LE"),
            (b"PK\x03\x04", "the file is an Excel workbook"),
            (b"\x1f\x8b\x08", "the file is compressed with gzip"),
            (b"\xff\xfe\0\0a\0\0\0", "the file is UTF-32"),
        ] {
            let error = lines(bytes.to_vec()).expect_err(expected).to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn endless_line_is_rejected_at_its_limit() {
        let mut text = Text::new(Box::new(io::repeat(b'a')), Charset::Unicode).expect("text");
        let error = text.line(&mut Vec::new(), 1_000).expect_err("too long");
        assert_eq!(
            error.to_string(),
            "line 1: more than 1000 bytes, the limit of a line"
        );
    }
}
