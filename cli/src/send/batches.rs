//! Parses the input of `outbox send` into bounded batches.

use std::collections::HashMap;

use outbox_core::{Message, limits};
use uuid::Uuid;

use super::event::{Fields, Mapping};
use super::position::{fingerprint, row_fingerprint};
use crate::args;
use crate::input::columns::Scope;
use crate::input::records::{Dialect, Records};
use crate::input::{InputError, Text};

/// Most messages of a batch, which is one transaction.
const BATCH_MESSAGES_MAX: usize = 1_000;
/// A batch ends when its payloads reach this size (4 MiB).
const BATCH_BYTES: usize = 4 * limits::PAYLOAD_BYTES_MAX;
/// IDs that are remembered to find duplicates. It bounds their memory to about 50 MB.
const SEEN_IDS_MAX: usize = 900_000;

/// One record of the input.
#[derive(Debug)]
pub struct Entry {
    /// The hash of its content.
    pub fingerprint: u64,
    /// The offset after it.
    pub end: u64,
    /// Its message. An error does not matter if an earlier run enqueued the record.
    pub message: Result<Message, InputError>,
}

/// What the reader found next.
#[derive(Debug)]
pub enum Batch {
    /// At least one record.
    Entries(Vec<Entry>),
    /// The end of the input, with its offset.
    End(u64),
}

/// Reads batches from one input.
pub struct Batches {
    records: Records,
    mapping: Mapping,
    /// The fingerprint for each ID that `--id-field` gave.
    seen: HashMap<Uuid, u64>,
    /// The error that ended the last batch early.
    failed: Option<InputError>,
}

impl Batches {
    /// Detects the format of `text`, and reads the header of a table.
    pub fn new(text: Text, args: &args::Send) -> Result<Self, InputError> {
        let mapping = Mapping::new(args, text.payload_max());
        let dialect = Dialect {
            delimiter: args.delimiter,
            header_line: args.header_line,
        };
        let records = Records::new(text, &args.file, dialect, &mapping.fields(), Scope::All)?;
        Ok(Self {
            records,
            mapping,
            seen: HashMap::new(),
            failed: None,
        })
    }

    /// Returns the next batch. An error comes after all records before it, and ends the input.
    pub fn batch(&mut self) -> Result<Batch, InputError> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        while self.failed.is_none() && entries.len() < BATCH_MESSAGES_MAX && bytes < BATCH_BYTES {
            match self.entry() {
                Ok(Some(entry)) => {
                    bytes += entry.message.as_ref().map_or(0, |m| m.payload.len());
                    entries.push(entry);
                }
                Ok(None) => break,
                Err(error) => self.failed = Some(error),
            }
        }
        if !entries.is_empty() {
            return Ok(Batch::Entries(entries));
        }
        let end = Batch::End(match &self.records {
            Records::Json(json) => json.offset(),
            Records::Table(table, _) => table.offset(),
        });
        self.failed.take().map_or(Ok(end), Err)
    }

    fn entry(&mut self) -> Result<Option<Entry>, InputError> {
        let (line, end, fingerprint, message) = match &mut self.records {
            Records::Json(json) => {
                let Some(record) = json.record()? else {
                    return Ok(None);
                };
                let value = record.parse()?;
                let message = self
                    .mapping
                    .message(&Fields::Json(&value), record.payload());
                (record.line, json.offset(), fingerprint(&value), message)
            }
            Records::Table(_, None) => return Ok(None),
            Records::Table(table, Some(columns)) => {
                let row = loop {
                    match table.row()? {
                        Some(row) if columns.is_header(&row) => {}
                        Some(row) => break row,
                        None => return Ok(None),
                    }
                };
                let (line, end) = (row.line, row.end);
                let (value, payload) = columns.object(row)?;
                let message = self.mapping.message(&Fields::Row(&value), payload);
                (line, end, row_fingerprint(&value), message)
            }
        };
        let message = message.and_then(|message| self.unique(message, fingerprint));
        Ok(Some(Entry {
            fingerprint,
            end,
            message: message.map_err(|error| error.at(line)),
        }))
    }

    /// Rejects a second record with the same ID and other content, which an inbox would drop.
    fn unique(&mut self, message: Message, fingerprint: u64) -> Result<Message, InputError> {
        if !self.mapping.sets_ids() {
            return Ok(message);
        }
        if self.seen.len() == SEEN_IDS_MAX {
            self.seen.clear();
        }
        match *self.seen.entry(message.id).or_insert(fingerprint) == fingerprint {
            true => Ok(message),
            false => Err(InputError::new(
                "an earlier record has the same ID but different content, so consumers would \
                 drop this one as a duplicate",
            )
            .hint("--id-field must name a field that is unique for each message")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    fn batches(input: &str) -> Batches {
        let cli = args::Cli::parse_from(["outbox", "send", "--file", "-", "--topic", "t"]);
        let args::Command::Send(args) = cli.command else {
            unreachable!()
        };
        Batches::new(Text::of(input), &args).expect("a known format")
    }

    /// Returns the payloads of the next batch, and the offset after it.
    fn next(batches: &mut Batches) -> (Vec<String>, u64) {
        let Ok(Batch::Entries(entries)) = batches.batch() else {
            panic!("no batch")
        };
        let end = entries.last().expect("an entry").end;
        let payloads = entries
            .into_iter()
            .map(|e| e.message.expect("valid").payload);
        (
            payloads
                .map(|p| String::from_utf8_lossy(&p).into())
                .collect(),
            end,
        )
    }

    #[test]
    fn line_ends_and_empty_lines_are_no_part_of_a_message() {
        let mut batches = batches("{\"a\":1}\r\n\n  \n{\"a\":2}");
        let (payloads, end) = next(&mut batches);
        assert_eq!(payloads, ["{\"a\":1}", "{\"a\":2}"]);
        assert_eq!(end, 20);
        assert!(matches!(batches.batch(), Ok(Batch::End(20))));
    }

    #[test]
    fn a_torn_line_comes_after_the_lines_before_it() {
        let mut batches = batches("{\"a\":1}\n{\"a\":2}\n{\"a\":");
        let (payloads, end) = next(&mut batches);
        assert_eq!((payloads.len(), end), (2, 16));
        let error = batches.batch().expect_err("torn").to_string();
        let expected = "line 3: the input ends in the middle of this line: column 5";
        assert!(error.starts_with(expected), "{error}");
    }

    #[test]
    fn a_batch_is_bounded_and_the_next_one_goes_on() {
        let input = "{\"a\":1}\n".repeat(BATCH_MESSAGES_MAX + 1);
        let mut batches = batches(&input);
        assert_eq!(next(&mut batches).0.len(), BATCH_MESSAGES_MAX);
        let (payloads, end) = next(&mut batches);
        assert_eq!((payloads.len(), end), (1, input.len() as u64));
    }

    #[test]
    fn a_line_over_the_limit_is_refused_without_reading_all_of_it() {
        let line = |bytes: usize| format!("{{\"a\":\"{}\"}}\n", "x".repeat(bytes - 8));
        for bytes in [3 * limits::PAYLOAD_BYTES_MAX, limits::PAYLOAD_BYTES_MAX + 1] {
            let error = batches(&line(bytes))
                .batch()
                .expect_err("too long")
                .to_string();
            assert!(
                error.starts_with("line 1: more than 1048576 bytes"),
                "{error}"
            );
        }
        let (payloads, _) = next(&mut batches(&line(limits::PAYLOAD_BYTES_MAX)));
        assert_eq!(payloads[0].len(), limits::PAYLOAD_BYTES_MAX);
    }
}
