//! Which records of an input are already enqueued.
//!
//! The store keeps one number per name, and moves it in the transaction that enqueues a batch. This
//! is version 3 of the format; [`legacy`] reads the earlier ones. It counts records and hashes
//! their content, so it survives a change of encoding, line ends, whitespace or delimiter.
//!
//! | name | number |
//! |---|---|
//! | `PATH#3:HEAD>TARGET` | the file's [`Position`] |
//! | `PATH#3:stopped>TARGET` | the `HEAD` of the file that invalid input stopped at this path |
//! | `stopped#3:HEAD>TARGET` | the [`Position`] where it stopped, for a repaired copy |
//!
//! `HEAD` is the fingerprint of the first record. The last two numbers are 0 once it is complete.
//! A pipe has no identity, so no run resumes it.

use std::path::Path;

use crc_fast::CrcAlgorithm;
use outbox_core::{Admin, Message};
use uuid::Uuid;

use super::legacy;
use crate::exit::{Exit, Problem};
use crate::input::Charset;
use crate::input::json::Json;

/// Bits of the checksum in a stored position. The other 36 bits of a `bigint` count records.
const CHECK_BITS: u32 = 27;

/// Returns a hash of a record's content that ignores whitespace, escapes and the order of fields.
pub fn fingerprint(record: &Json<'_>) -> u64 {
    fn tagged(tag: u8, length: usize, bytes: &[u8], out: &mut Vec<u8>) {
        out.push(tag);
        out.extend_from_slice(&(length as u32).to_le_bytes());
        out.extend_from_slice(bytes);
    }
    fn write(value: &Json<'_>, out: &mut Vec<u8>) {
        match value {
            Json::Null => out.push(b'n'),
            Json::Literal(text) => tagged(b'l', text.len(), text.as_bytes(), out),
            Json::Text(text) => tagged(b's', text.len(), text.as_bytes(), out),
            Json::Array(items) => {
                tagged(b'a', items.len(), &[], out);
                items.iter().for_each(|item| write(item, out));
            }
            Json::Object(fields) => {
                tagged(b'o', fields.len(), &[], out);
                for (name, value) in fields {
                    tagged(b's', name.len(), name.as_bytes(), out);
                    write(value, out);
                }
            }
        }
    }
    let mut canonical = Vec::new();
    write(record, &mut canonical);
    crc_fast::checksum(CrcAlgorithm::Crc64Nvme, &canonical)
}

/// Like [`fingerprint`], for a CSV row. Line ends inside its values count as LF, because an editor
/// changes them together with those of the file.
pub fn row_fingerprint(row: &Json<'_>) -> u64 {
    let with_lf = |text: &str| text.replace("\r\n", "\n").replace('\r', "\n");
    let has_cr = |(name, value): (&String, &Json<'_>)| {
        name.contains('\r') || matches!(value, Json::Text(text) if text.contains('\r'))
    };
    match row {
        Json::Object(fields) if fields.iter().any(has_cr) => {
            let fields = fields.iter().filter_map(|(name, value)| match value {
                Json::Text(text) => Some((with_lf(name), Json::Text(with_lf(text)))),
                _ => None,
            });
            fingerprint(&Json::Object(fields.collect()))
        }
        row => fingerprint(row),
    }
}

/// A number of records with a checksum of all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    records: u64,
    checksum: u64,
}

impl Position {
    fn advance(&mut self, fingerprint: u64) {
        self.records += 1;
        let mixed = self.checksum.rotate_left(CHECK_BITS) ^ fingerprint;
        self.checksum = mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn stored(self) -> u64 {
        (self.records << CHECK_BITS) | (self.checksum >> (64 - CHECK_BITS))
    }
}

/// An input and where its records go.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// The name that the user passed.
    pub shown: &'a str,
    /// The canonical path of a regular file. `None` for a pipe.
    pub path: Option<&'a Path>,
    /// How the file is decoded.
    pub charset: Charset,
    /// The topic, or the rule that gives it. Each target has its own position.
    pub target: &'a str,
}

/// Returns whether the records with `fingerprints` start with those of the `stored` position.
fn starts_with(fingerprints: impl Iterator<Item = u64>, stored: u64) -> bool {
    let records = usize::try_from(stored >> CHECK_BITS).unwrap_or(usize::MAX);
    let mut position = Position::default();
    fingerprints
        .take(records)
        .for_each(|next| position.advance(next));
    position.stored() == stored
}

/// The state of one import.
pub struct Progress<'a> {
    source: Source<'a>,
    /// The fingerprint of the first record, cut to a positive `bigint`.
    head: u64,
    /// The name of the position in the store, and its value there.
    name: String,
    stored: u64,
    /// The number of records that earlier runs enqueued.
    skip: u64,
    /// The stored position that they must match. `None` if it was checked in another way.
    expected: Option<u64>,
    /// The position after the last record that was passed to [`Progress::advance`].
    position: Position,
}

impl<'a> Progress<'a> {
    /// Returns the state of an import that skips nothing. `first` is the first record's
    /// fingerprint.
    pub fn new(source: Source<'a>, first: u64) -> Self {
        let head = (first >> 1).max(1);
        let name = match source.path {
            Some(path) => format!("{}#3:{head:016x}>{}", path.display(), source.target),
            None => format!("stdin#{}", Uuid::now_v7()),
        };
        Self {
            source,
            head,
            name,
            stored: 0,
            skip: 0,
            expected: None,
            position: Position::default(),
        }
    }

    /// Looks up what earlier runs enqueued. With `restart`, nothing will be skipped.
    ///
    /// `reread` returns the fingerprints of a file's records, from its beginning.
    pub async fn load<I: Iterator<Item = u64>>(
        &mut self,
        admin: &dyn Admin,
        restart: bool,
        reread: impl FnOnce(&Path) -> I,
    ) -> Result<(), Problem> {
        let Some(path) = self.source.path else {
            return Ok(());
        };
        self.stored = admin.import_position(&self.name).await?;
        if restart {
            return Ok(());
        }
        if self.stored != 0 {
            self.expect(self.stored);
            return Ok(());
        }
        if self.load_legacy(admin, path).await? {
            return Ok(());
        }
        let shown = self.source.shown;
        let stopped = admin.import_position(&self.stopped_by_content()).await?;
        if stopped != 0 && starts_with(reread(path), stopped) {
            self.expect(stopped);
            tracing::warn!(
                "{shown} starts like an input that stopped at an error after {} records, so those \
                 are skipped. Hint: pass --restart to enqueue them again",
                self.skip
            );
        } else if stopped != 0 || admin.import_position(&self.stopped_by_path(path)).await? != 0 {
            tracing::warn!(
                "an earlier run stopped at an error, but {shown} does not start with the records \
                 that it enqueued. It counts as a new file, so no record is skipped"
            );
        }
        Ok(())
    }

    /// Returns whether an earlier release stored a position.
    async fn load_legacy(&mut self, admin: &dyn Admin, path: &Path) -> Result<bool, Problem> {
        let Source {
            shown,
            charset,
            target,
            ..
        } = self.source;
        let (mut found, mut furthest) = (false, None);
        for name in legacy::names(path, charset) {
            let own = admin.import_position(&format!("{name}>{target}")).await?;
            // A version 1 position does not record its topic, so it applies to every topic.
            let position = match own {
                0 => admin.import_position(&name).await?,
                own => own,
            };
            if position != 0 {
                let records = legacy::records(path, charset, position)
                    .map_err(|error| Problem::new(Exit::Input, format!("read {shown}: {error}")))?;
                found = true;
                furthest = furthest.max(records.map(|records| (records, own == 0)));
            }
        }
        if found {
            let (records, lacks_topic) = furthest.ok_or_else(|| self.changed())?;
            self.skip = records;
            if lacks_topic {
                tracing::warn!(
                    "skipping the first {records} records of {shown}: an earlier release enqueued \
                     them, and did not record the topic. Hint: to send them to another topic, pass \
                     --restart"
                );
            }
        }
        Ok(found)
    }

    fn expect(&mut self, stored: u64) {
        (self.skip, self.expected) = (stored >> CHECK_BITS, Some(stored));
    }

    /// Returns whether the next record was enqueued by an earlier run.
    pub fn skips(&self) -> bool {
        self.position.records < self.skip
    }

    /// Moves past one record.
    ///
    /// # Errors
    /// If it is the last one to skip, and the skipped records are not those that were enqueued.
    pub fn advance(&mut self, fingerprint: u64) -> Result<(), Problem> {
        self.position.advance(fingerprint);
        let differs = self
            .expected
            .is_some_and(|expected| expected != self.position.stored());
        match self.position.records == self.skip && differs {
            true => Err(self.changed()),
            false => Ok(()),
        }
    }

    /// Enqueues `messages` and stores the current position, in one transaction.
    pub async fn commit(&mut self, admin: &dyn Admin, messages: &[Message]) -> Result<(), Problem> {
        let to = self.position.stored();
        if !self.skips() && (to != self.stored || !messages.is_empty()) {
            admin.import(&self.name, self.stored, to, messages).await?;
            self.stored = to;
        }
        Ok(())
    }

    /// Records that invalid input stopped the import, or that it is complete.
    pub async fn mark(&self, admin: &dyn Admin, stopped: bool) -> Result<(), Problem> {
        let has_advanced = !self.skips() && self.position.records > 0;
        let Some(path) = self.source.path.filter(|_| has_advanced) else {
            return Ok(());
        };
        for (name, value) in [
            (self.stopped_by_path(path), self.head),
            (self.stopped_by_content(), self.stored),
        ] {
            let from = admin.import_position(&name).await?;
            let to = if stopped { value } else { 0 };
            if from != to {
                admin.import(&name, from, to, &[]).await?;
            }
        }
        Ok(())
    }

    /// Returns the error for an input whose enqueued records were edited or removed.
    pub fn changed(&self) -> Problem {
        let text = format!(
            "resume {}: it starts like an input that was enqueued before, but is not the same up \
             to where that one stopped. Nothing was enqueued. Hint: undo the changes to records \
             that are already enqueued. To enqueue every record, pass --restart; give each new \
             export a new name",
            self.source.shown
        );
        Problem::new(Exit::Input, text)
    }

    fn stopped_by_path(&self, path: &Path) -> String {
        format!("{}#3:stopped>{}", path.display(), self.source.target)
    }

    fn stopped_by_content(&self) -> String {
        format!("stopped#3:{:016x}>{}", self.head, self.source.target)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::Text;
    use crate::input::json::JsonReader;

    /// Reads `text` as a file whose first `stored` position is in the store.
    fn read(text: &str, stored: u64) -> Result<Progress<'static>, Problem> {
        let source = Source {
            shown: "events",
            path: Some(Path::new("/events")),
            charset: Charset::Unicode,
            target: "t",
        };
        let (mut reader, mut progress) = (JsonReader::new(Text::of(text)).expect("JSON"), None);
        while let Some(record) = reader.record().expect("a record") {
            let fingerprint = fingerprint(&record.parse().expect("valid"));
            let progress = progress.get_or_insert_with(|| Progress::new(source, fingerprint));
            progress.expect(stored);
            progress.advance(fingerprint)?;
        }
        Ok(progress.expect("a record"))
    }

    #[test]
    fn a_file_that_grows_keeps_its_name_and_positions() {
        let before = read("{\"a\":1,\"b\":\"ä\"}\n{\"a\":2}\n", 0).expect("read");
        let grown = "{ \"b\": \"\\u00e4\", \"a\": 1 }\r\n\r\n{\"a\":2}\r\n{\"a\":3}";
        let after = read(grown, before.position.stored()).expect("the same records");
        assert_eq!((&after.name, after.skip), (&before.name, 2));
    }

    #[test]
    fn another_file_under_the_same_path_is_noticed() {
        let first = read("{\"start\":1}\n{\"a\":12345678901234567890123}\n", 0).expect("read");
        let stored = first.position.stored();
        assert_ne!(read("{\"start\":2}\n", 0).expect("read").name, first.name);
        assert!(read("{\"start\":1}\n{\"a\":12345678901234567890124}\n", stored).is_err());
        assert!(read("{\"start\":1}\n", stored).expect("read").skips());
    }

    #[test]
    fn the_beginning_is_position_zero() {
        assert_eq!(Position::default().stored(), 0);
    }

    /// A change of these values makes `outbox send` enqueue every known file again.
    #[test]
    fn stored_format_is_stable() {
        let progress = read("{\"a\":[1,null],\"b\":\"x\"}\n{\"a\":2}\n", 0).expect("read");
        assert_eq!(
            (&*progress.name, progress.position.stored()),
            ("/events#3:73af827589a2aeac>t", 341_156_086)
        );
    }
}
